#!/bin/sh
# A subscriber with a clean session. The argument is the MQTT version.
exec mosquitto_sub -V "$1" -h "$HOST" -p "$PORT" -u "$LOGIN" -P "$PASSWORD" -t "jobs/$NAME" -F 'received %p'

"""Runs Paho devices that each publish a reading per second until the input ends.

usage: paho_devices.py HOST:PORT USER PASSWORD PREFIX

It prints the payload of each reading, and exits when Paho takes all of them to be delivered.
"""
import itertools
import select
import sys
import time

import paho.mqtt.client as mqtt

address, user, password, prefix = sys.argv[1:]
host, port = address.rsplit(":", 1)
devices, published, completed = [], 0, []

for protocol, qos in itertools.product((mqtt.MQTTv311, mqtt.MQTTv5), (1, 2)):
    name = f"{prefix}-v{protocol}-qos{qos}"
    client = mqtt.Client(client_id=name, protocol=protocol)
    client.username_pw_set(user, password)
    client.reconnect_delay_set(1, 4)
    client.on_publish = lambda *_: completed.append(None)
    client.connect(host, int(port))
    client.loop_start()
    devices.append((client, name, qos))

while not select.select([sys.stdin], [], [], 1)[0]:
    for client, name, qos in devices:
        published += 1
        client.publish("readings/" + name, f"{name}-{published}", qos)
        print(f"{name}-{published}")

while len(completed) < published:
    time.sleep(0.1)

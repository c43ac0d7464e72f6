"""A device with a persistent session and a retained will. Its reports alternate between QoS 1 and MAX_QOS.

The argument is the protocol level, 4 or 5.
"""
import itertools
import sys
import time
from os import environ

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes

name, version = environ["NAME"], int(sys.argv[1])
reports, acknowledged = {}, []


def on_connect(client, userdata, flags, code, properties=None):
    sys.stdout.write(f"CONNACK {code}\n")
    if code == 0:
        client.subscribe(f"jobs/{name}", 1)
        client.publish(f"status/{name}", "online", 1, retain=True)


client = mqtt.Client(name, protocol=version, clean_session=None if version == mqtt.MQTTv5 else False)
client.username_pw_set(environ["LOGIN"], environ["PASSWORD"])
client.will_set(f"status/{name}", "offline", 1, retain=True)
client.on_connect = on_connect
client.on_message = lambda client, userdata, job: sys.stdout.write(f"received {job.payload.decode()}\n")
client.on_publish = lambda client, userdata, mid: acknowledged.append(mid)

session = {}
if version == mqtt.MQTTv5:
    session = {"clean_start": False, "properties": mqtt.Properties(PacketTypes.CONNECT)}
    session["properties"].SessionExpiryInterval = 3600
client.connect(environ["HOST"], int(environ["PORT"]), **session)
client.loop_start()

for qos in itertools.cycle([1, int(environ["MAX_QOS"])]):
    time.sleep(3)
    while acknowledged:
        if body := reports.pop(acknowledged.pop(), None):
            sys.stdout.write(f"confirmed {body}\n")

    body = f"{name} {time.time() * 1000:.0f}"
    reports[client.publish(f"reports/{name}", body, qos).mid] = body

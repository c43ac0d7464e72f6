"""A QoS 2 publisher with a persistent session, whose library keeps its packet IDs only in memory.

The arguments are the broker's address, the protocol level, the topic, and the numbers of the first and the last message.
With "crash" as a further argument, it exits before it reads any PUBREC. Otherwise it waits until all are confirmed.
"""
import os
import select
import sys

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes

host, port = sys.argv[1].rsplit(":", 1)
version, topic = int(sys.argv[2]), sys.argv[3]
numbers = range(int(sys.argv[4]), int(sys.argv[5]) + 1)

client = mqtt.Client(topic, protocol=version, clean_session=None if version == mqtt.MQTTv5 else False)
session = {}
if version == mqtt.MQTTv5:
    session = {"clean_start": False, "properties": mqtt.Properties(PacketTypes.CONNECT)}
    session["properties"].SessionExpiryInterval = 3600
client.connect(host, int(port), **session)
while not client.is_connected():
    client.loop()

sent = [client.publish(topic, str(number), 2) for number in numbers]
if sys.argv[6:] == ["crash"]:
    select.select([client.socket()], [], [])  # the broker has begun to answer
    os._exit(0)

while not all(message.is_published() for message in sent):
    client.loop()
client.disconnect()

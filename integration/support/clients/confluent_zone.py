"""Prints the committed records of a topic, as a consumer in a zone, until it is killed.
Args: bootstrap user password topic partitions zone."""
import sys
from confluent_kafka import Consumer, TopicPartition

bootstrap, user, password, topic, partitions, zone = sys.argv[1:7]
consumer = Consumer({"bootstrap.servers": bootstrap, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanisms": "PLAIN",
                     "sasl.username": user, "sasl.password": password, "group.id": "unused", "enable.auto.commit": False,
                     "client.rack": zone, "isolation.level": "read_committed", "auto.offset.reset": "earliest"})
consumer.assign([TopicPartition(topic, index, 0) for index in range(int(partitions))])
while True:
    message = consumer.poll(1)
    if message is not None:
        line = message.error() or f"record {message.partition()} {message.value().decode()}"
        sys.stdout.write(f"{line}\n")
        sys.stdout.flush()

"""A member of a consumer group that also produces."""
import time
from os import environ

from confluent_kafka import Consumer, Producer

name = environ["NAME"]
settings = {
    "bootstrap.servers": environ["ADDRESSES"],
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanisms": "PLAIN",
    "sasl.username": environ["LOGIN"],
    "sasl.password": environ["PASSWORD"],
}


def on_delivery(error, report):
    print(error or f"confirmed {report.value().decode()}")


producer = Producer(settings)
consumer = Consumer({**settings, "group.id": name, "auto.offset.reset": "earliest"})
consumer.subscribe([name])

while True:
    job = consumer.poll(3)
    if job is not None:
        print(job.error() or f"received {job.value().decode()}")

    producer.produce("kafka-reports", f"{name} {time.time() * 1000:.0f}", on_delivery=on_delivery)
    producer.poll(0)

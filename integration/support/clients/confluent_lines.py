"""Produces each line of its input, and prints the outcome. Args: bootstrap user password topic."""
import sys
from confluent_kafka import Producer

bootstrap, user, password, topic = sys.argv[1:5]
producer = Producer({"bootstrap.servers": bootstrap, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanisms": "PLAIN",
                     "sasl.username": user, "sasl.password": password, "message.timeout.ms": 60000})
for line in sys.stdin:
    producer.produce(topic, line, on_delivery=lambda error, _: print(error or "stored", flush=True))
    producer.flush()

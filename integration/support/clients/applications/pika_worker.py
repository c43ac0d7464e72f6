"""A worker that publishes without confirms. Pika has no recovery, so it reconnects as in Pika's examples."""
import time
from os import environ

import pika

name = environ["NAME"]
nodes = [pika.URLParameters(url) for url in environ["AMQP_URLS"].split(",")]


def on_job(channel, method, properties, body):
    print("received", body.decode())
    channel.basic_ack(method.delivery_tag)


def report():
    channel.basic_publish("", "reports", f"{name} {time.time() * 1000:.0f}", pika.BasicProperties(delivery_mode=2))
    connection.call_later(5, report)


while True:
    try:
        connection = pika.BlockingConnection(nodes)
        channel = connection.channel()
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
        channel.basic_consume(name, on_job)
        report()
        channel.start_consuming()
        break
    except (pika.exceptions.AMQPConnectionError, pika.adapters.utils.connection_workflow.AMQPConnectorException) as error:
        print(repr(error))
        time.sleep(1)

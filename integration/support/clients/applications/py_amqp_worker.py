"""A worker on py-amqp, the library under Celery. It has no recovery, so the worker reconnects by itself.

Each report has a header with an integer beyond 32 bits, for which py-amqp writes a type tag that few other libraries read.
"""

import contextlib
import itertools
import time
from os import environ

import amqp

REPORT_INTERVAL = 3  # seconds

name = environ["NAME"]


def on_job(message: amqp.Message) -> None:
    print("received", bytes(message.body).decode())
    message.channel.basic_ack(message.delivery_tag)


def report(channel: amqp.Channel) -> None:
    now = int(time.time() * 1000)
    body = f"{name} {now}"
    message = amqp.Message(body, delivery_mode=2, application_headers={"sent_ms": now})
    channel.basic_publish_confirm(message, routing_key="reports")
    print("confirmed", body)


def work(connection: amqp.Connection) -> None:
    connection.connect()
    channel = connection.channel()
    channel.queue_declare(name, durable=True, auto_delete=False, arguments={"x-queue-type": "quorum"})
    channel.basic_consume(name, callback=on_job)

    next_report = time.monotonic()
    while True:
        if time.monotonic() >= next_report:
            report(channel)
            next_report = time.monotonic() + REPORT_INTERVAL
        with contextlib.suppress(TimeoutError):
            connection.drain_events(timeout=1)
        connection.heartbeat_tick()


for address in itertools.cycle(environ["ADDRESSES"].split(",")):
    current = amqp.Connection(address, environ["LOGIN"], environ["PASSWORD"], heartbeat=60, connect_timeout=10)
    try:
        work(current)
    except (OSError, amqp.exceptions.AMQPError, amqp.exceptions.MessageNacked) as error:
        print(repr(error))
        current.collect()
        time.sleep(1)

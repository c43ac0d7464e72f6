"""A Celery worker. Celery declares its own queues, and publishes its own events."""
import sys
from os import environ

from celery import Celery

app = Celery(broker=environ["AMQP_URLS"].split(","))


@app.task(name="job")
def job(number):
    sys.__stdout__.write(f"received {number}\n")  # Celery redirects sys.stdout to its log


app.worker_main(["worker", "--concurrency=1", "--queues", environ["NAME"]])

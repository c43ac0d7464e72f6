"""A STOMP worker that publishes with receipts. stomp.py has no recovery, so it connects again whenever it is disconnected."""
import time
from os import environ

import stomp

name = environ["NAME"]
nodes = [(host, int(port)) for host, port in (address.split(":") for address in environ["ADDRESSES"].split(","))]


class Worker(stomp.ConnectionListener):
    def __init__(self):
        self.connection = stomp.Connection12(nodes, vhost="/", heartbeats=(10000, 10000))
        self.connection.set_listener("", self)
        self.connection.connect(environ["LOGIN"], environ["PASSWORD"])

    def on_connected(self, frame):
        self.connection.subscribe(f"/amq/queue/{name}", "jobs", ack="client-individual")

    def on_message(self, frame):
        print(f"received {frame.body}\n", end="")
        self.connection.ack(frame.headers["ack"])

    def on_receipt(self, frame):
        print(f"confirmed {frame.headers['receipt-id']}\n", end="")

    def on_error(self, frame):
        print(frame.headers["message"], frame.body)

    def report(self):
        body = f"{name} {time.time() * 1000:.0f}"
        self.connection.send("/amq/queue/reports", body, persistent="true", receipt=body)


while True:
    try:
        worker = Worker()
        while True:
            time.sleep(5)
            worker.report()
    except (stomp.exception.StompException, OSError) as error:
        print(repr(error))
        time.sleep(1)

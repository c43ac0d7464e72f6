"""Sends requests over AMQP 1.0 with Qpid Proton and gets their replies. Args: host:port count."""
import sys
import threading

from proton import Message
from proton.utils import BlockingConnection, SyncRequestResponse

url, count = "amqp://guest:guest@" + sys.argv[1], int(sys.argv[2])


def connect():
    return BlockingConnection(url, timeout=60, allowed_mechs="PLAIN", allow_insecure_mechs=True)


def serve():
    connection = connect()
    requests, replies = connection.create_receiver("proton-requests"), connection.create_sender(None)
    for _ in range(count):
        request = requests.receive()
        replies.send(Message(address=request.reply_to, correlation_id=request.correlation_id, body=request.body.upper(), properties=request.properties))
        requests.accept()
    connection.close()


server = threading.Thread(target=serve, daemon=True)
server.start()
client = SyncRequestResponse(connect(), "proton-requests")
for i in range(count):
    reply = client.call(Message(body=f"request {i}", properties={"n": i}))
    assert (reply.body, reply.properties) == (f"REQUEST {i}", {"n": i}), reply
server.join()
client.connection.close()
print("ok", count)

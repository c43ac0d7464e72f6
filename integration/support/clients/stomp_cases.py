"""Runs stomp.py against a broker. Args: the host and port of STOMP. RabbitMQ 4.2 passes these cases too."""
import queue
import sys
import time
import unittest
import uuid

import stomp

ADDRESS = [(sys.argv[1], int(sys.argv[2]))]
TIMEOUT = 40
CONNECTIONS = {"1.0": stomp.Connection10, "1.1": stomp.Connection11, "1.2": stomp.Connection12}


def fresh():
    return "n" + uuid.uuid4().hex[:12]


class Client(stomp.ConnectionListener):
    """A connection that collects its frames. Its methods wait for their receipts."""

    def __init__(self, version="1.2", passcode="guest", **options):
        self.messages, self.answers = queue.Queue(), queue.Queue()
        if version != "1.0":
            options["vhost"] = "/"
        self.connection = CONNECTIONS[version](ADDRESS, **options)
        self.connection.set_listener("", self)
        self.connection.connect("guest", passcode)
        self.connected = self.answer()

    def on_message(self, frame):
        self.messages.put(frame)

    def on_connected(self, frame):
        self.answers.put(frame)

    on_receipt = on_error = on_connected

    def answer(self):
        return self.answers.get(timeout=TIMEOUT)

    def await_receipt(self, receipt):
        frame = self.answer()
        assert frame.cmd == "RECEIPT" and frame.headers["receipt-id"] == receipt, f"got {frame}, want the receipt {receipt}"

    def call(self, method, *args, **headers):
        """Calls a method of the library. An underscore in the name of a header stands for a dash."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()} | {"receipt": fresh()}
        getattr(self.connection, method)(*args, headers=headers)
        self.await_receipt(headers["receipt"])

    def subscribe(self, destination, id="0", ack="auto", **headers):
        self.call("subscribe", destination, id, ack, **headers)

    def fill(self, destination, count, **headers):
        for i in range(count):
            self.call("send", destination, str(i), **headers)

    def ack(self, frame):
        receipt = fresh()
        if frame.headers.get("ack"):
            self.connection.ack(frame.headers["ack"], receipt=receipt)
        elif self.connected.headers["version"] == "1.1":
            self.connection.ack(frame.headers["message-id"], frame.headers["subscription"], receipt=receipt)
        else:
            self.connection.ack(frame.headers["message-id"], receipt=receipt)
        self.await_receipt(receipt)

    def disconnect(self):
        self.connection.disconnect(receipt="bye")
        self.await_receipt("bye")

    def take(self, count):
        return [self.messages.get(timeout=TIMEOUT) for _ in range(count)]

    def bodies(self, count):
        return [frame.body for frame in self.take(count)]


class Cases(unittest.TestCase):
    def test_each_version_is_accepted(self):
        self.assertEqual([Client(version).connected.headers["version"] for version in CONNECTIONS], list(CONNECTIONS))

    def test_wrong_password_is_refused(self):
        self.assertEqual(Client(passcode="wrong").connected.headers["message"], "Bad CONNECT")

    def test_queue_keeps_messages_for_a_later_subscriber(self):
        client, name = Client(), "/queue/" + fresh()
        client.fill(name, 3)
        client.subscribe(name, "a")
        got = [(f.body, f.headers["destination"], f.headers["subscription"]) for f in client.take(3)]
        self.assertEqual(got, [(str(i), name, "a") for i in range(3)])

    def test_binary_body_and_escaped_header_are_unchanged(self):
        client, name, body = Client(auto_decode=False), "/queue/" + fresh(), bytes(range(256)) * 1000
        client.subscribe(name)
        client.call("send", name, body, note="a:b\n\\")
        frame = client.take(1)[0]
        self.assertEqual((frame.body == body, frame.headers["note"]), (True, "a:b\n\\"))

    def test_topic_reaches_every_matching_subscriber(self):
        name, clients = "/topic/" + fresh(), [Client() for _ in range(3)]
        for client, pattern in zip(clients, (".a.b", ".#", ".*")):
            client.subscribe(name + pattern)
        clients[0].call("send", name + ".a.b", "long")
        clients[0].call("send", name + ".a", "short")
        self.assertEqual([clients[0].bodies(1), clients[1].bodies(2), clients[2].bodies(1)], [["long"], ["long", "short"], ["short"]])

    def test_exchange_routes_by_key(self):
        client, name = Client(), "/exchange/amq.direct/" + fresh()
        client.subscribe(name)
        client.call("send", name + "-other", "other")
        client.call("send", name, "own")
        self.assertEqual([(f.body, f.headers["destination"]) for f in client.take(1)], [("own", name)])

    def test_named_subscription_queue_is_shared(self):
        name, clients = fresh(), [Client(), Client()]
        for client in clients:
            client.subscribe("/topic/" + name, ack="client", prefetch_count="1", x_queue_name=name)
        clients[0].fill("/topic/" + name, 2)
        self.assertEqual(sorted(clients[0].bodies(1) + clients[1].bodies(1)), ["0", "1"])

    def test_durable_subscription_collects_messages_until_it_is_deleted(self):
        client, topic, durable = Client(), "/topic/" + fresh(), {"durable": "true", "auto_delete": "false"}
        client.subscribe(topic, "d", **durable)
        client.disconnect()

        client = Client()
        client.fill(topic, 2)
        client.subscribe(topic, "d", **durable)
        self.assertEqual(client.bodies(2), ["0", "1"])

        client.call("unsubscribe", "d", **durable)
        client.call("send", topic, "missed")
        client.subscribe(topic, "d", **durable)
        client.call("send", topic, "new")
        self.assertEqual(client.bodies(1), ["new"])

    def test_client_ack_is_cumulative_and_the_rest_is_redelivered(self):
        client, name = Client(), "/queue/" + fresh()
        client.fill(name, 4)
        client.subscribe(name, ack="client")
        client.ack(client.take(4)[1])
        client.disconnect()

        client = Client()
        client.subscribe(name)
        self.assertEqual([(f.body, f.headers["redelivered"]) for f in client.take(2)], [("2", "true"), ("3", "true")])

    def test_individual_ack_frees_the_prefetch_in_every_version(self):
        for version in CONNECTIONS:
            client, name = Client(version), "/queue/" + fresh()
            client.fill(name, 4)
            client.subscribe(name, ack="client-individual", prefetch_count="2")
            client.ack(client.take(2)[1])
            self.assertEqual(client.bodies(1), ["2"])

            other = Client()
            other.subscribe(name)
            self.assertEqual(other.bodies(1), ["3"])

    def test_nack_requeues_or_dead_letters(self):
        client, name, dead = Client(), fresh(), fresh()
        client.subscribe("/queue/" + dead, "dead")
        client.subscribe("/queue/" + name, ack="client", x_dead_letter_exchange="", x_dead_letter_routing_key=dead)
        client.call("send", "/amq/queue/" + name, "x")
        client.connection.nack(client.take(1)[0].headers["ack"])
        again = client.take(1)[0].headers
        client.connection.nack(again["ack"], requeue="false")
        last = client.take(1)[0].headers
        self.assertEqual((again["redelivered"], last["subscription"], last["x-first-death-reason"]), ("true", "dead", "rejected"))

    def test_transaction_takes_effect_only_at_its_commit(self):
        client, name = Client(), "/queue/" + fresh()
        client.subscribe(name)
        for transaction in ("aborted", "committed"):
            client.call("begin", transaction)
            client.connection.send(name, transaction, transaction=transaction)
        client.call("send", name, "outside")
        client.call("abort", "aborted")
        client.call("commit", "committed")
        self.assertEqual(client.bodies(2), ["outside", "committed"])

    def test_request_gets_its_reply_through_a_temp_queue(self):
        asker, worker, name = Client(), Client(), "/queue/" + fresh()
        worker.subscribe(name)
        asker.call("send", name, "ping", reply_to="/temp-queue/r", correlation_id="7")
        request = worker.take(1)[0].headers
        self.assertRegex(request["reply-to"], "^/reply-queue/amq.gen-")

        worker.call("send", request["reply-to"], "pong", correlation_id=request["correlation-id"])
        reply = asker.take(1)[0]
        self.assertEqual((reply.body, reply.headers["subscription"], reply.headers["correlation-id"]), ("pong", "/temp-queue/r", "7"))

    def test_plain_reply_to_names_a_queue(self):
        client, name = Client(), "/queue/" + fresh()
        client.subscribe(name)
        for reply_to in ("replies", "/topic/replies"):
            client.call("send", name, "", reply_to=reply_to)
        self.assertEqual([f.headers["reply-to"] for f in client.take(2)], ["/reply-queue/replies", "/topic/replies"])

    def test_heart_beats_keep_an_idle_connection_open(self):
        client = Client(heartbeats=(2000, 2000), heart_beat_receive_scale=3)
        time.sleep(7)
        client.call("send", "/topic/" + fresh(), "")
        self.assertEqual(client.connected.headers["heart-beat"], "2000,2000")

    def test_wrong_destination_is_reported_and_the_connection_stays(self):
        client = Client()
        client.connection.send("/topic/a/b", "")
        client.connection.subscribe("/user/queue/a", "0")
        self.assertEqual([client.answer().headers["message"] for _ in range(2)], ["Invalid destination", "Unknown destination"])
        client.call("send", "/topic/a", "")

    def test_missing_exchange_or_queue_is_not_found(self):
        sender, subscriber = Client(), Client()
        sender.connection.send("/exchange/" + fresh(), "")
        subscriber.connection.subscribe("/amq/queue/" + fresh(), "0")
        self.assertEqual([client.answer().headers["message"] for client in (sender, subscriber)], ["not_found"] * 2)

    def test_stream_is_read_from_an_offset(self):
        client, name = Client(), fresh()
        client.fill("/queue/" + name, 4, x_queue_type="stream")
        client.subscribe("/amq/queue/" + name, ack="client", prefetch_count="10", x_stream_offset="offset=2")
        self.assertEqual([(f.body, f.headers["x-stream-offset"]) for f in client.take(2)], [("2", "2"), ("3", "3")])


unittest.main(argv=sys.argv[:1])

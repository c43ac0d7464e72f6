"""Makes the calls of RabbitMQ's Python client for AMQP 1.0, and expects what RabbitMQ 4.2 answers.

PyPI does not have the client's own tests. The argument is HOST:PORT.
"""
import asyncio
import sys
import unittest

import rabbitmq_amqp_python_client as amqp
from rabbitmq_amqp_python_client import AddressHelper, Message, OutcomeState
from rabbitmq_amqp_python_client.qpid.proton import ConnectionException
from rabbitmq_amqp_python_client.qpid.proton.utils import SendException

URI = f"amqp://guest:guest@{sys.argv[1]}/"


class Done(Exception):
    """Ends Consumer.run."""


class Script(amqp.AMQPMessagingHandler):
    """Settles each delivery with the next of the named outcomes, and stops after the last."""

    def __init__(self, outcomes):
        super().__init__()
        self.outcomes, self.messages = list(outcomes), []

    def on_amqp_message(self, event):
        self.messages.append(event.message)
        getattr(self.delivery_context, self.outcomes.pop(0))(event)
        if not self.outcomes:
            raise Done


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.name = self.id().rpartition(".")[2]
        self.address = AddressHelper.queue_address(self.name)
        self.environment = amqp.Environment(uri=URI)
        self.addCleanup(self.environment.close)
        self.connection = self.connect()
        self.management = self.connection.management()

    def connect(self):
        connection = self.environment.connection()
        connection.dial()
        return connection

    def publish(self, address, *messages):
        """Returns the outcome of the last message."""
        publisher = self.connection.publisher(address)
        outcomes = [publisher.publish(message).remote_state for message in messages]
        publisher.close()
        return outcomes[-1]

    def consume(self, address, *outcomes, options=None):
        script, connection = Script(outcomes), self.connect()
        consumer = connection.consumer(address, message_handler=script, consumer_options=options)
        with self.assertRaises(Done):
            consumer.run()
        consumer.close()
        return script.messages

    def test_queues_of_each_type(self):
        for kind in amqp.ClassicQueueSpecification, amqp.QuorumQueueSpecification, amqp.StreamSpecification:
            self.management.declare_queue(kind(name=self.name))
            self.assertEqual(self.management.queue_info(self.name).name, self.name)
            self.management.delete_queue(self.name)
            with self.assertRaises(amqp.ValidationCodeException):
                self.management.queue_info(self.name)

    def test_purge(self):
        self.management.declare_queue(amqp.QuorumQueueSpecification(name=self.name))
        self.publish(self.address, *[Message(body=b"job")] * 100)
        self.assertEqual(self.management.purge_queue(self.name), 100)

    def test_bindings(self):
        self.management.declare_exchange(amqp.ExchangeSpecification(name=self.name))
        self.management.declare_queue(amqp.ClassicQueueSpecification(name=self.name))
        binding = amqp.ExchangeToQueueBindingSpecification(source_exchange=self.name, destination_queue=self.name, binding_key="a b")
        address = AddressHelper.exchange_address(self.name, "a b")

        location = self.management.bind(binding)
        self.assertEqual(self.publish(address, Message(body=b"routed")), OutcomeState.ACCEPTED)
        self.management.unbind(location)
        with self.assertRaises(SendException):
            self.publish(address, Message(body=b"unrouted"))
        self.management.delete_exchange(self.name)

    def test_address_in_each_message(self):
        self.management.declare_queue(amqp.QuorumQueueSpecification(name=self.name))
        message = AddressHelper.message_to_address_helper(Message(body=b"direct"), self.address)
        self.assertEqual(self.publish("", message), OutcomeState.ACCEPTED)
        self.assertEqual(bytes(self.consume(self.address, "accept")[0].body), b"direct")

    def test_requeue_and_discard(self):
        dead = self.name + "-dead"
        self.management.declare_exchange(amqp.ExchangeSpecification(name=dead, exchange_type=amqp.ExchangeType.fanout))
        self.management.declare_queue(amqp.QuorumQueueSpecification(name=dead))
        self.management.bind(amqp.ExchangeToQueueBindingSpecification(source_exchange=dead, destination_queue=dead, binding_key="k"))
        self.management.declare_queue(amqp.QuorumQueueSpecification(name=self.name, dead_letter_exchange=dead))
        self.publish(self.address, Message(body=b"job"))

        deliveries = self.consume(self.address, "requeue", "discard")
        self.assertEqual([m.delivery_count for m in deliveries], [0, 0])
        letter = self.consume(AddressHelper.queue_address(dead), "accept")[0]
        self.assertEqual(letter.annotations["x-first-death-reason"], "rejected")

    def test_stream_offsets_and_filters(self):
        self.management.declare_queue(amqp.StreamSpecification(name=self.name))
        self.publish(self.address, *[Message(body=b"event", subject=f"s{i % 5}", application_properties={"half": str(i // 5)}) for i in range(10)])
        filters = amqp.StreamFilterOptions(message_properties=amqp.MessageProperties(subject="s2"), application_properties={"half": "1"})

        for options, offset in (
            (amqp.StreamConsumerOptions(offset_specification=3), 3),
            (amqp.StreamConsumerOptions(offset_specification=amqp.OffsetSpecification.first, filter_options=filters), 7),
        ):
            self.assertEqual(self.consume(self.address, "accept", options=options)[0].annotations["x-stream-offset"], offset)

    def test_direct_reply_to(self):
        options = amqp.ConsumerOptions(settle_strategy=amqp.ConsumerSettleStrategy.DirectReplyTo)
        consumer = self.connect().consumer(consumer_options=options)
        self.assertEqual(self.publish(consumer.address, Message(body=b"reply")), OutcomeState.ACCEPTED)

    def test_missing_tenant(self):
        with self.assertRaises(ConnectionException):
            amqp.Environment(uri=URI + "missing").connection().dial()

    def test_asyncio(self):
        async def run():
            async with amqp.AsyncEnvironment(uri=URI) as environment:
                connection = await environment.connection()
                await connection.dial()
                management = await connection.management()
                await management.declare_queue(amqp.QuorumQueueSpecification(name=self.name))
                publisher = await connection.publisher(self.address)
                await publisher.publish(Message(body=b"job"))
                return await management.purge_queue(self.name)

        self.assertEqual(asyncio.run(run()), 1)


unittest.main(argv=sys.argv[:1], verbosity=2)

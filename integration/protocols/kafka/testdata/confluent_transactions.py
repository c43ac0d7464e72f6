"""Transactions with librdkafka: commit, abort, offsets and fencing. Args: host:port name."""
import sys
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

addr, name = sys.argv[1:3]
TIMEOUT = 30
consumer = Consumer({"bootstrap.servers": addr, "group.id": name, "enable.auto.commit": False, "enable.partition.eof": True})


def start():
    producer = Producer({"bootstrap.servers": addr, "transactional.id": name})
    producer.init_transactions(TIMEOUT)
    return producer


def write(producer, value, offset):
    producer.begin_transaction()
    producer.produce(name, value, partition=0)
    assert producer.flush(TIMEOUT) == 0
    producer.send_offsets_to_transaction([TopicPartition(name, 0, offset)], consumer.consumer_group_metadata(), TIMEOUT)


def committed():
    return consumer.committed([TopicPartition(name, 0)], TIMEOUT)[0].offset


first = start()
write(first, "one", 1)
first.commit_transaction(TIMEOUT)
write(first, "aborted", 2)
first.abort_transaction(TIMEOUT)
assert committed() == 1, committed()

write(first, "fenced", 3)
second = start()
try:
    first.commit_transaction(TIMEOUT)
    sys.exit("a fenced producer committed")
except KafkaException as e:
    assert e.args[0].code() == KafkaError._FENCED, e
assert committed() == 1, committed()
write(second, "two", 4)
second.commit_transaction(TIMEOUT)
assert committed() == 4, committed()

consumer.assign([TopicPartition(name, 0, 0)])
values = []
while not (m := consumer.poll(TIMEOUT)).error():
    values.append(m.value())
assert m.error().code() == KafkaError._PARTITION_EOF, m.error()
assert values == [b"one", b"two"], values
consumer.close()
print("ok")

"""Reads a compacted partition to its end with librdkafka.

usage: confluent_compacted.py ADDRESS TOPIC OFFSET,... END
"""
import sys

from confluent_kafka import Consumer, KafkaError, TopicPartition

address, topic, offsets, end = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": address, "group.id": "compacted", "enable.auto.commit": False,
                     "enable.partition.eof": True, "check.crcs": True})
consumer.assign([TopicPartition(topic, 0, 0)])
got = []
while True:
    m = consumer.poll(30)
    assert m is not None, "no end of partition"
    if m.error():
        assert m.error().code() == KafkaError._PARTITION_EOF, m.error()
        assert m.offset() == int(end), f"end offset: got {m.offset()}, want {end}"
        break
    got.append(str(m.offset()))
assert ",".join(got) == offsets, f"offsets: got {got}, want {offsets}"
consumer.close()
print("ok")

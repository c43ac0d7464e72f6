"""A worker of the pipeline test; runPipelineWorker in integration/failures/cluster/kafka describes it. It exits on
any error. Args: brokers transactional-id."""
import os
import random
import signal
import sys
import time
import uuid
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

brokers, name = sys.argv[1:3]
TIMEOUT = 15
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})  # before the clients start their threads
common = {"bootstrap.servers": brokers, "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 2000}
producer = Producer({**common, "transactional.id": name, "transaction.timeout.ms": 8000})
consumer = Consumer({**common, "group.id": "pipeline", "auto.offset.reset": "earliest", "enable.auto.commit": False,
                     "session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "fetch.wait.max.ms": 100})


def retry(call, *args):
    while True:
        try:
            return call(*args, TIMEOUT)
        except KafkaException as e:
            if not e.args[0].retriable():
                raise


retry(producer.init_transactions)
consumer.subscribe(["input"])
pending = []
while True:
    m = consumer.poll(0 if pending else 1)
    if m is not None and not m.error():
        if not pending:
            metadata = consumer.consumer_group_metadata()
        pending.append(m)
    if not pending or m is not None and len(pending) < 500:
        continue
    abort = random.random() < 0.15
    label = ("abort-" if abort else "commit-") + uuid.uuid4().hex
    producer.begin_transaction()
    for m in pending:
        for topic in ("output-a", "output-b"):
            producer.produce(topic, m.value() + b" " + label.encode())
    producer.flush(TIMEOUT)
    if signal.SIGUSR1 in signal.sigpending():
        os._exit(1)
    last = {m.partition(): m.offset() for m in pending}
    retry(producer.send_offsets_to_transaction, [TopicPartition("input", p, o + 1) for p, o in last.items()], metadata)
    time.sleep(0.1)
    pending = []
    if not abort:
        retry(producer.commit_transaction)
        continue
    retry(producer.abort_transaction)
    for p in consumer.committed(consumer.assignment(), TIMEOUT):
        consumer.seek(TopicPartition(p.topic, p.partition, max(p.offset, 0)))

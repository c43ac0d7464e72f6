"""A Celery worker that holds ETA tasks while other nodes restart. Each task must run once.

Usage: celery_restart.py AMQP-URL DIRECTORY

The script creates DIRECTORY/ready when the worker runs, and adds tasks until DIRECTORY/stop exists.
"""

import collections
import os
import pathlib
import subprocess
import sys
import time

from celery import Celery

COUNTDOWN = 20
QUEUES = ["celery.a", "celery.b", "celery.c"]  # in different data groups

url, directory = sys.argv[1], pathlib.Path(sys.argv[2])
log = directory / "runs"
app = Celery("celery_restart", broker=url)
app.conf.update(broker_connection_retry=False, broker_transport_options={"confirm_publish": True}, task_publish_retry=False)


@app.task(name="note")
def note(number):
    with log.open("a") as f:
        print(number, file=f)


def await_runs(count):
    deadline = time.time() + 120
    while len(set(log.read_text().split())) < count:
        assert time.time() < deadline, f"fewer than {count} tasks ran"
        time.sleep(0.2)


def main():
    log.touch()
    for number, queue in enumerate(QUEUES):
        note.apply_async((number,), queue=queue)
    sent = len(QUEUES)
    worker = subprocess.Popen([sys.executable, os.path.abspath(__file__), *sys.argv[1:], "worker"])
    try:
        await_runs(sent)
        (directory / "ready").touch()
        while not (directory / "stop").exists():
            note.apply_async((sent,), queue=QUEUES[sent % len(QUEUES)], countdown=COUNTDOWN)
            sent += 1
            time.sleep(0.5)
        await_runs(sent)
    finally:
        worker.terminate()
        worker.wait(20)
    repeated = {task: runs for task, runs in collections.Counter(log.read_text().split()).items() if runs > 1}
    assert not repeated, f"tasks ran more than once: {repeated}"
    print(f"{sent} tasks ran once")


if len(sys.argv) > 3:
    app.worker_main(["worker", "--concurrency=1", "--without-gossip", "--without-mingle", "--loglevel=ERROR", "--queues=" + ",".join(QUEUES)])
else:
    main()

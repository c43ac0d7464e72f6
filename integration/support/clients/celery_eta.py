"""A Celery worker with default settings, tasks with countdowns, and priorities.

Usage: celery_eta.py AMQP-URL PREFIX
"""

import os
import signal
import subprocess
import sys
import time

from celery import Celery

COUNTDOWN = 15

url, prefix = sys.argv[1], sys.argv[2]
app = Celery("celery_eta", broker=url, backend="rpc://")
app.conf.update(
    task_default_queue=prefix + ".tasks",
    task_queue_max_priority=10,
    control_exchange=prefix + ".ctl",
    broker_connection_retry=False,
)


@app.task(name="clock")
def clock():
    return time.time()


def main():
    # The worker starts later, so that the priorities order a backlog.
    backlog = [(priority, clock.apply_async(priority=priority)) for priority in (1, 9, 0, 5, 7, 3)]
    worker = subprocess.Popen([sys.executable, os.path.abspath(__file__), url, prefix, "worker"], start_new_session=True)
    try:
        order = [priority for _, priority in sorted((r.get(timeout=60), priority) for priority, r in backlog)]
        assert order == [9, 7, 5, 3, 1, 0], f"tasks ran in priority order {order}"

        # Six waiting tasks exceed the worker's initial prefetch of four.
        start = time.time()
        waiting = [clock.apply_async(countdown=COUNTDOWN) for _ in range(6)]
        waited = clock.delay().get(timeout=60) - start
        assert waited < COUNTDOWN - 1, f"an immediate task waited {waited:.1f} s behind tasks with a countdown"
        earliest = min(r.get(timeout=60) for r in waiting) - start
        assert earliest > COUNTDOWN - 1, f"a task with a countdown ran after {earliest:.1f} s"
    finally:
        # A warm shutdown can hang in Celery's pool on a busy machine.
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
    print("ok")


if len(sys.argv) > 3:
    app.worker_main(["worker", "--concurrency=1", "--without-gossip", "--without-mingle", "--loglevel=ERROR"])
else:
    main()

"""A worker that publishes a result for each job, before it acknowledges the job.

It has a persistent session, or with the argument "shared" a clean session and a shared subscription.
"""
import sys
import time
from os import environ

import paho.mqtt.client as mqtt

name = environ["NAME"]
shared = sys.argv[1:] == ["shared"]
jobs = f"$share/workers/jobs/{name}" if shared else f"jobs/{name}"
results = {}


def on_job(client, userdata, job):
    print("received", job.payload.decode())
    time.sleep(1)
    body = f"{name} {time.time() * 1000:.0f}"
    results[client.publish(f"reports/{name}", body, 1).mid] = body


client = mqtt.Client(name, clean_session=shared)
client.username_pw_set(environ["LOGIN"], environ["PASSWORD"])
client.on_connect = lambda client, *_: client.subscribe(jobs, 1)
client.on_message = on_job
client.on_publish = lambda client, userdata, mid: print("confirmed", results[mid])
client.connect(environ["HOST"], int(environ["PORT"]))
client.loop_forever()

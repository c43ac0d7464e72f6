"""A worker on a robust connection that also publishes, with confirms."""
import asyncio
import time
from os import environ

import aio_pika

name = environ["NAME"]


async def on_job(message):
    async with message.process():
        print("received", message.body.decode())


async def report(channel):
    body = f"{name} {time.time() * 1000:.0f}"
    await channel.default_exchange.publish(aio_pika.Message(body.encode(), delivery_mode=2), "reports")
    print("confirmed", body)


async def main():
    connection = await aio_pika.connect_robust(environ["AMQP_URLS"].split(",")[0])
    channel = await connection.channel()
    queue = await channel.declare_queue(name, durable=True, arguments={"x-queue-type": "quorum"})
    await queue.consume(on_job)

    while True:
        [error] = await asyncio.gather(report(channel), return_exceptions=True)
        if error:
            print(repr(error))
        await asyncio.sleep(3)


asyncio.run(main())

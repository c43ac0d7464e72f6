// Follows one MQTT message in the web console: into two queues and a Kafka topic, and through a retry to a dead-letter queue.
// Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const mqtt = require("mqtt");
const { api, eventually, run, screenshot } = require("./console_session.js");

const [amqpAddr, mqttAddr, kafkaAddr] = process.argv.slice(3);
const traceID = "4bf92f3577b34da6a3ce929d0e0e4736";

/** Searches until the page shows want, which maps each copy to its origin and to the states of its groups. Each search follows a call of prepare. */
function expectCopies(page, what, want, prepare) {
  return eventually(what, async () => {
    await prepare?.();
    await Promise.all([page.waitForResponse("**/api/find/**"), page.getByRole("button", { name: "Search" }).click()]);
    await page.getByRole("status").filter({ hasText: /^\d+ cop/ }).waitFor();
    return page.locator(".copy").evaluateAll((copies) => {
      const text = (element) => element.innerText.replace(/\d{4}-\d\d-\d\d [\d:.]+/, "TIME").replace(/\d+ times?/, "N times").replace(/\s+/g, " ").trim();
      return Object.fromEntries(copies.map((copy) => [text(copy.querySelector(".card-header .badges")), [...copy.querySelectorAll(":scope > table tr")].map(text)]));
    });
  }, want);
}

/** Resolves to the next delivery of a queue, whose consumer then stays. */
const receive = (channel, queue, consumerTag) => new Promise((resolve) => channel.consume(queue, resolve, { consumerTag }));

run(async (page) => {
  const channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createChannel();
  const deadLetters = { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed" };
  await channel.assertQueue("failed");
  await channel.assertQueue("shipping");
  await channel.assertQueue("billing", { arguments: { ...deadLetters, "x-delayed-retry-type": "all", "x-delayed-retry-min": 2000, "x-delayed-retry-max": 30000 } });
  await api("PUT", "topics/%2F/archive", {});
  for (const destination of ["shipping", "billing", "archive"]) await api("POST", `bindings/%2F/e/amq.topic/q/${destination}`, { routing_key: "orders.new" });
  const kafka = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING }).admin();
  const commit = (offset) => kafka.setOffsets({ groupId: "analytics", topic: "archive", partitions: [{ partition: 0, offset }] });
  await commit("0");

  const shop = await mqtt.connectAsync(`mqtt://${mqttAddr}`, { protocolVersion: 5 });
  await shop.publishAsync("orders/new", '{"order":4711}', { qos: 1, properties: { userProperties: { traceparent: `00-${traceID}-00f067aa0ba902b7-01` } } });
  channel.sendToQueue("shipping", Buffer.from('{"order":4712}'));

  await page.getByRole("link", { name: "Find a message" }).click();
  await page.getByLabel("Text", { exact: true }).fill('"order":4711');
  await expectCopies(page, "after the publish", {
    "Topic archive MQTT": ["Kafka consumer group analytics Waiting"],
    "Queue billing MQTT": ["Queue billing Waiting"],
    "Queue shipping MQTT": ["Queue shipping Waiting"],
  });

  const parcel = await receive(channel, "shipping", "packer");
  const held = ["Queue shipping Held by packer AMQP guest · 127.0.0.1"];
  await commit("1");
  // If a slow machine misses the retry's delay, the message fails again and waits longer.
  const fail = () => channel.get("billing").then((m) => m && channel.reject(m, true));
  await expectCopies(page, "after a failed delivery", {
    "Topic archive MQTT": ["Kafka consumer group analytics Settled"],
    "Queue billing MQTT": ["Queue billing Waiting for a retry at TIME delivery failed N times"],
    "Queue shipping MQTT": held,
  }, fail);
  await screenshot(page, "find-retry");

  channel.ack(parcel);
  await channel.consume("billing", (m) => channel.reject(m, false));
  await page.getByLabel("Text", { exact: true }).fill("");
  await page.getByLabel("Trace").fill(traceID);
  await expectCopies(page, "after the retry has failed", {
    "Topic archive MQTT": ["Kafka consumer group analytics Settled"],
    "Queue billing MQTT": ["Queue billing Dead-lettered to failed Rejected"],
    "Queue shipping MQTT": ["Queue shipping Settled acknowledged, rejected, expired, dropped or purged"],
    "Queue failed Dead letter from billing Rejected": ["Queue failed Waiting"],
  });
  await screenshot(page, "find-dead-letter");
  const letter = page.getByRole("region", { name: "Queue failed" });
  await letter.getByRole("button", { name: '{"order":4711}' }).click();
  await letter.getByRole("region", { name: "Dead-letter history" }).getByText("billing").waitFor();
  await letter.getByRole("link", { name: "failed" }).click();
  await page.getByRole("heading", { name: "failed", level: 1 }).waitFor();
});

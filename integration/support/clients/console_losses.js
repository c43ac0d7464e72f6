// Checks that every dialog of the web console that discards asks the broker for the number, keeps to it, and reports
// what has happened. Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const assert = require("node:assert");
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const mqtt = require("mqtt");
const { api, checkAccessibility, eventually, hasHungNode, origin, run, screenshot } = require("./console_session.js");

const [, amqpAddr, mqttAddr, kafkaAddr] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING });
let page;
let channel;

const dialog = () => page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const says = (text) => dialog().getByText(text).first().waitFor();
const ready = async (queue) => (await channel.checkQueue(queue)).messageCount;

/** Opens a page, and presses a button once the page shows it. */
async function press(address, name) {
  await page.goto(`${origin}/#/${address}`);
  await button(name).click();
}

/** Confirms the dialog, and waits for the notification. */
async function agree(action, notification) {
  await button(action, dialog()).click();
  await page.getByRole("status").getByText(notification, { exact: true }).waitFor();
}

async function publish(exchange, key, messages) {
  for (let i = 0; i < messages; i++) channel.publish(exchange, key, Buffer.from("m"), { persistent: true });
  await channel.waitForConfirms();
}

async function purge() {
  await channel.assertQueue("jobs");
  await publish("", "jobs", 50);
  await page.goto(`${origin}/#/queues`);
  await button("Purge jobs").waitFor();
  await publish("", "jobs", 500);
  await button("Purge jobs").click();
  await says("This discards 550 messages.");

  await publish("", "jobs", 5);
  await button("Purge", dialog()).click();
  await says("Nothing was changed");
  await says("This discards 555 messages.");
  assert.strictEqual(await ready("jobs"), 555, "messages after a refused purge");
  await checkAccessibility(page, "purge-again");

  await publish("", "jobs", 5);
  await dialog().getByLabel("whatever arrives").check();
  await agree("Purge", "Purged jobs, and discarded 560 messages.");
}

async function rewind() {
  await publish("", "jobs", 60);
  await press("queues/%2F/jobs", "Rewind jobs");
  await dialog().getByLabel("New position").selectOption("End of the log");
  await button("Rewind", dialog()).click();
  await says("This discards 60 messages.");
  assert.strictEqual(await ready("jobs"), 60, "messages before the answer");
  await agree("Rewind", "Moved jobs, and discarded 60 messages.");

  await channel.assertQueue("dead");
  await channel.assertQueue("short", { maxLength: 2, deadLetterExchange: "", deadLetterRoutingKey: "dead" });
  for (let i = 0; i < 6; i++) {
    await publish("", "short", 1);
    await channel.get("short", { noAck: true });
  }
  await press("queues/%2F/short", "Rewind short");
  await button("Rewind", dialog()).click();
  await says("This makes 4 dead letters.");
  await agree("Rewind", "Moved short, and brought back 6 messages, and made 4 dead letters.");
  await eventually("dead letters", () => ready("dead"), 4);
}

async function kafkaGroup() {
  const admin = kafka.admin();
  await admin.connect();
  await admin.setOffsets({ groupId: "audit", topic: "jobs", partitions: [{ partition: 0, offset: "600" }] });
  await admin.disconnect();

  await press("groups/%2F/audit", "Rewind");
  await dialog().getByLabel("New position").selectOption("An offset");
  await dialog().getByLabel("Offset").fill("610");
  await button("Rewind", dialog()).click();
  await says("This skips 10 unread messages.");
  await agree("Rewind", "Moved audit, and skipped 10 unread messages.");

  await press("queues/%2F/jobs", "Free space");
  await says("Group audit loses 10 messages that it has not read.");
  await agree("Delete acknowledged", "Freed space in jobs, and discarded 620 messages.");

  await press("groups/%2F/audit", "Delete");
  await says("Its offsets in jobs are deleted");
  await agree("Delete", "Deleted audit.");
}

async function dependents() {
  await press("queues/%2F/dead", "Delete");
  await says("Queue short sends its dead letters here.");
  await screenshot(page, "delete-queue");
  await agree("Delete", "Deleted dead, and discarded 4 messages.");

  await channel.assertExchange("shop", "topic");
  for (let i = 0; i < 25; i++) await channel.bindQueue("jobs", "shop", `key${i}`);
  await api("PUT", "exchanges/%2F/shop/log", {});
  await api("PUT", "routes/%2F/mirror", { topic: "jobs", template: "jobs/copy" });
  await publish("shop", "other", 3);
  await press("topics", "Delete shop.log");
  await says("Exchange log shop is turned off.");
  await agree("Delete", "Deleted shop.log, and discarded 3 messages.");

  await press("exchanges/%2F/shop", "Delete");
  await says("deleted with 25 bindings");
  await says("And 5 more.");
  await screenshot(page, "delete-exchange");
  await agree("Delete", "Deleted shop.");

  await press("routes", "Delete mirror");
  await says("This skips 0 unrouted messages.");
  await agree("Delete", "Deleted mirror.");
}

async function shovel() {
  const value = { "src-uri": "amqp://", "src-exchange": "amq.fanout", "dest-uri": "amqp://", "dest-queue": "jobs" };
  await api("PUT", "parameters/shovel/%2F/copy", { value });
  await api("POST", "shovels/vhost/%2F/copy/stop");
  await page.goto(`${origin}/#/shovels`);
  await button("Delete copy").waitFor();
  await publish("amq.fanout", "", 25);
  await button("Delete copy").click();
  await says("This discards 25 messages.");
  await agree("Delete", "Deleted copy, and discarded 25 messages.");
}

async function devices() {
  await api("PUT", "users/ann", { password: "secret-password", tags: "" });
  await api("PUT", "permissions/%2F/ann", { configure: ".*", write: ".*", read: ".*" });
  for (const clientId of ["meter", "lamp"]) {
    const login = { clientId, clean: false, username: "ann", password: "secret-password" };
    const device = await mqtt.connectAsync(`mqtt://${mqttAddr}`, login);
    await device.publishAsync(`state/${clientId}`, "on", { qos: 1, retain: true });
    await device.subscribeAsync("commands", { qos: 1 });
    await device.endAsync();
  }
  await publish("amq.topic", "commands", 2);

  await press("sessions/%2F/meter", "Delete session");
  await says("This discards 2 messages.");
  await agree("Delete", "Deleted the session, and discarded 2 messages.");

  await press("retained", "Delete state/meter");
  await says("This discards 1 message.");
  await agree("Delete", "Deleted the retained message, and discarded 1 message.");
  await press("tree?topic=state/lamp", "Clear retained");
  await says("This discards 1 message.");
  await agree("Clear", "Deleted the retained message, and discarded 1 message.");

  await press("users/ann", "Delete");
  await says("deletes 1 MQTT session");
  await agree("Delete", "Deleted ann, and discarded 2 messages.");
}

async function transaction() {
  const producer = kafka.producer({ transactionalId: "billing", idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  await (await producer.transaction()).send({ topic: "jobs", messages: [{ value: "m" }] });
  await press("transactions", "Abort billing");
  await says("This discards all that the transaction has written to jobs.");
  await agree("Abort", "Aborted the transaction, and discarded all that the transaction has written to jobs.");
}

async function tenant() {
  await api("PUT", "vhosts/plant", {});
  await api("PUT", "topics/plant/readings", {});
  const message = { routing_key: "readings", payload: "m", payload_encoding: "string", properties: {} };
  await api("POST", "exchanges/plant/amq.default/publish", message);
  const value = { "src-uri": "amqp:///plant", "src-queue": "in", "dest-uri": "amqp:///plant", "dest-queue": "out" };
  await api("PUT", "parameters/shovel/plant/feed", { value });

  await press("vhosts", "Delete plant");
  await says("1 topic with 1 record");
  await says("Shovel feed is deleted.");
  await dialog().getByLabel("Type the name to confirm").fill("plant");
  await agree("Delete", "Deleted plant, and discarded 1 message.");
}

async function node() {
  await page.goto(`${origin}/#/cluster`);
  await page
    .getByRole("button", { name: /^Remove/ })
    .last()
    .click();
  await says("No spare node");
  await says("The cluster is left with 2 working nodes, and cannot survive the failure of one.");
  await screenshot(page, "remove-node");
  await button("Cancel", dialog()).click();
}

run(async (opened) => {
  page = opened;
  channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
  for (const step of [purge, rewind, kafkaGroup, dependents, shovel, devices, transaction, tenant]) await step();
  if (hasHungNode) await node();
});

// Checks that the web console's pages of queues, messages and Kafka groups show true figures and states, keep their
// search, and finish or cancel their work. Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const assert = require("node:assert");
const fs = require("node:fs");
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const { api, eventually, logIn, origin, run, screenshot } = require("./console_session.js");

const [, amqpAddr, , kafkaAddr] = process.argv.slice(2);
let page;
let channel;

const dialog = () => page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const field = (label) => dialog().getByLabel(label, { exact: true });
const shows = (text, within = page) => within.getByText(text).first().waitFor();
const visit = (address) => page.goto(`${origin}/#/${address}`);
const ready = async (queue) => (await channel.checkQueue(queue)).messageCount;
const states = () => page.locator("tbody tr.expandable td:last-child").allInnerTexts();

async function publish(queue, messages, payloadOf = () => "m") {
  for (let i = 0; i < messages; i++) channel.sendToQueue(queue, Buffer.from(payloadOf(i)), { persistent: true });
  await channel.waitForConfirms();
}

async function kafkaLag() {
  await api("PUT", "topics/%2F/events", { partitions: 3 });
  const kafka = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING });
  const [producer, admin] = [kafka.producer({ createPartitioner: () => (m) => m.message.partition }), kafka.admin()];
  await Promise.all([producer.connect(), admin.connect()]);
  const messages = Array.from({ length: 300 }, (_, i) => ({ value: "m", partition: i % 3 }));
  await producer.send({ topic: "events", messages });
  await admin.setOffsets({ groupId: "audit", topic: "events", partitions: [{ partition: 0, offset: "100" }] });

  const wide = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 800 });
  for (const [address, lag] of [
    ["topics/%2F/events", "200"],
    ["groups", "200"],
    ["groups/%2F/audit", "100"],
  ]) {
    await visit(address);
    await shows("2 partitions without a commit");
    const cell = page.getByRole("cell", { name: new RegExp(`^${lag}`) }).first();
    const { x, width } = await cell.boundingBox();
    assert.ok(x + width <= 390, `the lag in ${address} ends at ${x + width} px`);
    await cell.scrollIntoViewIfNeeded();
    await screenshot(page, `lag-${address.replaceAll(/\W/g, "")}`);
  }
  await page.setViewportSize(wide);
}

async function createQueues() {
  async function submit(name, deadLetterQueue) {
    await field("Name").fill(name);
    await field("Send dead letters to").selectOption("A queue");
    await field("Dead-letter queue").fill(deadLetterQueue);
    await button("Create", dialog()).click();
  }
  await visit("queues");
  await button("Create queue").click();
  await submit("orders", "orders");
  await shows("A queue cannot be its own dead-letter queue.", dialog());
  await submit("orders", "orders.dead");
  await shows("Created queue orders.");

  await button("Create queue").click();
  await submit("orders", "stray.dead");
  await shows("The queue orders already exists.", dialog());
  await field("Name").fill("lonely");
  await field("Send dead letters to").selectOption("An exchange");
  await field("Dead-letter exchange").fill("missing");
  await field("Message lifetime").fill("1h 30m");
  await button("Create", dialog()).click();
  await shows("the dead-letter exchange 'missing' does not exist");

  const queues = await api("GET", "queues");
  assert.deepStrictEqual(queues.map((q) => q.name).sort(), ["lonely", "orders", "orders.dead"], "the queues");
  assert.strictEqual(queues.find((q) => q.name === "lonely").arguments["x-message-ttl"], 5400000, "the lifetime");
}

async function publishToALog() {
  await channel.assertExchange("shop", "direct");
  await api("PUT", "exchanges/%2F/shop/log", {});
  await visit("exchanges");
  await button("Create exchange").click();
  await field("Name").fill("shop");
  await button("Create", dialog()).click();
  await shows("already exists", dialog());

  await visit("exchanges/%2F/shop");
  await button("Publish").click();
  await button("Publish", dialog()).click();
  await shows("Only the exchange log has stored it.");
}

async function rowsFollowChanges() {
  await visit("queues/%2F/orders?tab=messages");
  await shows("No messages");
  await button("Publish").click();
  await field("Payload").fill('{"id":4711,"status":"failed"}');
  await button("Publish", dialog()).click();
  await eventually("states after Publish", states, ["Ready"]);

  await button("Live tail").click();
  await publish("orders", 1, () => '{"id":14711}');
  await eventually("states in the live tail", states, ["Ready", "Ready"]);
  channel.reject(await channel.get("orders"), false);
  await eventually("states after a rejection", states, ["Ready", "Settled or dead-lettered"]);
  await shows(/^0\/s acknowledged, [\d.]*[1-9][\d.]*\/s rejected/);
  await screenshot(page, "live-tail");
}

async function find() {
  await visit("find");
  await page.getByLabel("JSON field").fill(' status=="failed" ');
  await button("Search").click();
  await shows("2 copies found");
  await page.getByText("Dead-lettered", { exact: true }).waitFor();

  await page.getByRole("link", { name: "orders.dead" }).first().click();
  await page.getByRole("heading", { name: "orders.dead", level: 1 }).waitFor();
  await page.goBack();
  await shows("2 copies found");
  assert.strictEqual(await page.getByLabel("JSON field").inputValue(), 'status=="failed"', "the form after Back");
}

async function sendBack() {
  await visit("queues/%2F/orders.dead?tab=messages");
  await eventually("states of the dead letters", states, ["Ready"]);
  await button("Send dead letters back").click();
  await button("Continue", dialog()).click();
  await button("Send back 1 message", dialog()).click();
  await shows("Sent back 1 message.");
  await eventually("states after the redrive", states, ["Settled"]);
}

async function download() {
  await channel.assertQueue("readings");
  await publish("readings", 1400, (i) => JSON.stringify({ temp: i }));
  await visit("queues/%2F/readings?tab=search");
  await page.getByLabel("JSON field").fill("temp>=200");
  await button("Search").click();
  await shows("200 found");
  await page.reload();
  await shows("200 found");

  const [file] = await Promise.all([page.waitForEvent("download"), button("Download").click()]);
  assert.strictEqual(JSON.parse(fs.readFileSync(await file.path(), "utf8")).length, 1200, "messages in the download");
  await shows("Downloaded all 1,200 messages that match.");
}

async function cancelMove() {
  // The move waits at the full target, so it cannot end before the click.
  await channel.assertQueue("narrow", { maxLength: 100, overflow: "reject-publish" });
  await page.route("**/api/shovels/vhost/**", async (route) => {
    if (route.request().method() !== "GET") return route.continue();
    const response = await route.fetch();
    return route.fulfill({ response, json: { ...(await response.json()), state: "running" } });
  });
  await button("Move").click();
  await field("To queue").fill("narrow");
  await button("Move", dialog()).click();
  await eventually("moved messages", async () => (await ready("narrow")) + (await ready("readings")) === 1400 && ready("narrow"), 100);
  await button("Cancel", dialog()).click();
  await shows("Canceled. Moved 100 messages before that");

  assert.deepStrictEqual(await api("GET", "shovels").then((list) => list.filter((s) => s.type === "move")), [], "moves");
  await channel.purgeQueue("narrow");
  await eventually("messages that stay", () => ready("readings"), 1300);
}

async function findWithoutTheDeadLetterQueue() {
  await api("PUT", "users/ann", { password: "secret-password", tags: "management" });
  await api("PUT", "permissions/%2F/ann", { configure: "^$", write: "^$", read: "^orders$" });
  await button("Log out").click();
  await logIn(page, "ann", "secret-password");
  await visit("find?searched=true&field=id%3D4711");
  await shows("Copies may be missing, because you may not read");
  await shows("Settled or dead-lettered");
  await screenshot(page, "find-restricted");
}

run(async (opened) => {
  page = opened;
  channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
  const steps = [kafkaLag, createQueues, publishToALog, rowsFollowChanges, find, sendBack, download, cancelMove];
  for (const step of [...steps, findWithoutTheDeadLetterQueue]) await step();
});

// Goes from the topic tree to a record in a Kafka topic, opens a topic, and checks the problems, the phone
// layout and the contrast. Arguments: the broker's HTTP, AMQP, MQTT and Kafka addresses.
const assert = require("assert");
const axe = require("axe-core");
const { Kafka, logLevel } = require("kafkajs");
const mqtt = require("mqtt");
const { api, entries, eventually, logIn, openPage, origin, run, screenshot } = require("./console_session.js");

const [, , , , mqttAddr, kafkaAddr] = process.argv;
const row = (page, text) => page.getByRole("row").filter({ hasText: text });

async function firstRecord(topic) {
  const consumer = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING }).consumer({ groupId: "readers" });
  await consumer.subscribe({ topic, fromBeginning: true });
  return new Promise((resolve) => consumer.run({ eachMessage: async ({ message }) => resolve(message) }));
}

async function treeToKafka(page, device) {
  await device.publishAsync("plant/1/state", "running", { qos: 1, retain: true });
  await openPage(page, "Topic tree");
  await row(page, "running").getByText("retained").waitFor();
  await device.publishAsync("plant/1/temperature", "21.5", { qos: 1 });
  await device.publishAsync("secret/key", "hunter2", { qos: 1 });
  await row(page, "temperature").getByText("21.5").waitFor();
  await row(page, "hunter2").waitFor();
  await screenshot(page, "tree");

  await page.getByRole("button", { name: "Bind plant", exact: true }).click();
  assert.strictEqual(await page.getByRole("dialog").getByLabel("Topic filter").inputValue(), "plant/#");
  await page.getByRole("dialog").getByRole("button", { name: "Bind" }).click();
  await page.getByRole("heading", { name: "plant", exact: true }).waitFor();
  await device.publishAsync("plant/2/temperature", "19.0", { qos: 1 });
  await page.getByRole("link", { name: "Bindings" }).click();
  await row(page, "plant/#").waitFor();
  await page.getByRole("link", { name: "Messages" }).click();
  await row(page, "19.0").waitFor();
  const record = await firstRecord("plant");
  assert.deepStrictEqual([String(record.key), String(record.value)], ["plant/2/temperature", "19.0"]);
}

async function leafOfTheTree(page, device) {
  const long = JSON.stringify({ celsius: -3.5, note: "x".repeat(1000) + "end of the note" });
  await device.publishAsync("plant/1/climate", long, { qos: 1, retain: true });
  await openPage(page, "Topic tree");
  await page.getByRole("button", { name: "Open plant/1/climate" }).click();
  const leaf = page.getByRole("region", { name: "Topic plant/1/climate" });
  await leaf.locator("pre", { hasText: "end of the note" }).waitFor();

  // The watch of the topic may begin a moment after the retained value is shown.
  await eventually("a recent value", async () => {
    await device.publishAsync("plant/1/climate", long, { qos: 1 });
    return (await row(leaf, "celsius").count()) > 0;
  }, true);
  await device.publishAsync("plant/1/climate", '{"air":{"celsius":-7.25}}', { qos: 1 });
  await leaf.getByRole("listitem").filter({ hasText: "air.celsius" }).getByText("-7.25").waitFor();

  const received = new Promise((resolve) => device.on("message", (_, payload) => String(payload) === "from the console" && resolve()));
  await device.subscribeAsync("plant/1/climate", { qos: 1 });
  await leaf.getByRole("button", { name: "Publish" }).click();
  await page.getByRole("dialog").getByLabel("Payload").fill("from the console");
  await page.getByRole("dialog").getByRole("button", { name: "Publish" }).click();
  await received;

  await leaf.getByRole("button", { name: "Clear retained" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Clear" }).click();
  await leaf.getByRole("button", { name: "Clear retained" }).waitFor({ state: "detached" });
}

async function fullQueueAndMixedWildcards(page) {
  await api("PUT", "queues/%2F/jobs", { durable: true, arguments: { "x-max-length": 1, "x-overflow": "reject-publish" } });
  await api("POST", "exchanges/%2F/amq.default/publish", { routing_key: "jobs", payload: "", payload_encoding: "string", properties: {} });
  await openPage(page, "Queues");
  await row(page, "jobs").getByText("full", { exact: true }).waitFor();
  await openPage(page, "Overview");
  await page.locator(".problem", { hasText: "A queue is full" }).getByRole("link", { name: "jobs" }).click();
  await page.getByRole("heading", { name: "jobs", exact: true }).waitFor();
  await page.getByText("A queue is full").waitFor();

  await page.getByRole("link", { name: "Bindings" }).click();
  await page.getByRole("button", { name: "Add binding" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("From exchange").fill("amq.topic");
  await dialog.getByLabel("Routing key").fill("home/*/temperature");
  await dialog.getByText("Did you mean 'home/+/temperature'?").waitFor();
  await dialog.getByRole("button", { name: "Cancel" }).click();
}

async function problemsAndRoles(page) {
  await api("PUT", "roles/plant", { permissions: [{ vhost: "/", mqtt: [{ effect: "allow", access: "read", filter: "plant/#" }] }] });
  await api("PUT", "users/viewer", { password: "viewer", tags: "management", roles: ["plant"] });
  await page.goto(`${origin}/#/users/viewer`);
  await row(page, "plant/#").first().waitFor();

  await openPage(page, "Overview");
  await page.getByText("No problems").waitFor();
  await page.getByText(/(\d) of \1 nodes? up/).waitFor();
  await api("POST", "exchanges/%2F/amq.direct/publish", { routing_key: "misspelt", payload: "", payload_encoding: "string", properties: {} });
  await api("PUT", "exchanges/%2F/amq.fanout/log", { user: "viewer" });
  await page.getByText("The log of exchange 'amq.fanout' omits all messages").waitFor();
  await page.getByText("Unroutable rate").waitFor();
  await screenshot(page, "problems");
}

async function contrast(page) {
  await page.evaluate(axe.source);
  const pages = ["Overview", "Flow map", "Queues", "Topics", "Find a message", ...Object.values(entries).flat()];
  const failures = new Set();
  async function check(name) {
    await page.locator("main h1").waitFor();
    await page.getByText("Loading…").first().waitFor({ state: "hidden" });
    for (const theme of ["light", "dark"]) {
      const { violations } = await page.evaluate((theme) => {
        document.documentElement.dataset.bsTheme = theme;
        document.getAnimations().forEach((animation) => animation.effect.getTiming().iterations === Infinity || animation.finish());
        return window.axe.run({ runOnly: ["color-contrast"] });
      }, theme);
      violations.flatMap((v) => v.nodes).forEach((node) => failures.add(`${name}, ${theme}: ${node.target}: ${node.any[0]?.message}`));
    }
  }
  for (const name of pages) {
    await openPage(page, name);
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    await check(name);
  }
  await page.evaluate(() => (location.hash = "#/queues/%2F/a-queue-with-a-rather-long-name"));
  await page.getByText("Consumers of this log").waitFor();
  await check("a queue");
  assert.deepStrictEqual([...failures], []);
}

async function depthsOnAPhone(page) {
  await page.setViewportSize({ width: 375, height: 700 });
  await openPage(page, "Queues");
  const { x, width } = await page.getByRole("columnheader", { name: "Unacked" }).boundingBox();
  await screenshot(page, "phone");
  assert.ok(x + width <= 375, `the depths end at ${x + width} pixels, want them on a screen of 375`);
  await page.setViewportSize({ width: 1280, height: 900 });
}

async function treeOfALimitedUser(page, device) {
  await page.getByRole("button", { name: "Log out" }).click();
  await logIn(page, "viewer", "viewer");
  await openPage(page, "Topic tree");
  await row(page, "running").waitFor();
  await device.publishAsync("secret/key", "hunter2", { qos: 1 });
  await device.publishAsync("plant/1/temperature", "22.5", { qos: 1 });
  await row(page, "22.5").waitFor();
  await eventually("rows that the user may not read", () => row(page, "secret").count(), 0);
}

run(async (page) => {
  const device = await mqtt.connectAsync(`mqtt://${mqttAddr}`);
  await api("PUT", "queues/%2F/a-queue-with-a-rather-long-name", { durable: true });
  await treeToKafka(page, device);
  await leafOfTheTree(page, device);
  await problemsAndRoles(page);
  await fullQueueAndMixedWildcards(page);
  await contrast(page);
  await depthsOnAPhone(page);
  await treeOfALimitedUser(page, device);
});

// Checks that the web console offers only the actions that apply, and that its menu fits a window of 1280 x 900.
// Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const assert = require("assert");
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const { api, eventually, logIn, origin, run, screenshot } = require("./console_session.js");

const [amqpAddr, , kafkaAddr] = process.argv.slice(3);

/** Opens a page, waits for an element of its content, and then for exactly the given enabled buttons and tabs. */
async function expectActions(page, route, want) {
  await page.goto(`${origin}/#/${route}`);
  await page.locator("main :is(.stats, tbody)").first().waitFor();
  const offered = page.locator("main :is(.page-header, td) button:enabled, main .nav-link:is([href*=messages], [href*=search])");
  await eventually(`actions of ${route}`, () => offered.evaluateAll((list) => list.map((e) => e.title || e.textContent.trim())), want);
  await screenshot(page, "actions-" + route.replace(/\W+/g, "-"));
}

async function menuFits(page) {
  const { spare, entry, width } = await page.getByRole("navigation", { name: "Main" }).evaluate((nav) => {
    const last = nav.lastElementChild.getBoundingClientRect();
    return { spare: nav.getBoundingClientRect().bottom - last.bottom, entry: last.height, width: nav.scrollWidth - nav.clientWidth };
  });
  assert.ok(spare >= entry, `space below the menu: got ${spare} pixels, want room for another entry of ${entry}`);
  assert.ok(entry >= 24, `height of an entry: got ${entry} pixels, want at least 24 (WCAG 2.2, 2.5.8)`);
  assert.strictEqual(width, 0, "the menu scrolls sideways");
}

async function queueActions(page) {
  const channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
  await channel.assertQueue("empty");
  await channel.assertQueue("failed");
  await channel.assertQueue("parked");
  await channel.assertQueue("orders", { deadLetterExchange: "", deadLetterRoutingKey: "failed" });
  await channel.assertQueue("private", { exclusive: true });
  await channel.assertQueue("stream", { arguments: { "x-queue-type": "stream" } });
  await channel.assertExchange("inner", "fanout", { internal: true });
  for (const queue of ["orders", "orders", "private", "stream"]) channel.sendToQueue(queue, Buffer.from("x"));
  await channel.waitForConfirms();
  channel.reject(await channel.get("orders"), false);

  const tabs = ["Messages", "Search"];
  const backlog = (name) => ["Move", "Purge", "Delete", ...tabs, `Rewind ${name}`];
  await expectActions(page, "queues/%2F/failed", ["Publish", "Pause", "Send dead letters back", ...backlog("failed")]);
  await api("POST", "queues/%2F/failed/move", { queue: "parked" });
  await expectActions(page, "queues/%2F/parked", ["Publish", "Pause", "Send dead letters back", ...backlog("parked")]);
  await Promise.all([page.waitForResponse("**/orders/redrive"), page.goto(`${origin}/#/queues/%2F/orders`)]);
  await expectActions(page, "queues/%2F/orders", ["Publish", "Pause", "Move", "Purge", "Free space", "Delete", ...tabs, "Rewind orders"]);
  await expectActions(page, "queues/%2F/empty", ["Publish", "Pause", "Delete", ...tabs]);
  await page.getByText("No history to rewind to").waitFor();
  await expectActions(page, "queues/%2F/private", ["Publish"]);
  await expectActions(page, "queues/%2F/stream", ["Publish", "Delete", ...tabs]);
  await expectActions(page, "queues?search=r", ["Create queue", "Purge orders", "Delete orders", "Purge parked", "Delete parked", "Delete stream"]);
  await expectActions(page, "exchanges/%2F/inner", ["Test a routing key", "Delete"]);
  await expectActions(page, "cluster", []);
}

async function kafkaGroupActions(page) {
  const kafka = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING });
  await kafka.admin().setOffsets({ groupId: "analytics", topic: "stream", partitions: [{ partition: 0, offset: "1" }] });
  await expectActions(page, "groups/%2F/analytics", ["Rewind", "Delete"]);
  const consumer = kafka.consumer({ groupId: "analytics", maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic: "stream" });
  await consumer.run({ eachMessage() {} });
  await expectActions(page, "groups/%2F/analytics", []);
}

async function restrictedUser(page) {
  await api("PUT", "users/anna", { password: "secret", tags: "management" });
  await api("PUT", "permissions/%2F/anna", { configure: "^orders$", write: "", read: "" });
  await page.getByRole("button", { name: "Log out" }).click();
  await logIn(page, "anna", "secret");
  await expectActions(page, "queues/%2F/orders", ["Pause", "Free space", "Delete"]);
}

run(async (page) => {
  await menuFits(page);
  await queueActions(page);
  await kafkaGroupActions(page);
  await restrictedUser(page);
});

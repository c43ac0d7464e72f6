// Sends dead letters back, moves messages and manages a shovel in the web console.
// Args: the HTTP and AMQP addresses of an empty broker. Screenshots go to $SCREENSHOTS, if it is set.
const assert = require("assert");
const { execFileSync } = require("child_process");
const { once } = require("events");
const http = require("http");
const amqp = require("amqplib");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr, amqpAddr] = process.argv.slice(2);

let page;
const problems = [];

const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const open = (name) => openPage(page, name);
const screenshot = (name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
const ready = (count) => page.locator('.stats dt:text-is("Ready") + dd', { hasText: new RegExp(`^${count}$`) }).waitFor();

/** Fills in the open dialog, submits it and waits for its notification. */
async function submit(action, fields, notification) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const input = dialog.getByLabel(label, { exact: true });
    await (value.option ? input.selectOption(value.option) : input.fill(value));
  }
  await screenshot("dialog-" + action);
  await button(action, dialog).click();
  await page.getByText(notification, { exact: true }).waitFor();
}

async function take(channel, queue) {
  for (;;) {
    const message = await channel.get(queue);
    if (message) return message;
  }
}

async function sendDeadLettersBack(channel) {
  await channel.assertQueue("dead");
  await channel.assertQueue("parked");
  await channel.assertQueue("orders", { deadLetterExchange: "", deadLetterRoutingKey: "dead" });
  for (const id of [1, 2, 3]) {
    channel.sendToQueue("orders", Buffer.from(JSON.stringify({ id })));
    channel.reject(await take(channel, "orders"), false);
  }
  await open("Queues");
  await page.getByRole("link", { name: "dead", exact: true }).click();
  await ready(3);
  await button("Move").click();
  await submit("Move", { "To queue": "parked", Messages: { option: "fields" }, Name: "id", Value: "2" }, "Moved 1 message.");
  await screenshot("queue");
  await button("Send dead letters back").click();
  await button("Continue").click();
  await submit("Send back 2 messages", {}, "Sent back 2 messages.");
  await ready(0);
  for (const id of [1, 3]) assert.deepStrictEqual(JSON.parse((await take(channel, "orders")).content), { id });
}

async function manageShovel(channel) {
  await open("Shovels");
  await button("Create shovel").click();
  await submit("Create", {
    Name: "archive", "Source name": "parked", "Target name": "archive", "Target broker": `amqp://guest:guest@${amqpAddr}`,
  }, "Created archive.");
  const row = page.getByRole("row", { name: /^archive/ });
  await row.getByText("running").waitFor();
  assert.strictEqual((await take(channel, "archive")).content.toString(), '{"id":2}');
  await screenshot("shovels");
  await button("Stop archive").click();
  await submit("Stop", {}, "Stopped archive.");
  await row.getByText("stopped").waitFor();
  await button("Delete archive").click();
  await submit("Delete", {}, "Deleted archive.");
}

async function createWebhook(channel) {
  let server;
  const request = new Promise((resolve) => {
    server = http.createServer((req, res) => resolve(res.end() && req)).listen(0, "127.0.0.1");
  });
  await once(server, "listening");
  await button("Create shovel").click();
  await submit("Create", {
    Name: "alarms", Source: { option: "exchange" }, "Source name": "amq.fanout", Messages: { option: "text" }, Value: "fire", Target: { option: "http" },
    URL: `http://127.0.0.1:${server.address().port}/hidden`, Headers: '{"X-Token": "42"}', "Requests at once": "4",
  }, "Created alarms.");
  for (const text of ["calm", "fire"]) channel.publish("amq.fanout", text, Buffer.from(text));
  const { url, headers } = await request;
  assert.deepStrictEqual([url, headers["x-token"], headers["trivium-topic"]], ["/hidden", "42", "fire"]);
  const row = page.getByRole("row", { name: /^alarms/ });
  await row.getByText("1 message filtered out").waitFor();
  assert.doesNotMatch(await row.innerText(), /hidden/);
  await screenshot("webhook");
}

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
  });
  try {
    page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(60000);
    page.on("pageerror", (error) => problems.push(error.stack));
    await page.goto(`http://${httpAddr}`);
    await page.getByLabel("User name").fill("guest");
    await page.getByLabel("Password").fill("guest");
    await page.keyboard.press("Enter");
    const channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createChannel();
    await sendDeadLettersBack(channel);
    await manageShovel(channel);
    await createWebhook(channel);
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", await page?.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

// Uses the console's route test, client events, packet trace, exchange log, queue history and topic settings in Chromium.
// Args: the HTTP, AMQP and MQTT addresses of an empty broker. If SCREENSHOTS names a directory, each page is saved there.
const assert = require("assert");
const { execFileSync } = require("child_process");
const amqp = require("amqplib");
const mqtt = require("mqtt");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr, amqpAddr, mqttAddr] = process.argv.slice(2);
const origin = `http://${httpAddr}`;

let page;
const problems = [];

const button = (name) => page.getByRole("button", { name, exact: true });
const link = (name) => page.locator("main").getByRole("link", { name, exact: true }).first();
const field = (label) => page.getByLabel(label, { exact: true });
const open = (name) => openPage(page, name);
const row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), page.locator("tbody tr")).first().waitFor();
const screenshot = (name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true });

async function put(path, body) {
  const headers = { Authorization: "Basic " + btoa("guest:guest"), "Content-Type": "application/json" };
  const response = await fetch(`${origin}/api/${path}`, { method: "PUT", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `PUT ${path}: ${await response.text()}`);
}

async function whyTheDeviceGetsNothing() {
  await put("users/fleet", { password: "secret", tags: "" });
  await put("permissions/%2F/fleet", { configure: "", write: ".*", read: ".*" });
  await put("topic-permissions/%2F/fleet", { exchange: "amq.topic", write: ".*", read: "^dev\\.{client_id}\\." });
  const connect = (clientId) => mqtt.connectAsync(`mqtt://${mqttAddr}`, { clientId, username: "fleet", password: "secret", clean: false });
  const [working, broken] = [await connect("pump-1"), await connect("pump-2")];
  await working.subscribeAsync("dev/pump-1/cmd", { qos: 1 });
  await broken.subscribeAsync("dev/+/cmd", { qos: 1 }).catch(() => {});
  await broken.endAsync();

  await open("Route test");
  await field("Topic").fill("dev/pump-1/cmd");
  await button("Test").click();
  await row("pump-1", "dev/pump-1/cmd", "connected");
  await screenshot("route-test-mqtt");
  await field("Topic").fill("dev/pump-2/cmd");
  await field("Client ID").fill("pump-2");
  await button("Test").click();
  await page.getByText("No subscription of pump-2 matches").waitFor();
  await link("client events").click();
  await row("Subscribe refused", "pump-2", "dev/+/cmd", "refused for user 'fleet'");
  await row("Disconnected", "closed by the client");
  await screenshot("client-events");

  await open("MQTT sessions");
  await link("pump-2").click();
  await row("Subscribe refused");
  await screenshot("session");
}

async function whatTheDeviceSends() {
  await link("Trace its packets").click();
  await button("Start").click();
  await page.getByText("Waiting for packets").waitFor();
  const device = await mqtt.connectAsync(`mqtt://${mqttAddr}`, { clientId: "pump-2", username: "fleet", password: "secret", protocolVersion: 5 });
  await device.subscribeAsync("dev/+/cmd", { qos: 1 }).catch(() => {});
  await device.publishAsync("dev/pump-2/state", "running", { qos: 1, properties: { userProperties: { site: "north" } } });
  await row("From client", "CONNECT", "with_password");
  await row("To client", "SUBACK", "code=0x87");
  await row("PUBLISH", 'site="north" payload="running"');
  await screenshot("trace");
  await button("Stop").click();
  await button("Start").waitFor();
  await device.endAsync();
}

async function whichRuleDecides() {
  await put("users/meter", { password: "secret", tags: "" });
  await open("Users");
  await link("meter").click();
  await button("Set rules").click();
  await page.getByRole("dialog").getByLabel("MQTT rules", { exact: true }).fill("allow readwrite dev/{username}/#\ndeny write dev/+/cmd");
  await button("Save").click();
  await row("deny write dev/+/cmd");
  await field("Name or filter").fill("dev/meter/cmd");
  await button("Test").click();
  await row("Read", "allowed", "the rule allow readwrite");
  await row("Write", "denied", "the rule deny write");
  await screenshot("mqtt-rules");

  await open("Rules");
  await button("Set rules").click();
  await page.getByRole("dialog").getByLabel("User", { exact: true }).fill("*");
  await page.getByRole("dialog").getByLabel("Other rules", { exact: true }).fill("deny read topic-prefix payroll.");
  await button("Save").click();
  await row("All users", "deny read topic-prefix payroll.");
  await screenshot("rules");
  await open("Users");
  await link("meter").click();
  await page.getByLabel("Resource").selectOption("topic");
  await field("Name or filter").fill("payroll.eu");
  await button("Test").click();
  await row("Read", "denied", "of all users");
  await open("Rules");
  await page.locator("tbody tr", { hasText: "All users" }).getByRole("button", { name: "Remove the rules in /" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();

  await put("roles/meter-role", { permissions: [{ vhost: "/", mqtt: [{ effect: "allow", access: "read", filter: "m/{username}" }] }] });
  await open("Roles");
  await link("meter-role").click();
  await button("Edit").click();
  await button("Save").click();
  await page.getByRole("dialog").waitFor({ state: "hidden" }); // an open dialog keeps the page from taking input
  await field("Identity").fill("m1");
  await field("Name or filter").fill("m/m1");
  await button("Test").click();
  await row("Read", "allowed", "of the role meter-role");
}

async function whereTheRoutingKeyGoes(channel) {
  await channel.assertExchange("events", "topic");
  for (const [queue, key] of [["billing", "order.*"], ["shipping", "order.paid"]]) {
    await channel.assertQueue(queue);
    await channel.bindQueue(queue, "events", key);
  }
  await page.goto(`${origin}/#/exchanges/%2F/events`);
  await page.getByRole("switch").click();
  await button("Turn on").click();
  await link("events.log").waitFor();
  assert.ok(await page.getByRole("switch").isChecked());
  await screenshot("exchange");

  await button("Test a routing key").click();
  await field("Routing key").fill("order.created");
  await button("Test").click();
  await row("events", "order.*", "billing");
  await row("events.log", "Exchange log");
  assert.strictEqual(await page.locator("main").getByText("shipping").count(), 0);
  await screenshot("route-test-amqp");

  await link("events.log").click();
  await link("Settings").click();
  await button("Edit settings").click();
  await field("retention.ms").fill("1h");
  await screenshot("topic-settings-form");
  await button("Save").click();
  await page.getByText("retention: 1h").waitFor();
  await page.getByText("1h setting").waitFor();
  await screenshot("topic-settings");
}

async function queueDetails(channel) {
  await channel.prefetch(1);
  await channel.consume("billing", () => {});
  for (const body of ["a", "b", "c"]) channel.publish("events", "order.created", Buffer.from(body));
  await page.goto(`${origin}/#/queues/%2F/billing`);
  await row("billing-worker-7");
  await page.locator(".stats .card", { hasText: "Oldest message" }).getByText(/^[1-9].* queued$/).waitFor();
  await page.locator(".legend li", { hasText: /^Ready2$/ }).waitFor();
  await screenshot("queue");
}

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  try {
    page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(60000);
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("console", (m) => m.type() === "error" && !m.text().startsWith("Failed to load resource") && problems.push(m.text()));
    await page.goto(origin);
    await field("User name").fill("guest");
    await field("Password").fill("guest");
    await button("Log in").click();

    const connection = await amqp.connect(`amqp://${amqpAddr}`, { clientProperties: { connection_name: "billing-worker-7" } });
    const channel = await connection.createChannel();
    await whyTheDeviceGetsNothing();
    await whatTheDeviceSends();
    await whichRuleDecides();
    await whereTheRoutingKeyGoes(channel);
    await queueDetails(channel);
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", await page?.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

// Drives the web console in Chromium while real clients use the broker.
// Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const assert = require("assert");
const { execFileSync } = require("child_process");
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const mqtt = require("mqtt");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr, amqpAddr, mqttAddr, kafkaAddr] = process.argv.slice(2);
const origin = `http://${httpAddr}`;
const script = `<img src=x onerror="window.hacked=1"><script>window.hacked=1</script>`;

let page;
const problems = [];

const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const link = (name) => page.getByRole("link", { name, exact: true });
const text = (content) => page.getByText(content, { exact: true }).first();
const exactly = (content) => new RegExp(`^${content}$`);

const open = (name) => openPage(page, name);

/** Waits until a tile at the top of the page shows a value. */
const stat = (label, value) => page.locator(`.stats dt:text-is("${label}") + dd`, { hasText: exactly(value) }).waitFor();

/** Fills in the open dialog, submits it and waits until it closes. */
async function submit(action, fields = {}) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const input = dialog.getByLabel(label, { exact: true });
    await (value.option ? input.selectOption(value.option) : input.fill(value));
  }
  await button(action, dialog).click();
  await dialog.waitFor({ state: "detached" });
}

async function createQueue(name, vhost = "/") {
  await open("Queues");
  await button("Create queue").click();
  await submit("Create", { Name: name, "Tenant": { option: vhost } });
}

/** Logs in with the keyboard alone. */
async function logIn(name, password) {
  await page.getByLabel("User name").fill(name);
  await page.keyboard.press("Tab");
  await page.keyboard.type(password);
  await page.keyboard.press("Enter");
}

async function oneLogThreeProtocols() {
  await createQueue("orders");
  await link("orders").click();
  await stat("Ready", 0);

  const device = await mqtt.connectAsync(`mqtt://${mqttAddr}`, { clientId: script });
  for (const n of [1, 2, 3]) await device.publishAsync("orders", `{"order":${n}}`, { qos: 1 });
  await stat("Ready", 3);

  const connection = await amqp.connect(`amqp://${amqpAddr}`, { clientProperties: { connection_name: script } });
  const channel = await connection.createChannel();
  await channel.prefetch(1);
  await channel.consume("orders", (m) => m?.content.includes("1") && channel.ack(m), { consumerTag: "worker" });

  const admin = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING }).admin();
  await admin.setOffsets({ groupId: "analytics", topic: "orders", partitions: [{ partition: 0, offset: "1" }] });
  await admin.disconnect();

  await stat("Ready", 1);
  await stat("Unacknowledged", 1);
  await page.locator("tr.consumer", { hasText: "AMQP" }).getByText("worker").waitFor();
  const kafkaLag = (lag) => page.locator("tr.group", { hasText: "analytics" }).locator(".lag", { hasText: exactly(lag) }).waitFor();
  await kafkaLag(2);
  await button("Rewind analytics").click();
  await button("Rewind", page.getByRole("dialog")).click();
  await page.getByText("This brings back 1 message").waitFor();
  await submit("Rewind");
  await kafkaLag(3);

  await link("Messages").click();
  await page.locator("tr", { hasText: '{"order":1}' }).filter({ hasText: "MQTT" }).getByText("Settled").click();
  await page.locator("pre", { hasText: '"order": 1' }).waitFor();
  await button("Hex").click();
  await page.locator("pre", { hasText: "7b 22 6f 72" }).waitFor();
  await button("Live tail").click();
  await text('{"order":3}').waitFor();
  await device.publishAsync("orders", "tailed", { qos: 1 });
  await text("tailed").waitFor();
  await stat("Ready", 2); // browsing consumed nothing

  await device.publishAsync(script, script, { qos: 1, retain: true });
  await channel.bindQueue("orders", "amq.topic", script);
}

async function scriptsStayInert() {
  await createQueue(script);
  await link(script).click();
  await page.getByRole("heading", { name: script }).waitFor();
  await button("Publish").click();
  await submit("Publish", { Payload: script, Headers: JSON.stringify({ [script]: script }) });
  await link("Messages").click();
  await page.locator("td.preview").getByText(script).click();
  assert.strictEqual(await page.locator("pre").textContent(), script);

  // Destructive actions ask first, and the default answer is no.
  await button("Purge").click();
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await stat("Ready", 1);
  await button("Purge").click();
  await submit("Purge");
  await stat("Ready", 0);
  await button("Delete").click();
  await page.getByText(/is deleted too, with all [1-9]\d* messages? in its log/).waitFor();
  await submit("Delete");
  await link("orders").waitFor();
  await link(script).waitFor({ state: "detached" });
}

async function everyPageRenders() {
  const expected = {
    Overview: "Deepest queues", Topics: "orders", Exchanges: "amq.topic", "Retained messages": script, Connections: script,
    "MQTT sessions": script, "Kafka groups": "analytics", Users: "administrator", "Tenants": "Description",
    Policies: "No policies", Definitions: "Export", Cluster: "running",
  };
  for (const [name, content] of Object.entries(expected)) {
    await open(name);
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    await page.locator("main").getByText(content, { exact: true }).locator("visible=true").first().waitFor();
    assert.strictEqual(await page.locator("main :is(img, script)").count(), 0, `${name} interpreted a name as HTML`);
  }
  await page.getByText("None. This node has no object store.").waitFor(); // the backups on the Cluster page
  assert.strictEqual(await page.evaluate(() => window.hacked), undefined, "an injected script ran");
}

async function narrowLayoutKeepsNamesReadable() {
  const wide = page.viewportSize();
  await open("Queues");
  await button("Create queue").waitFor();
  const { height } = await link("orders").boundingBox();
  await page.setViewportSize({ width: 390, height: 800 });
  assert.ok((await link("orders").boundingBox()).height < 2 * height, "a short queue name wraps on a phone");
  assert.strictEqual(await page.evaluate(() => document.documentElement.scrollWidth), 390, "page width on a phone");
  await page.setViewportSize(wide);
}

async function routes() {
  await open("Routes");
  await button("Create route").click();
  await submit("Save", { Name: "to-devices", Topic: "orders", Template: "dev/{key}/cmd" });
  await text("Running").waitFor();
  await button("Edit").click();
  await submit("Save", { Template: "site/{key}" });
  await page.locator("code", { hasText: "site/{key}" }).waitFor();
  await link("orders").click();
  await link("$route/to-devices").click();
  await button("Delete to-devices").click();
  await submit("Delete");
  await text("No routes").waitFor();
}

async function abortTransaction() {
  await createQueue("invoices");
  const producer = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING }).producer({ transactionalId: "billing-1", maxInFlightRequests: 1 });
  await producer.connect();
  const committed = await producer.transaction();
  await committed.send({ topic: "invoices", messages: [{ value: "committed" }] });
  await committed.commit();
  const stuck = await producer.transaction();
  await stuck.send({ topic: "invoices", messages: [{ value: "stuck" }] });

  await link("invoices").click();
  await page.getByRole("alert").getByText("It holds up 1 message.").waitFor();
  await stat("Ready", 1);
  await link("billing-1").click();
  await button("Abort billing-1").click();
  await submit("Abort");
  await button("Abort billing-1").waitFor({ state: "detached" });
  await assert.rejects(stuck.commit(), { type: "INVALID_PRODUCER_EPOCH" });
  await producer.disconnect();
}

async function restrictedUser() {
  await open("Tenants");
  await button("Create tenant").click();
  await submit("Create", { Name: "shop" });
  await page.locator("aside option", { hasText: "shop" }).waitFor({ state: "attached" });
  await createQueue("carts", "shop");
  await createQueue("payroll", "shop");
  await open("Users");
  await button("Create user").click();
  await submit("Create", { Name: "anna", Password: "sécret", Tags: "management" });
  await button("Set permissions").click();
  assert.strictEqual(await page.getByRole("dialog").getByLabel("Write").inputValue(), "^$", "the proposed permission");
  assert.strictEqual(await text("No permissions").count(), 0, "notices about missing permissions");
  await submit("Save", { "Tenant": { option: "shop" }, Configure: ".*", Write: ".*", Read: "^carts$" });
  await button("Log out").click();

  await logIn("anna", "sécret");
  await open("Queues");
  await link("carts").waitFor();
  assert.deepStrictEqual(await page.locator("table a").allTextContents(), ["carts", "payroll"], "queues that anna sees");
  assert.strictEqual(await link("Users").count(), 0, "anna is offered the Users page");
  await open("Connections");
  await text("No connections").waitFor();
  await open("Overview");
  await stat("Queues", 2);
  for (const forbidden of ["queues/%2F/orders", "users", "queues/shop/payroll?tab=messages"]) {
    await open("Topics");
    await link("carts").waitFor();
    await page.goto(`${origin}/#/${forbidden}`);
    await text("Access denied").waitFor();
  }
}

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  try {
    page = await browser.newPage();
    page.setDefaultTimeout(60000);
    page.on("pageerror", (error) => problems.push(error.stack));
    // Content security policy violations are logged as errors too.
    page.on("console", (m) => m.type() === "error" && !m.text().startsWith("Failed to load resource") && problems.push(m.text()));
    page.on("request", (r) => r.url().startsWith(origin + "/") || problems.push(`request to ${r.url()}`));

    await page.goto(origin);
    await logIn("guest", "wrong");
    await page.getByRole("alert").getByText("Wrong user name or password").waitFor();
    await page.getByLabel("Password").clear();
    await logIn("guest", "guest");
    await stat("Queues", 0);
    await page.reload(); // the session survives

    await oneLogThreeProtocols();
    await scriptsStayInert();
    await everyPageRenders();
    await narrowLayoutKeepsNamesReadable();
    await routes();
    await abortTransaction();
    await restrictedUser();
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", await page?.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

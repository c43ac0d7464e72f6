// Finds an order in the web console, reads its dead letter, and checks what a restricted user is offered.
// Args: the HTTP and AMQP addresses of an empty broker. Screenshots are saved in the directory $SCREENSHOTS, if it is set.
const assert = require("assert");
const { execFileSync } = require("child_process");
const fs = require("fs");
const amqp = require("amqplib");
const { chromium } = require("playwright-core");

const [httpAddr, amqpAddr] = process.argv.slice(2);
const origin = `http://${httpAddr}`;
const longName = "billing.invoices.reconciliation.failed";
const traceID = "9007199254740993"; // a JavaScript number would round it

let page;
const problems = [];

const button = (name) => page.getByRole("button", { name, exact: true });
const link = (name) => page.getByRole("link", { name, exact: true });
const text = (content) => page.getByText(content, { exact: true }).first();
const screenshot = (name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true });

async function api(method, path, body) {
  const response = await fetch(`${origin}/api/${path}`, { method, body, headers: { Authorization: "Basic " + btoa("guest:guest") } });
  assert.ok(response.ok, `${method} ${path}: ${await response.text()}`);
}

async function logIn(name, password) {
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password").fill(password);
  await button("Log in").click();
  await button("Log out").waitFor();
}

/** Publishes 1,000 orders, of which the first is rejected. */
async function publishOrders() {
  const channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
  await channel.assertQueue(longName, { arguments: { "x-queue-type": "quorum" } });
  await channel.assertQueue("orders", { deadLetterExchange: "", deadLetterRoutingKey: longName });
  const first = JSON.stringify({ order: { id: "A-1000" }, note: "x ".repeat(40000) + "end" });
  await api("POST", "exchanges/%2F/amq.default/publish",
    `{"routing_key":"orders","payload":${JSON.stringify(first)},"payload_encoding":"string","properties":{"headers":{"trace":${traceID}}}}`);
  for (let n = 1001; n < 2000; n++) channel.sendToQueue("orders", Buffer.from(JSON.stringify({ order: { id: `A-${n}` } })));
  await channel.waitForConfirms();
  channel.reject(await channel.get("orders"), false);
  while ((await channel.checkQueue(longName)).messageCount === 0);
}

async function search(fields, status) {
  for (const label of ["Text", "JSON field"]) await page.getByLabel(label, { exact: true }).fill(fields[label] ?? "");
  await button("Search").click();
  await text(status).waitFor();
}

async function findOrder() {
  await page.goto(`${origin}/#/queues/%2F/orders`);
  await link("Search").click();
  await search({ Text: "a-1742" }, "1 found in 1,000 messages");
  await page.locator("tr", { hasText: "A-1742" }).getByText("Ready").click();
  await page.locator("pre", { hasText: '"id": "A-1742"' }).waitFor();
  await screenshot("search");
  await search({ Text: "B-1" }, "No message matches");
  await search({ "JSON field": "order.id" }, "Stopped at 200 of 1,000 messages, 200 found");
  await page.locator("tr", { hasText: "A-1000" }).getByText("Settled").waitFor();

  // Cancel aborts the request, and the search continues where it was.
  await page.route("**/search?*", () => {}, { times: 1 });
  await Promise.all([page.waitForRequest("**/search?*"), button("Continue").click()]);
  await Promise.all([page.waitForEvent("requestfailed"), button("Cancel").click()]);
  await button("Continue").click();
  await text("Stopped at 400 of 1,000 messages, 400 found").waitFor();
}

async function readDeadLetter() {
  await page.goto(`${origin}/#/queues/%2F/${longName}?tab=search`);
  await page.getByRole("heading", { name: longName }).waitFor();
  await search({ "JSON field": "order.id=A-1000" }, "1 found in 1 message");
  await page.getByRole("columnheader", { name: "Arrived" }).waitFor();
  await page.getByLabel("Times refer to").selectOption("Arrival here");
  const isByArrival = (response) => response.url().includes("by_arrival=true") && response.ok();
  await Promise.all([page.waitForResponse(isByArrival), search({ "JSON field": "order.id=A-1000" }, "1 found in 1 message")]);
  await page.locator("td.preview").click();
  await text(traceID).waitFor();
  await page.getByRole("region", { name: "Dead-letter history" }).locator("tr", { hasText: "orders" }).getByText("Rejected").waitFor();
  await screenshot("dead-letter");
  const [download] = await Promise.all([page.waitForEvent("download"), button("Download").click()]);
  const saved = fs.readFileSync(await download.path(), "utf8");
  assert.ok(saved.includes(`"trace": ${traceID}`), "the download lacks the exact header");
  assert.ok(JSON.parse(saved)[0].payload.endsWith('end"}'), "the download has a truncated payload");

  await api("PUT", "queues/%2F/again", '{"durable":true}');
  await api("POST", "bindings/%2F/e/amq.fanout/q/again", "{}");
  await button("Replay these").click();
  await page.getByRole("dialog").getByRole("combobox").selectOption("exchange");
  await page.getByLabel("Target name").fill("amq.fanout");
  await button("Continue").click();
  await page.getByRole("dialog").getByText("queue 'again'").waitFor();
  await button("Replay 1 message").click();
  await text("Replayed 1 message.").waitFor();
  await api("DELETE", "queues/%2F/again");
}

async function namesStayWhole() {
  await api("PUT", "vhosts/production", "{}"); // adds a column
  await page.reload();
  for (const list of ["queues", "topics"]) {
    await page.goto(`${origin}/#/${list}`);
    await button(`Create ${list.slice(0, -1)}`).waitFor();
    const [long, short] = [await link(longName).boundingBox(), await link("orders").boundingBox()];
    assert.strictEqual(long.height, short.height, `a name wraps in the list of ${list}`);
    await screenshot(list);
  }
}

async function forbiddenActionsAreHidden() {
  await api("PUT", "users/anna", '{"password":"secret","tags":"monitoring"}');
  await api("PUT", "permissions/%2F/anna", '{"configure":"","write":"","read":"^orders$"}');
  await button("Log out").click();
  await logIn("anna", "secret");
  const actions = () => page.locator("main :is(.page-header, td) button").evaluateAll((list) => list.map((b) => b.title || b.textContent.trim()));
  await page.goto(`${origin}/#/queues`);
  await button("Purge orders").waitFor();
  assert.deepStrictEqual(await actions(), ["Purge orders"], "actions in the list of queues");
  await link("orders").click();
  await button("Purge").waitFor();
  assert.deepStrictEqual(await actions(), ["Purge"], "actions on the queue");
  await screenshot("restricted");
  await page.goto(`${origin}/#/connections`);
  await page.locator("td", { hasText: "guest" }).waitFor();
  assert.deepStrictEqual(await actions(), [], "actions on another user's connection");
  await screenshot("connections");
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
    await publishOrders();
    await page.goto(origin);
    await logIn("guest", "guest");
    await findOrder();
    await readDeadLetter();
    await namesStayWhole();
    await forbiddenActionsAreHidden();
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", (await page?.locator("body").innerText())?.slice(0, 3000));
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

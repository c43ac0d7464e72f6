// Follows a new user through the console in Chromium: an empty broker, a mistyped binding, and the lists after that.
// Args: the HTTP and MQTT addresses of an empty broker.
const assert = require("assert");
const fs = require("fs");
const mqtt = require("mqtt");
const { api, checkAccessibility, eventually, openPage, origin, run, screenshot } = require("./console_session.js");

const mqttAddress = process.argv[3];
const mistypedKey = "scooter/+/telemetry/battery";

async function emptyBroker(page) {
  await page.getByText(mqttAddress, { exact: true }).waitFor();
  assert.strictEqual(await page.locator(".chart").count(), 0, "charts of an empty broker");
  assert.match(await page.getByRole("link", { name: "the documentation" }).getAttribute("href"), /docs\/README.md$/);

  const readme = fs.readFileSync(`${__dirname}/../../../README.md`, "utf8");
  for (const command of (await page.locator("pre").innerText()).split("\n")) {
    const [plain, address] = command.split(/ (?:--url|-s) /);
    assert.ok(readme.includes(plain), `the README lacks the command ${plain}`);
    assert.match(address, /127\.\d+\.\d+\.\d+:\d+$/, `the address in ${command}`);
  }
  await checkAccessibility(page, "empty");

  await api("PUT", "topics/%2F/events", {});
  await page.getByRole("img", { name: "Published over time" }).waitFor();

  await page.reload();
  await page.getByRole("button", { name: "Dismiss the first steps" }).click();
  await page.reload();
  await page.getByRole("img", { name: "Published over time" }).waitFor();
  assert.strictEqual(await page.getByText("Send your first message").count(), 0, "the first steps after they were dismissed");
}

async function mistypedBinding(page) {
  await api("PUT", "queues/%2F/telemetry", { durable: true });
  await api("POST", "bindings/%2F/e/amq.topic/q/telemetry", { routing_key: mistypedKey });
  const device = await mqtt.connectAsync(`mqtt://${mqttAddress}`);
  for (let i = 0; i < 20; i++) await device.publishAsync("scooters/s1/telemetry/battery", "1", { qos: 1 });

  await page.getByText("20 dropped, 0 returned").waitFor();
  await page.getByText("scooters/s1/telemetry/battery in tenant /").waitFor();
  await checkAccessibility(page, "mistyped");

  await page.getByRole("link", { name: "See why" }).click();
  await page.locator("section", { hasText: "Nearest bindings" }).getByText(mistypedKey).waitFor();
  await screenshot(page, "nearest");

  await openPage(page, "Flow map");
  const key = page.locator(".flow-filter").getByRole("link", { name: mistypedKey, exact: true });
  await eventually("the whole key on the flow map", () => key.evaluate((link) => link.scrollWidth <= link.clientWidth), true);
  return device;
}

async function unknownRate(page) {
  const first = page.waitForResponse(/api\/connections\?/);
  await openPage(page, "Connections");
  const body = await (await first).json();

  // The answer of a connection that the broker has only begun to watch, which a slow machine might miss.
  body.items[0].recv_oct_details = { rate: 0, unknown: true };
  body.items[0].send_oct_details = { rate: 0 };
  await page.route(/api\/connections\?/, (route) => route.fulfill({ json: body }));
  await page.reload();
  await eventually("the rates", async () => (await page.locator("tbody td").allInnerTexts()).slice(-4, -2), ["–", "0 B/s"]);
}

async function orderOfNames(page, device) {
  for (const n of [10, 2, 1]) {
    await api("PUT", `queues/%2F/q${n}`, { durable: true });
    await device.publishAsync(`lamp${n}`, "on", { qos: 1, retain: true });
  }

  for (const [name, prefix] of [["Queues", "q"], ["Topics", "q"], ["Retained messages", "lamp"], ["Topic tree", "lamp"]]) {
    await openPage(page, name);
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    const names = async () => (await page.locator("main").innerText()).match(new RegExp(`\\b${prefix}\\d+`, "g"));
    await eventually(`the order in ${name}`, names, [1, 2, 10].map((n) => prefix + n));
  }
}

async function dangerousButtons(page, device) {
  await device.publishAsync("q1", "x", { qos: 1 });
  await page.goto(`${origin}/#/queues/%2F/q1`);
  const isRed = (name) =>
    page.getByRole("button", { name, exact: true }).evaluate((button) => getComputedStyle(button).color === "rgb(217, 45, 32)");
  await page.mouse.move(0, 0);
  await eventually("red buttons", () => Promise.all(["Purge", "Delete", "Pause"].map(isRed)), [true, true, false]);
  await checkAccessibility(page, "queue");
}

run(async (page) => {
  await page.setViewportSize({ width: 1440, height: 900 });
  await emptyBroker(page);
  const device = await mistypedBinding(page);
  await unknownRate(page);
  await orderOfNames(page, device);
  await dangerousButtons(page, device);
});

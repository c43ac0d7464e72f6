// Reads the flow map of `trivium demo --watch`. Argument: its HTTP address.
const assert = require("assert");
const { checkAccessibility, eventually, openPage, run } = require("./console_session.js");

const boxes = (page) => page.locator(".flow-box");
const box = (page, name, caption) => boxes(page).filter({ has: page.getByRole("link", { name: `Flow of ${name}, ${caption}`, exact: true }) });
const names = async (page) => (await boxes(page).locator(".name").allTextContents()).sort();
const places = (page) => boxes(page).evaluateAll((all) => all.map((b) => [b.firstChild.textContent, b.offsetLeft, b.offsetTop]));

async function wholeMap(page) {
  await openPage(page, "Flow map");
  await eventually("the boxes", () => names(page), [
    "AMQP clients", "AMQP consumers", "AMQP consumers", "Kafka consumers", "MQTT clients", "MQTT consumers",
    "amq.topic", "analytics", "jobs", "jobs.dead", "orders", "orders.log", "readings", "sensor/+/temperature",
  ]);

  const way = [
    ["MQTT clients", "publish"], ["amq.topic", "topic exchange"], ["sensor/+/temperature", "MQTT filter"], ["readings", "queue"], ["AMQP consumers", "of readings"],
  ];
  const lefts = await Promise.all(way.map(async (step) => (await box(page, ...step).boundingBox()).x));
  assert.deepStrictEqual(lefts, lefts.toSorted((a, b) => a - b), "the way of a reading, from left to right");

  await box(page, "orders.log", "Kafka topic").getByText(/[1-9][\d.]*\/s/).waitFor();
  await box(page, "jobs.dead", "queue").getByText(/[1-9]\d* queued/).waitFor();
  await page.locator(".flow text", { hasText: "dead letters" }).waitFor();
  await page.locator(".flow text", { hasText: "exchange log" }).waitFor();
  await checkAccessibility(page, "flow");
}

async function layoutStaysWhileFiguresChange(page) {
  const stored = box(page, "orders.log", "Kafka topic").locator(".flow-figures");
  const [before, figures] = [await places(page), await stored.textContent()];

  await eventually("new figures", async () => (await stored.textContent()) !== figures, true);

  assert.deepStrictEqual(await places(page), before, "the places of the boxes");
}

async function selectionAndLinks(page) {
  await box(page, "jobs", "queue").locator(".name").click();
  await page.getByRole("heading", { name: "jobs", level: 1 }).waitFor();
  await page.getByRole("link", { name: "Show flow" }).click();
  await eventually("the flow of jobs", () => names(page), ["AMQP clients", "AMQP consumers", "Kafka consumers", "MQTT consumers", "jobs", "jobs.dead", "orders"]);

  await page.getByRole("button", { name: "Show everything" }).click();
  await box(page, "analytics", "Kafka group").locator("small").click();
  await eventually("the flow of analytics", () => names(page), ["AMQP clients", "analytics", "orders", "orders.log"]);
}

async function historyOfASensor(page) {
  await openPage(page, "Topic tree");
  await page.getByRole("button", { name: "Open sensor/3/temperature" }).click();
  await page.getByText(/\d+ stored messages, then live/).waitFor();
  await page.getByRole("listitem").filter({ hasText: "celsius" }).waitFor();
  await checkAccessibility(page, "history");
}

run(async (page) => {
  await wholeMap(page);
  await layoutStaysWhileFiguresChange(page);
  await selectionAndLinks(page);
  await historyOfASensor(page);
});

// Prints how long the console takes for a device's history, and for the flow map of 2,000 queues.
// Argument: the HTTP address of a broker whose topic "history" has the readings of dev/+/state.
const { api, origin, run, screenshot } = require("./console_session.js");

/** Prints the median time of three visits to a page, until each of the locators is there. */
async function time(page, what, hashOf, ...locators) {
  const times = [];
  for (let i = 0; i < 3; i++) {
    await page.evaluate(() => (location.hash = "#/routes"));
    await page.getByRole("heading", { name: "Routes" }).waitFor();

    const begin = Date.now();
    await page.evaluate((hash) => (location.hash = hash), hashOf(i));
    for (const locator of locators) await locator.first().waitFor();
    times.push(Date.now() - begin);
  }
  console.log(`${what}: ${times.sort((a, b) => a - b)[1]} ms (${times.join(", ")})`);
  await screenshot(page, what);
}

run(async (page) => {
  await page.goto(origin);
  const stored = page.getByText(/\d+ stored messages, then live/);
  await time(page, "history", (i) => `#/tree?topic=dev/${i}/state&range=5m`, stored, page.locator(".topic-leaf .chart"));

  // Half of the queues belong to devices, and the others to ten services with names that have no number.
  const letters = (n) => [...String(n)].map((digit) => "abcdefghij"[digit]).join("");
  const services = ["billing", "mail", "search", "stock", "audit", "media", "orders", "reports", "users", "export"];
  const queues = [];
  const bindings = [];
  for (let i = 0; i < 2000; i++) {
    const service = services[i % services.length];
    const [name, source, routing_key] = i < 1000 ? [`cmd.${i}`, "amq.topic", `cmd/${i}`] : [`${service}.${letters(i)}`, service, letters(i)];
    queues.push({ vhost: "/", name, durable: true });
    bindings.push({ vhost: "/", source, destination: name, destination_type: "queue", routing_key });
  }
  await api("POST", "definitions", { exchanges: services.map((name) => ({ vhost: "/", name, type: "direct", durable: true })), queues, bindings });
  await time(page, "map", () => "#/flow", page.locator(".flow-box"));
});

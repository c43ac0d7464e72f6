// Checks how the console shows the payloads of common devices, and the dead letters of many services.
// Arguments: the HTTP and MQTT addresses of a node.
const assert = require("assert");
const mqtt = require("mqtt");
const { api, checkAccessibility, eventually, origin, run, screenshot } = require("./console_session.js");

let device;
const publish = (topic, payload) => device.publishAsync(topic, payload, { qos: 1 });
const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const charted = (leaf) => leaf.locator(".field-charts p > :first-child").allTextContents();
const ticks = (leaf) => leaf.locator(".chart").evaluateAll((charts) => charts.map((chart) => chart.ariaLabel.split("ticks at ")[1]));

async function typeTopic(page, topic) {
  await page.getByLabel("Topic filter").fill(topic);
  return page.getByRole("region", { name: `Topic ${topic}` });
}

const devices = [
  {
    topic: "zigbee2mqtt/kitchen",
    fields: ["humidity", "linkquality", "occupancy", "pressure", "temperature", "battery"],
    payload: (i) => ({ battery: 97, humidity: 48 + (i % 4) / 2, last_seen: Date.now(), linkquality: 120 - (i % 3) * 9, occupancy: i % 7 < 3, pressure: (10131 + i) / 10, temperature: (215 - i) / 10 }),
    someTicks: "1,013.5; 1,014; 1,014.5; 1,015",
  },
  {
    topic: "tele/plug/SENSOR",
    fields: ["ENERGY.Total", "ENERGY.Power", "ENERGY.Voltage", "Switch1", "ENERGY.Factor"],
    payload: (i) => ({ Time: "2026-01-01T12:00:00", ENERGY: { Total: (1234567 + i) / 1000, Power: i % 8 < 4 ? 0 : 2150, Factor: 0.98, Voltage: String(230 + (i % 2)) }, Switch1: i % 8 < 4 ? "OFF" : "ON" }),
    someTicks: "230; 231",
  },
  {
    topic: "v3/farm/devices/soil/up",
    fields: ["f_cnt", "decoded_payload.moisture", "rx_metadata.0.rssi", "settings.frequency"].map((name) => `uplink_message.${name}`),
    payload: (i) => ({
      uplink_message: { f_cnt: 4000 + i, decoded_payload: { moisture: (310 - i) / 1000 }, rx_metadata: [{ timestamp: 2463457000 + i, rssi: -110 + (i % 5) }], settings: { frequency: 868100000 + (i % 3) * 200000 } },
    }),
    someTicks: "-110; -108; -106",
  },
  {
    topic: "extreme/numbers",
    fields: ["widest", "tiny", "close", "large", "zero"],
    payload: (i) => ({ widest: (i % 2 ? 1 : -1) * Number.MAX_VALUE, tiny: i * Number.MIN_VALUE, large: 2 ** 63, close: i % 2 ? 0.3 : 0.1 + 0.2, zero: 0 }),
    someTicks: "-1E308; 0; 1E308",
  },
];

async function eachFieldHasItsOwnScale(page) {
  for (let i = 0; i < 20; i++) {
    await Promise.all(devices.map(({ topic, payload }) => publish(topic, JSON.stringify(payload(i)))));
    if (process.env.SCREENSHOTS) await page.waitForTimeout(500);
  }

  for (const { topic, fields, someTicks } of devices) {
    const leaf = await typeTopic(page, topic);
    await eventually(`the charts of ${topic}`, () => charted(leaf), fields);
    await eventually(`the ticks of ${topic}`, async () => (await ticks(leaf)).find((text) => text === someTicks) ?? ticks(leaf), someTicks);
    const bottom = await leaf.locator(".field-charts").evaluate((list) => list.getBoundingClientRect().bottom + scrollY);
    assert.ok(bottom <= 900, `the end of the charts of ${topic}: got ${bottom}, want it on the first screen`);
    await screenshot(page, topic.split("/")[0]);
  }
  await checkAccessibility(page, "fields");
}

async function timestampIsChartedOnlyOnRequest(page) {
  await publish("dev/7/state", '{"ts":1767225600123456789,"state":"idle"}');
  const leaf = await typeTopic(page, "dev/7/state");
  await leaf.locator("pre", { hasText: "1767225600123456789" }).waitFor();

  await leaf.getByRole("button", { name: "ts", exact: true, pressed: false }).click();
  await eventually("the charts", () => charted(leaf), ["ts"]);
}

// The metric t has the alias 1. Its type is Int16, then UInt16, and then Int16 again.
async function sparkplugTakesTypesFromTheBirth(page) {
  const birth = (type) => publish("spBv1.0/plant/DBIRTH/edge/freezer", hex(`1209 0a0174 1001 20${type} 5005`));
  const data = () => publish("spBv1.0/plant/DDATA/edge/freezer", hex("1206 1001 50eeff03"));
  for (const step of [data, () => birth("02"), data, () => birth("06"), data]) {
    await step();
    await page.waitForTimeout(2); // the timestamps must differ
  }

  const leaf = await typeTopic(page, "spBv1.0/plant/DDATA/edge/freezer");
  const values = () => leaf.locator("table .preview").allTextContents();
  await eventually("the stored values", values, ['{"t":65518}', '{"t":-18}', '{"alias 1 (type unknown)":65518}']);

  await birth("02");
  await eventually("the value after a new birth", () => data().then(values).then(([newest]) => newest), '{"t":-18}');
  await leaf.locator("pre", { hasText: '"value": -18' }).waitFor();
  await screenshot(page, "sparkplug");
}

async function longNameClipsNoColumn(page) {
  const long = "application/0b6f3c1e-52a7-4d0c-9a41-7e5d2c8f1b93-0b6f3c1e-52a7-4d0c-9a41-7e5d2c8f1b93";
  for (const topic of [`${long}/up`, "tele/plug/LWT"]) await device.publishAsync(topic, "Online", { qos: 1, retain: true });
  await page.getByLabel("Topic filter").fill("");
  await page.getByRole("button", { name: "Open tele/plug/LWT" }).click();
  await page.getByText(/Last value \d.* ago/).waitFor();

  const tree = page.locator(".tree");
  const left = async (name) => (await tree.getByText(name, { exact: true }).boundingBox()).x;
  assert.ok((await left("LWT")) >= (await left("plug")) + 10, "the leaf is not indented below its parent");
  assert.strictEqual(await tree.evaluate(({ parentNode: p }) => p.scrollWidth - p.clientWidth), 0, "the hidden width of the tree");
  await screenshot(page, "long-name");
  await checkAccessibility(page, "ages");
}

// The history is made to have a message a minute from 50 to 41 and from 30 to 21 minutes ago.
async function silenceShowsAsGaps(page) {
  for (let i = 0; i < 20; i++) await publish("zigbee2mqtt/cellar", JSON.stringify({ battery: 3, temperature: 9 + (i % 5) / 2, i }));
  const now = Date.now();
  await page.route(/search\?.*cellar/, async (route) => {
    const json = await (await route.fetch()).json();
    for (const message of json.messages ?? []) {
      const { i } = JSON.parse(message.payload);
      message.timestamp = now - ((i < 10 ? 50 : 40) - i) * 60e3;
    }
    await route.fulfill({ json });
  });

  const leaf = await typeTopic(page, "zigbee2mqtt/cellar");

  await leaf.getByText(/Last value 2\dm.* ago/).waitFor();
  const hasLine = () => leaf.locator(".chart").first().evaluate((chart) => {
    const [canvas, area] = [chart.querySelector("canvas"), chart.querySelector(".u-over")];
    return [0.1, 0.3, 0.5, 0.8].map((part) => {
      const { data } = canvas.getContext("2d").getImageData(area.offsetLeft + part * area.offsetWidth, 0, 1, area.offsetTop + area.offsetHeight);
      return data.some((red, i) => i % 4 === 0 && Math.abs(red - data[i + 2]) > 50); // the grid is grey
    });
  });
  await eventually("the line 45, 35, 25 and 10 minutes ago", hasLine, [true, false, true, false]);
  await screenshot(page, "silent");
}

async function mapGroupsSubscribers(page) {
  for (let i = 0; i < 12; i++) {
    const client = await mqtt.connectAsync(`mqtt://${process.argv[3]}`, { clientId: `plug-${i}`, clean: false });
    await client.subscribeAsync(`cmnd/plug-${i}/#`, { qos: 1 });
    if (i < 2) await client.endAsync();
  }
  await device.subscribeAsync("zigbee2mqtt/#");

  await page.goto(`${origin}/#/flow`);

  const texts = async () => (await page.locator(".flow-subscribers :is(small, .flow-figures)").allTextContents()).sort();
  await eventually("the subscribers", texts, ["1 client", "12 clients · 2 offline", "of 12 filters in cmnd/+/#", "of zigbee2mqtt/#"]);
  await screenshot(page, "subscribers");
}

// The page is made to believe that three hours have passed, and is kept from correcting its clock by the broker's.
async function historyReachesTheLastMessage(page) {
  const silence = 3 * 3600e3;
  await publish("dev/8/state", "last-words");
  await page.evaluate((ms) => {
    const now = Date.now;
    const header = Headers.prototype.get;
    Date.now = () => now() + ms;
    Headers.prototype.get = function (name) { return name === "Date" ? null : header.call(this, name); };
  }, silence);
  await page.route(/history\?kind=plain$/, async (route) =>
    route.fulfill({ json: { ...(await (await route.fetch()).json()), oldest_record_age_ms: silence } }));

  const leaf = await typeTopic(page, "dev/8/state");
  await leaf.locator("pre", { hasText: "last-words" }).waitFor();
  await leaf.getByRole("button", { name: "6 hours", pressed: true }).waitFor();
}

async function deadLettersFollowTheirKey(page) {
  await api("PUT", "exchanges/%2F/dlx", { type: "topic", durable: true });
  for (const name of ["billing", "mail", "search"]) {
    await api("PUT", `queues/%2F/${name}`, { durable: true, arguments: { "x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": `${name}.failed` } });
    await api("PUT", `queues/%2F/${name}.dead`, { durable: true });
    await api("POST", `bindings/%2F/e/dlx/q/${name}.dead`, { routing_key: name === "search" ? "typo" : `#.${name}.*` });
  }

  await page.goto(`${origin}/#/flow`);
  await page.getByText("no binding for search.failed").waitFor();
  await screenshot(page, "dead-letters");
  await page.getByRole("link", { name: "Flow of billing, queue" }).click();
  await page.getByText("Upstream and downstream of billing").waitFor();
  assert.deepStrictEqual(await page.locator(".flow-queue .name").allTextContents(), ["billing", "billing.dead"], "the queues of the flow");
}

run(async (page) => {
  device = await mqtt.connectAsync(`mqtt://${process.argv[3]}`);
  await api("PUT", "topics/%2F/history", { partitions: 1 });
  await api("POST", "bindings/%2F/e/amq.topic/q/history", { routing_key: "#" });
  await page.setViewportSize({ width: 1440, height: 900 });
  await deadLettersFollowTheirKey(page);
  await mapGroupsSubscribers(page);

  await page.goto(`${origin}/#/tree`);
  await eachFieldHasItsOwnScale(page);
  await timestampIsChartedOnlyOnRequest(page);
  await sparkplugTakesTypesFromTheBirth(page);
  await longNameClipsNoColumn(page);
  await silenceShowsAsGaps(page);
  await historyReachesTheLastMessage(page);
});

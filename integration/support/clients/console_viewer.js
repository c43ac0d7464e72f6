// Checks that the web console shows only what devices have sent, and says what it leaves out.
// Args: the HTTP, AMQP and MQTT addresses of an empty broker.
const assert = require("node:assert");
const fs = require("node:fs");
const zlib = require("node:zlib");
const mqtt = require("mqtt");
const { formSteps } = require("./console_form_helpers.js");
const { api, eventually, origin, runSteps, screenshot } = require("./console_session.js");

const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const shows = (within, text) => within.getByText(text).first().waitFor();
const values = (leaf) => leaf.locator("table .preview").allTextContents();
const chart = (leaf, text) => leaf.getByRole("listitem").filter({ hasText: text }).waitFor();
const treeRow = (page, topic) => page.getByRole("row").filter({ has: page.getByRole("button", { name: `Open ${topic}`, exact: true }) });

let device;
const publish = (topic, payload, options) => device.publishAsync(topic, payload, { qos: 1, ...options });

/** Returns a Protobuf varint. */
function varint(number) {
  const rest = BigInt(number) >> 7n;
  const low = Number(BigInt(number) & 0x7fn);
  return rest > 0n ? [low | 0x80, ...varint(rest)] : [low];
}

const integer = (field, value) => [field << 3, ...varint(value)];
const delimited = (field, data) => [(field << 3) | 2, ...varint(data.length), ...data];

// The fields of a metric in Sparkplug 3.0, section 6.4, that these tests send.
const metricFields = {
  name: (text) => delimited(1, Buffer.from(text)),
  alias: (value) => integer(2, value),
  timestamp: (value) => integer(3, value),
  datatype: (value) => integer(4, value),
  is_historical: (value) => integer(5, value),
  long_value: (value) => integer(11, value),
  double_value: (value) => [(13 << 3) | 1, ...new Uint8Array(Float64Array.of(value).buffer)],
};

function sparkplug({ timestamp, metrics }) {
  const encode = (metric) => Object.entries(metric).flatMap(([name, value]) => metricFields[name](value));
  return Buffer.from([...(timestamp ? integer(1, timestamp) : []), ...metrics.flatMap((metric) => delimited(2, encode(metric)))]);
}

/** Opens a topic, and returns its panel once the page watches it. */
async function openTopic(page, topic) {
  const isWatch = (response) => new URL(response.url()).searchParams.get("topic") === topic && response.url().includes("mqtt/topics");
  await Promise.all([page.waitForResponse(isWatch), formSteps(page).visit(`tree?${new URLSearchParams({ search: topic, topic })}`)]);
  return page.getByRole("region", { name: `Topic ${topic}` });
}

/** Resolves to the cells of a topic's CSV file, but for its payloads, which have no line breaks. */
async function csvOf(page, leaf) {
  const [file] = await Promise.all([page.waitForEvent("download"), formSteps(page).button("CSV", leaf).click()]);
  const lines = fs.readFileSync(await file.path(), "utf8").trim().split("\r\n");
  return lines.map((line) => line.replace(/"(?:[^"]|"")*"/g, "").split(",").toSpliced(2, 2));
}

/** Calls during while the page's watches are refused, and waits until they work again. */
async function withoutWatch(page, during) {
  const watches = /mqtt\/topics\//;
  await page.unroute(watches);
  await page.route(watches, (route) => route.abort());
  await shows(page, "Not refreshed since");
  await during();
  await page.unroute(watches);
  await page.getByText("Not refreshed since").waitFor({ state: "hidden" });
}

/** Lets each watch end after a second, so that withoutWatch takes effect soon. */
const shortenWatches = (page) =>
  page.route(/mqtt\/topics\//, (route) => route.continue({ url: route.request().url().replace("seconds=45", "seconds=1") }));

async function schemaBelongsToItsTopic(page) {
  const pick = (leaf, name, text) =>
    leaf.getByLabel("Protobuf schema").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(`syntax = "proto3"; ${text}`) });
  const properties = { contentType: "application/x-protobuf" };
  for (const topic of ["stored/boiler", "stored/door", "stored/other"]) await publish(topic, hex("0807"), { properties });

  let leaf = await openTopic(page, "stored/boiler");
  await pick(leaf, "boiler.proto", "message Reading { int32 celsius = 1; } message Alarm { int32 code = 1; }");
  await leaf.getByLabel("Message type").selectOption({ label: "Reading" });
  await chart(leaf, "celsius7");
  leaf = await openTopic(page, "stored/door");
  await pick(leaf, "door.proto", "message Door { int32 openings = 1; }");
  await chart(leaf, "openings7");

  leaf = await openTopic(page, "stored/boiler");
  await leaf.locator("pre", { hasText: '"celsius": 7' }).waitFor();
  assert.deepStrictEqual((await csvOf(page, leaf))[0], ["time", "topic", "celsius"], "the header of the first topic");
  await shows(await openTopic(page, "stored/other"), "Select the type of the message.");
}

async function retainedValueIsThePresentOne(page) {
  await publish("cmd/pump", "first", { retain: true });
  await shortenWatches(page);
  let leaf = await openTopic(page, "cmd/pump");
  await publish("cmd/pump", "old", { retain: true });
  await leaf.locator("pre", { hasText: "old" }).waitFor();

  await withoutWatch(page, () => publish("cmd/pump", "new", { retain: true }));

  await eventually("the values in the panel", () => leaf.locator("pre").allTextContents(), ["new"]);
  await leaf.getByRole("heading", { name: "Value retained" }).waitFor();

  leaf = await openTopic(page, "cmd/brief");
  await publish("cmd/brief", "open", { retain: true, properties: { messageExpiryInterval: 6 } });
  for (const state of ["visible", "hidden"]) {
    for (const place of [leaf, treeRow(page, "cmd/brief")]) await place.getByText("retained", { exact: true }).waitFor({ state });
  }
}

async function everySparkplugSampleHasItsTime(page) {
  const topic = "spBv1.0/stored/DDATA/edge/tank";
  const sent = Date.now();
  const times = [2 * 86400e3, 180e3, 120e3, 60e3].map((ago) => sent - ago);
  const levels = times.map((timestamp, i) => ({ name: "level", datatype: 10, timestamp, is_historical: true, double_value: i + 0.5 }));
  await publish(topic, sparkplug({ timestamp: sent, metrics: [...levels, { name: "count", datatype: 8, long_value: "9007199254740993" }] }));

  const leaf = await openTopic(page, topic);

  await chart(leaf, /^level3\.51m.* ago/);
  await shows(leaf, "The charts leave out 1 sample whose own time is before this range.");
  const [header, ...rows] = await csvOf(page, leaf);
  assert.deepStrictEqual(header, ["time", "topic", "arrived", "level", "count"]);
  assert.deepStrictEqual(
    rows.map(([time, , , ...fields]) => [Date.parse(time), ...fields]),
    [...times.map((time, i) => [time, String(i + 0.5), ""]), [sent, "", "9007199254740993"]],
  );
}

async function birthCountsOnlyWhileTheTabWatches(page) {
  const topic = "spBv1.0/live/DDATA/edge/oven";
  const birth = (name) => publish(topic.replace("DDATA", "DBIRTH"), sparkplug({ metrics: [{ name, alias: 1, datatype: 10 }] }));
  const newest = async (leaf, value) => {
    await publish(topic, sparkplug({ metrics: [{ alias: 1, double_value: value }] }));
    return (await values(leaf))[0];
  };

  await shortenWatches(page);
  let leaf = await openTopic(page, topic);
  await eventually("the value after a birth", () => birth("Temp").then(() => newest(leaf, 1)), '{"Temp":1}');
  await withoutWatch(page, () => birth("Pressure"));
  await eventually("the value after an outage", () => newest(leaf, 2), '{"alias 1":2}');

  await eventually("the value after a second birth", () => birth("Temp").then(() => newest(leaf, 3)), '{"Temp":3}');
  await formSteps(page).visit("quotas");
  const left = Date.now();
  await birth("Pressure");
  await eventually("a longer absence than a reload", () => Date.now() - left > 6000, true);
  leaf = await openTopic(page, topic);
  await eventually("the value after an absence", () => newest(leaf, 4), '{"alias 1":4}');
}

async function fileAndChartSayWhatTheyLack(page) {
  await publish("stored/meter", '{"id":9007199254740993,"time":5,"topic":6,"a":{"b":{"c":{"d":{"e":{"f":7}}}}}}');
  let leaf = await openTopic(page, "stored/meter");
  await chart(leaf, "id9007199254740993");
  assert.deepStrictEqual((await csvOf(page, leaf)).map((cells) => cells.slice(2)), [
    ["id", "payload.time", "payload.topic", "a.b.c.d.e.f"],
    ["9007199254740993", "5", "6", "7"],
  ]);

  await publish("stored/wide", JSON.stringify(Object.fromEntries(Array.from({ length: 250 }, (_, i) => [`f${i}`, i]))));
  leaf = await openTopic(page, "stored/wide");
  await shows(leaf, "Numbers beyond 200 fields");
  await leaf.getByRole("button", { name: "160 more fields…" }).click();
  await leaf.getByRole("button", { name: "f199", exact: true }).waitFor();
  assert.strictEqual((await csvOf(page, leaf))[0].length, 202, "the columns");
  await shows(page.locator(".notifications"), "In 1 message, the columns lack the numbers beyond 200 fields");
}

async function rightToLeftKeysLeaveNumbersAlone(page) {
  await publish("rtl/room", '{"درجة":-5.5,"לחות":40}', { retain: true });
  const leaf = await openTopic(page, "rtl/room");
  await leaf.locator("pre", { hasText: "-5.5" }).waitFor();

  const leftsOf = (element) => {
    const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    while (!walker.nextNode().data.includes("-5.5"));
    const at = walker.currentNode.data.indexOf("-5.5");
    return [at, at + 1].map((offset) => {
      const range = new Range();
      range.setStart(walker.currentNode, offset);
      range.setEnd(walker.currentNode, offset + 1);
      return range.getBoundingClientRect().left;
    });
  };
  for (const place of [leaf.locator("pre"), treeRow(page, "rtl/room").locator(".preview", { hasText: "-5.5" })]) {
    const [minus, digit] = await place.evaluate(leftsOf);
    assert.ok(minus < digit, `the minus is at ${minus} px, behind its digit at ${digit} px`);
  }
  await screenshot(page, "right-to-left");
}

async function keptHistoryMatchesItsTopic(page) {
  const { button, submit, refuse } = formSteps(page);
  const topic = "dev/a*b/temp";
  await shortenWatches(page);
  const leaf = await openTopic(page, topic);
  await button("Keep history", leaf).waitFor();
  await eventually("the live value", () => publish(topic, "1").then(async () => (await values(leaf))[0]), "1");

  await button("Keep history", leaf).click();
  await refuse("Keep history", { "Topic filter": "dev/other/#" }, `This filter does not match ${topic}`);
  await submit("Keep history", { "Topic filter": topic }, `now stores ${topic}.`);
  await publish(topic, "2");

  await shows(leaf, "1 stored message, then live");
  await eventually("the values", async () => [...new Set(await values(leaf))], ["2", "1"]);
}

async function listsDecodeWhatIsDeclared(page) {
  const retain = (topic, payload, properties) => publish(topic, payload, { retain: true, properties });
  await retain("coded/cbor", hex("a1 6174 03"), { contentType: "application/cbor" });
  await retain("coded/gzip", zlib.gzipSync('{"t":4}'), { userProperties: { "Content-Encoding": "gzip" } });
  await retain("coded/cut", hex("a1 6174 fb40"), { contentType: "application/cbor" });
  await formSteps(page).visit("tree?search=coded");
  await shows(treeRow(page, "coded/cbor"), '{"t":3}');
  await shows(treeRow(page, "coded/gzip"), '{"t":4}');
  await shows(await openTopic(page, "coded/cut"), "It ends in the middle of a value.");

  await publish("stored/emoji", `${"x".repeat(59)}😀`);
  const leaf = await openTopic(page, "stored/emoji");
  await eventually("the cut value", () => values(leaf), ["x".repeat(59)]);
}

async function emptyRetainedPublishAsks(page) {
  const { button, fill, dialog, submit } = formSteps(page);
  await publish("cmd/valve", "open", { retain: true });
  const leaf = await openTopic(page, "cmd/valve");
  await button("Clear retained", leaf).waitFor();
  await button("Publish", leaf).click();
  await fill({ Payload: "", Retain: true });
  await button("Publish", dialog).click();

  await shows(dialog, "Clear the retained message of cmd/valve?");
  await submit("Clear", {}, "Deleted the retained message");
}

async function backReturnsToTheTree(page) {
  const { button, visit } = formSteps(page);
  await publish("phone/a", "1", { retain: true });
  await visit("tree?search=phone");
  await button("Open phone/a").click();
  await page.getByRole("region", { name: "Topic phone/a" }).waitFor();

  await page.goBack();

  await page.getByRole("region", { name: "Topic phone/a" }).waitFor({ state: "hidden" });
  await button("Open phone/a").waitFor();
}

// This step comes last, because the page keeps the wrong clock.
async function wrongClockChangesNoTime(page) {
  await page.addInitScript(() => {
    const trueNow = Date.now;
    Date.now = () => trueNow() + 600e3;
  });
  await page.goto(`${origin}/#/quotas`);
  await page.reload();
  await publish("stored/clock", "1");
  const leaf = await openTopic(page, "stored/clock");
  await shows(leaf, "1 stored message, then live");
  await publish("stored/clock", "2");
  await eventually("the values", () => values(leaf), ["2", "1"]);

  const [second, first] = (await leaf.locator(".value-time").allTextContents()).map((text) => Date.parse(`2026-01-01T${text.slice(-12)}`));
  const apart = Math.min(Math.abs(second - first), 86400e3 - Math.abs(second - first));
  assert.ok(apart < 300e3, `consecutive readings are ${apart} ms apart`);
}

async function connect() {
  await api("PUT", "topics/%2F/history", { partitions: 1 });
  for (const key of ["stored/#", "spBv1.0/stored/#"]) await api("POST", "bindings/%2F/e/amq.topic/q/history", { routing_key: key });
  device = await mqtt.connectAsync(`mqtt://${process.argv[4]}`, { protocolVersion: 5, reconnectPeriod: 0 });
}

runSteps(connect, [
  schemaBelongsToItsTopic,
  retainedValueIsThePresentOne,
  everySparkplugSampleHasItsTime,
  birthCountsOnlyWhileTheTabWatches,
  fileAndChartSayWhatTheyLack,
  rightToLeftKeysLeaveNumbersAlone,
  keptHistoryMatchesItsTopic,
  listsDecodeWhatIsDeclared,
  emptyRetainedPublishAsks,
  backReturnsToTheTree,
  wrongClockChangesNoTime,
]);

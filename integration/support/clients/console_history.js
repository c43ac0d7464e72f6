// Checks the history of a topic, the decoders, a large flow map and a user with few rights, in a cluster.
// Arguments: the HTTP address of one node, and the MQTT address of another.
const assert = require("assert");
const fs = require("fs");
const zlib = require("zlib");
const mqtt = require("mqtt");
const { api, checkAccessibility, eventually, logIn, openPage, origin, run } = require("./console_session.js");

const mqttAddr = process.argv[3];
const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const button = (within, name) => within.getByRole("button", { name, exact: true });
const values = (leaf) => leaf.locator("table .preview").allTextContents();
const boxNames = async (page) => (await page.locator(".flow-box .name").allTextContents()).sort();

let device;

async function openTopic(page, topic) {
  await page.goto(`${origin}/#/tree?${new URLSearchParams({ search: topic, topic })}`);
  return page.getByRole("region", { name: `Topic ${topic}` });
}

async function keepHistory(page) {
  const leaf = await openTopic(page, "dev/1");
  await leaf.getByText("No queue or Kafka topic stores this topic.").waitFor();

  await button(leaf, "Keep history").click();
  await page.getByRole("dialog").getByLabel("Topic filter").fill("dev/#");
  await page.getByRole("dialog").getByLabel("Kafka topic").fill("history");
  await button(page.getByRole("dialog"), "Keep history").click();

  await leaf.getByRole("link", { name: "history" }).waitFor();
  const config = await (await fetch(`${origin}/api/topics/%2F/history/config`, { headers: { Authorization: "Basic " + btoa("guest:guest") } })).json();
  const limits = config.filter(({ name }) => ["retention.bytes", "retention.ms"].includes(name)).map(({ value }) => Number(value));
  assert.deepStrictEqual(limits.sort((a, b) => a - b), [7 * 86400e3, 2 ** 30], "the limits of the new topic");
  await openPage(page, "Overview");
}

// The device keeps publishing while the page opens, so that some values are found and also arrive live.
async function historyJoinsLiveValues(page) {
  let sent = 0;
  const publish = () => device.publishAsync("dev/1", String(++sent), { qos: 1 });
  while (sent < 5) await publish();
  await device.publishAsync("dev/2", "forged", { qos: 1, properties: { userProperties: { "x-kafka-key": "dev/1" } } });

  let publishing = true;
  const publisher = (async () => {
    while (publishing) await publish().then(() => new Promise((resolve) => setTimeout(resolve, 300)));
  })();
  const leaf = await openTopic(page, "dev/1");
  await leaf.getByText(/stored messages, then live/).waitFor();
  publishing = false;
  await publisher;
  await publish();

  await leaf.locator("table .preview", { hasText: new RegExp(`^${sent}$`) }).waitFor();
  while (await button(leaf, "Show older values").count()) await button(leaf, "Show older values").click();
  const all = Array.from({ length: sent }, (_, i) => String(i + 1));
  assert.deepStrictEqual(await values(leaf), all.toReversed(), "each value once, newest first");
  await leaf.getByRole("listitem").filter({ hasText: "value" }).getByText(String(sent), { exact: true }).waitFor();

  async function download(name) {
    const [file] = await Promise.all([page.waitForEvent("download"), button(leaf, name).click()]);
    return fs.readFileSync(await file.path(), "utf8").trim().split(/\r?\n/);
  }
  assert.deepStrictEqual((await download("CSV")).map((line) => line.split(",")[2]), ["payload", ...all], "the payloads in CSV");
  assert.deepStrictEqual((await download("JSON lines")).map((line) => JSON.parse(line).payload), all, "the payloads in JSON lines");
}

const schema = `
  syntax = "proto3";
  package plant;
  import "google/protobuf/timestamp.proto";
  message Reading {
    enum State { OFF = 0; ON = 1; }
    float celsius = 1;
    repeated sint32 samples = 2;
    State state = 3;
    map<string, int64> counts = 4;
    google.protobuf.Timestamp at = 5;
    int32 errors = 6;
  }`;

// The bytes follow the specification of each format. shown is a part of the decoded value, and charted its legend.
const formats = [
  { topic: "dev/cbor", type: "application/cbor", payload: hex("a1 6174 f9 4d60"), shown: '"t": 21.5', charted: "t21.5" },
  { topic: "dev/msgpack", type: "application/msgpack", payload: hex("81 a174 d0 f6"), shown: '"t": -10', charted: "t-10" },
  { topic: "dev/gzip", type: "application/gzip", payload: zlib.gzipSync('{"t":7}'), shown: '"t": 7', charted: "t7" },
  { topic: "spBv1.0/plant/DDATA/edge/pump", payload: hex("0801 120c 0a0274 31 2003 50fbffffff0f"), shown: '"value": -5', charted: "t1-5" },
  {
    topic: "dev/chosen", payload: zlib.gzipSync(hex("a1 6174 03")), shown: '"t": 3', charted: "t3",
    async choose(leaf) {
      await leaf.locator("pre", { hasText: "1f 8b 08" }).waitFor(); // nothing is guessed
      await leaf.getByLabel("gzip").check();
      await leaf.getByLabel("Decode as").selectOption("CBOR");
    },
  },
  {
    topic: "dev/protobuf", type: "application/x-protobuf", payload: hex("0d 6666aa41 1202 0104 1801 2205 0a0161 1007 2a02 0805"),
    shown: JSON.stringify({ celsius: 21.3, samples: [-1, 2], state: "ON", counts: { a: 7 }, at: { seconds: 5, nanos: 0 }, errors: 0 }, null, 2),
    charted: "celsius21.3",
    choose: (leaf) => leaf.getByLabel("Protobuf schema").setInputFiles({ name: "plant.proto", mimeType: "text/plain", buffer: Buffer.from(schema) }),
  },
];

async function eachFormatIsDecodedAndCharted(page) {
  await api("POST", "bindings/%2F/e/amq.topic/q/history", { routing_key: "spBv1.0/#" });
  for (const { topic, type, payload, shown, charted, choose } of formats) {
    await device.publishAsync(topic, payload, { qos: 1, properties: type ? { contentType: type } : {} });
    const leaf = await openTopic(page, topic);
    await choose?.(leaf);

    await leaf.locator("pre", { hasText: shown }).waitFor();
    await leaf.getByRole("listitem").filter({ hasText: charted }).waitFor();
  }
  await checkAccessibility(page, "protobuf");
}

async function hostilePayloadsAreHarmless(page) {
  const script = "<img src=x onerror=window.hacked=1>";
  for (const [name, contentType, payload, text] of [
    ["bomb", "application/gzip", zlib.gzipSync(Buffer.alloc(64 << 20)), "It expands to more than 8 MiB."],
    ["deep", "application/cbor", Buffer.concat([Buffer.alloc(100000, 0x81), hex("00")]), "The payload cannot be decoded."],
    ["long", "application/msgpack", hex("dd ffffffff"), "The payload cannot be decoded."],
    ["script", "application/cbor", Buffer.concat([Buffer.from([0x78, script.length]), Buffer.from(script)]), `"${script}"`],
  ]) {
    await device.publishAsync(`dev/${name}`, payload, { qos: 1, properties: { contentType } });
    const leaf = await openTopic(page, `dev/${name}`);
    await leaf.locator(".payload").getByText(text).waitFor();
  }
  assert.strictEqual(await page.evaluate(() => window.hacked), undefined, "a payload has run a script");
}

async function queueWithNamedFields(page) {
  await openPage(page, "Queues");
  await button(page, "Create queue").click();
  const field = (label) => page.getByRole("dialog").getByLabel(label, { exact: true });
  await field("Name").fill("mail");
  await field("Type").selectOption("Quorum");
  await field("Maximum messages").fill("100");
  await field("Send dead letters to").selectOption("A queue");
  await field("Dead-letter queue").fill("mail.dead");
  await field("Retry delay").fill("2s");
  await field("Retries before a dead letter").fill("3");
  await checkAccessibility(page, "new-queue");
  await button(page.getByRole("dialog"), "Create").click();

  await page.getByRole("link", { name: "mail.dead" }).waitFor();
  const queue = await (await fetch(`${origin}/api/queues/%2F/mail`, { headers: { Authorization: "Basic " + btoa("guest:guest") } })).json();
  assert.deepStrictEqual(queue.arguments, {
    "x-queue-type": "quorum", "x-max-length": 100, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "mail.dead",
    "x-delayed-retry-type": "all", "x-delayed-retry-min": 2000, "x-delivery-limit": 3,
  });
}

async function noRowHasALoneTile(page) {
  const wide = page.viewportSize();
  await page.getByRole("link", { name: "mail", exact: true }).click();
  await page.locator(".stats").waitFor();
  for (const width of [390, 700, 900, 1100, wide.width]) {
    await page.setViewportSize({ width, height: wide.height });
    await eventually(`rows with one tile at ${width} px`, () => page.locator(".stats > *").evaluateAll((tiles) =>
      Object.values(Object.groupBy(tiles, (tile) => tile.offsetTop)).filter((row) => row.length === 1).length), 0);
  }
  await checkAccessibility(page, "queue");
}

async function manyAlikeAreDrawnAsOne(page) {
  const queues = Array.from({ length: 60 }, (_, i) => ({ vhost: "/", name: `cmd.${i}`, durable: true, arguments: i ? {} : { "x-max-length": 0, "x-overflow": "reject-publish" } }));
  const bindings = queues.map(({ name }, i) => ({ vhost: "/", source: "amq.topic", destination: name, destination_type: "queue", routing_key: `cmd/${i}` }));
  await api("POST", "definitions", { queues, bindings });
  await api("PUT", "routes/%2F/echo", { topic: "history", template: "echo/{key}" });
  await api("PUT", "parameters/shovel/%2F/alarms", { value: { "src-uri": "mqtt://", "src-topic": "alarm/#", "dest-uri": "http://127.0.0.1:9/hook" } });
  await device.publishAsync("cmd/0", "refused", { qos: 1 }).catch(() => {});

  await openPage(page, "Flow map");
  const group = page.locator(".flow-box", { hasText: "59 queues" });
  await page.locator(".flow-box", { hasText: "cmd.0" }).getByRole("img", { name: /A queue is full/ }).waitFor();
  await page.locator(".flow-box", { hasText: "webhook to 127.0.0.1:9" }).waitFor();
  await page.locator(".flow-box", { hasText: "route to echo/{key}" }).waitFor();
  await checkAccessibility(page, "alike");

  await group.getByRole("link", { name: "cmd.*", exact: true }).click();
  await page.getByRole("row").getByRole("link", { name: "Flow of cmd.1", exact: true }).click();
  await page.locator(".flow-box[aria-current]", { hasText: "cmd.1" }).waitFor();
  assert.ok(!(await boxNames(page)).includes("mail"), "the flow of cmd.1 shows an unrelated queue");
}

async function userWithFewRights(page) {
  await api("PUT", "vhosts/other");
  await api("PUT", "queues/other/foreign", { durable: true });
  await api("PUT", "users/viewer", { password: "viewer", tags: "management" });
  await api("PUT", "rules/%2F/viewer", { mqtt: [{ effect: "allow", access: "read", filter: "dev/1" }] });
  await button(page, "Log out").click();
  await logIn(page, "viewer", "viewer");

  await page.goto(`${origin}/#/flow?vhost=other`);
  await page.getByText("The tenant other does not exist, or you have no access to it.").waitFor();
  await page.getByRole("link", { name: "Show your tenants" }).click();
  await page.getByText("Tenant /").waitFor();
  await page.locator(".flow-box", { hasText: /(59|60) queues/ }).waitFor();
  assert.ok(!(await boxNames(page)).includes("foreign"), "the map shows a queue of another tenant");

  const leaf = await openTopic(page, "dev/1");
  await leaf.getByText("You may not read history, which stores this topic.").waitFor();
  await eventually("the values", async () => {
    await device.publishAsync("dev/1", "live", { qos: 1 });
    return [...new Set(await values(leaf))];
  }, ["live"]);
}

run(async (page) => {
  device = await mqtt.connectAsync(`mqtt://${mqttAddr}`, { protocolVersion: 5 });
  await keepHistory(page);
  await historyJoinsLiveValues(page);
  await eachFormatIsDecodedAndCharted(page);
  await hostilePayloadsAreHarmless(page);
  await queueWithNamedFields(page);
  await noRowHasALoneTile(page);
  await manyAlikeAreDrawnAsOne(page);
  await userWithFewRights(page);
});

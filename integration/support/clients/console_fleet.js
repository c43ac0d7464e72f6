// Checks that the console shows the whole and true state of a fleet of MQTT devices.
// Arguments: those of onOneNodeAndWithOneHung.
const assert = require("node:assert");
const fs = require("node:fs");
const mqtt = require("mqtt");
const { api, eventually, logIn, origin, run, screenshot } = require("./console_session.js");

const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const button = (within, name) => within.getByRole("button", { name, exact: true });
const row = (within, text) => within.getByRole("row").filter({ hasText: text });
const card = (within, title) => within.locator("section", { has: within.page().getByRole("heading", { name: title }) });
const values = (leaf) => leaf.locator("table .preview").allTextContents();
const connect = (options) => mqtt.connectAsync(`mqtt://${process.argv[4]}`, { protocolVersion: 5, reconnectPeriod: 0, ...options });

let device;
const publish = (topic, payload, options) => device.publishAsync(topic, payload, { qos: 1, ...options });
const retain = (topic, payload, contentType) => publish(topic, payload, { retain: true, properties: contentType && { contentType } });

/** Opens an address of the console anew, and waits until as many watches of topics have begun. */
async function open(page, hash, watches = 0) {
  await page.goto(`${origin}/#/quotas`);
  await page.getByRole("heading", { name: "Quotas", level: 1 }).waitFor();
  let begun = 0;
  const count = (response) => {
    if (response.url().includes("api/mqtt/topics/")) begun++;
  };
  page.on("response", count);
  await page.goto(`${origin}/#/${hash}`);
  await eventually(`the watches of ${hash}`, () => begun >= watches, true);
  page.off("response", count);
}

async function openTopic(page, topic) {
  await open(page, `tree?${new URLSearchParams({ search: topic, topic })}`, 2);
  return page.getByRole("region", { name: `Topic ${topic}` });
}

async function submit(page, action) {
  await button(page.getByRole("dialog"), action).click();
  await page.getByRole("dialog").waitFor({ state: "hidden" });
}

async function treeReachesEveryDevice(page) {
  const devices = Array.from({ length: 400 }, (_, i) => `dev-${i + 1}`);
  await Promise.all(devices.flatMap((id) => ["config", "state"].map((kind) => retain(`fleet/${id}/${kind}`, `{"of":"${id}","kind":"${kind}"}`))));
  await retain("zone/alarm", "quiet");
  await open(page, "tree");
  await row(page, "fleet").getByText("800 topics").waitFor();

  const scroller = page.getByRole("group", { name: "Topics" });
  await scroller.evaluate((element) => element.scrollTo(0, element.scrollHeight));
  await row(page, "alarm").getByText("quiet").waitFor();
  await button(page, "Open fleet/dev-399/state").click();
  await page.getByRole("region", { name: "Topic fleet/dev-399/state" }).locator("pre", { hasText: "dev-399" }).waitFor();
  assert.ok(await button(page, "Open fleet/dev-399/state").isVisible(), "the selected row has left the tree");
  await page.reload();
  await page.locator(".tree tr[aria-current]").waitFor();

  const names = async () => (await page.locator(".tree .name").allTextContents()).filter((name) => name.startsWith("dev-"));
  for (const [typed, want] of [
    ["DEV-150", ["dev-150"]],
    ["fleet/dev-40", ["dev-40", "dev-400"]],
    ["fleet/dev-40*/state", ["dev-40", "dev-400"]],
    ["fleet/dev-151+", ["dev-151"]],
    ["fleet/dev-7/#", ["dev-7"]],
  ]) {
    await page.getByLabel("Topic filter").fill(typed);
    await eventually(`the devices for ${typed}`, names, want);
  }

  await page.setViewportSize({ width: 390, height: 800 });
  await open(page, "tree");
  await row(page, "config").first().getByText("dev-1").waitFor();
  const clipped = await page.locator(".tree .name").evaluateAll((all) => all.filter((name) => name.scrollWidth > name.clientWidth).length);
  assert.strictEqual(clipped, 0, "the names that are cut off on a phone");
  await screenshot(page, "tree-phone");
  await page.setViewportSize({ width: 1440, height: 900 });

  await open(page, "retained?search=state");
  const firstTopics = async () => (await page.locator("tbody .name").allTextContents()).slice(0, 3);
  await eventually("the first retained topics", firstTopics, [1, 2, 3].map((n) => `fleet/dev-${n}/state`));
  await page.getByText("1–50 of 400").waitFor();
}

async function sessionsAreInOrder(page) {
  const clients = await Promise.all(Array.from({ length: 60 }, (_, i) => connect({ clientId: `meter-${i + 1}` })));
  await open(page, "sessions?search=meter");
  const ids = () => page.locator("tbody .name").allTextContents();
  await eventually("the first page of sessions", ids, Array.from({ length: 50 }, (_, i) => `meter-${i + 1}`));

  await page.getByRole("link", { name: "meter-1", exact: true }).click();
  await button(page, "Delete session").waitFor();
  await Promise.all(clients.map((client) => client.endAsync()));
  await page.getByText("Not found").waitFor();
  assert.strictEqual(await button(page, "Delete session").count(), 0, "the buttons of a session that has ended");
}

async function publishAndRetained(page) {
  await open(page, "tree?search=lamps", 1);
  await publish("lamps/1/config", JSON.stringify({ note: "x".repeat(400) }));
  await retain("lamps/1/cmd", '{"on":true}');
  await row(page, '{"on":true}').getByText("retained").waitFor();

  await button(page, "Open lamps/1/config").click();
  await button(page, "Publish").click();
  assert.strictEqual(await page.getByRole("dialog").getByLabel("Payload").inputValue(), "", "the proposal for a cut-off value");
  await submit(page, "Cancel");

  const leaf = await openTopic(page, "lamps/1/cmd");
  await card(leaf, "Value retained").locator("pre", { hasText: "true" }).waitFor();
  await publish("lamps/1/cmd", '{"on":false}');
  await card(leaf, "Retained value").locator("pre", { hasText: "true" }).waitFor();
  await row(page.locator(".tree"), '{"on":false}').waitFor();
  assert.strictEqual(await page.locator(".badge", { hasText: "retained" }).count(), 0, "the badges beside a value that is not retained");

  await button(await openTopic(page, "temp.room1"), "Publish").waitFor();
}

async function keepHistory(page, leaf) {
  await button(leaf, "Keep history").click();
  await submit(page, "Keep history");
  await leaf.getByText(/stored messages?, then live/).waitFor();
}

async function csvStaysText(page) {
  let leaf = await openTopic(page, "温度");
  await button(leaf, "Keep history").click();
  await page.getByRole("dialog").getByLabel("Topic filter").fill("lab/a#");
  await button(page.getByRole("dialog"), "Keep history").click();
  await page.getByRole("dialog").getByText("This filter does not match 温度").waitFor();
  await submit(page, "Cancel");
  await keepHistory(page, leaf);
  leaf = await openTopic(page, "湿度");
  await keepHistory(page, leaf);

  const payloads = ["x;=1+1;y", "\n=1+1", "a\t@SUM(1)", '=1+1";"+2', "温度 21.5°C", "-7", '{"air":{"t":21.5},"=on":true}'];
  for (const payload of payloads) await publish("湿度", payload);
  async function download(name) {
    const [file] = await Promise.all([page.waitForEvent("download"), button(leaf, name).click()]);
    return [file.suggestedFilename(), fs.readFileSync(await file.path(), "utf8")];
  }

  const [name, csv] = await download("CSV");
  assert.strictEqual(name, "湿度.csv");
  assert.ok(csv.startsWith("\ufefftime,topic,payload,payload_encoding,value,air.t,'=on\r\n"), `the head of ${csv}`);
  for (const part of [",温度 21.5°C,string,,,\r\n", ",-7,string,-7,,\r\n", ",string,,21.5,true\r\n"]) {
    assert.ok(csv.includes(part), `${csv} lacks ${part}`);
  }
  // Only a reader that splits at commas finds the quotes at the start of a field.
  const readings = { comma: csv.match(/"(?:[^"]|"")*"|[^,\r\n]+/g), semicolon: csv.split(/[;\r\n]/), tab: csv.split(/[\t\r\n]/) };
  for (const [separator, cells] of Object.entries(readings)) {
    const formulas = cells.filter((cell) => /^["\s]*[=+@-]/.test(cell) && cell !== "-7");
    assert.deepStrictEqual(formulas, [], `the formulas with a ${separator} as the separator`);
  }
  const [, lines] = await download("JSON lines");
  assert.deepStrictEqual(lines.trim().split("\n").map((line) => JSON.parse(line).payload), payloads, "the payloads in JSON lines");
}

async function gapsAreFilledOrNamed(page) {
  const burst = (topic) => Promise.all(Array.from({ length: 300 }, (_, i) => publish(topic, String(1000 + i))));
  await openTopic(page, "gaps/unstored");
  await burst("gaps/unstored");
  await page.getByText(/\d+ messages came too fast to be shown live/).waitFor();

  const leaf = await openTopic(page, "gaps/stored");
  await keepHistory(page, leaf);
  await publish("gaps/stored", "1");
  await eventually("the first value", () => values(leaf), ["1"]);

  // The page's watch ends after a second, and the next one is refused until a message has passed unseen.
  let isCut = false;
  await page.route(/mqtt\/topics\/.*topic=/, (route) =>
    isCut ? route.abort() : route.continue({ url: route.request().url().replace("seconds=45", "seconds=1") }),
  );
  await page.reload();
  await eventually("the stored value", () => values(leaf), ["1"]);
  isCut = true;
  await page.getByText("Not refreshed since").waitFor();
  await publish("gaps/stored", "99");
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await page.getByText("Not refreshed since").waitFor({ state: "hidden" });
  await publish("gaps/stored", "3");
  await eventually("the values around a gap", () => values(leaf), ["3", "99", "1"]);

  await burst("gaps/stored");
  await leaf.getByText("303 stored messages, then live").waitFor();
  assert.strictEqual(await leaf.getByRole("alert").count(), 0, "the notices of gaps that are filled");
}

async function payloadsAreReadable(page) {
  for (const [topic, payload, contentType, text] of [
    ["text/escapes", '{"name":"\\u6e29\\u5ea6","raw":"\\\\u0041\\u202e"}', null, '"name": "温度",\n  "raw": "\\\\u0041\\u202e"'],
    ["text/sjis", hex("89b7 9378"), "text/plain; charset=shift_jis", "温度"],
    ["text/latin", hex("4d fc 6c 6c 65 72"), "text/plain; charset=iso-8859-1", "Müller"],
    ["text/wide", hex("feff 6e29 5ea6"), "text/plain; charset=utf-16", "温度"],
    ["text/cbor", hex("82 fa41aa6666 fb4132d68720000000"), "application/cbor", "21.3,\n  1234567.125"],
    ["text/msgpack", hex("81 a174 ca41aa6666"), "application/msgpack", '"t": 21.3\n'],
  ]) {
    await open(page, "tree?search=text", 1);
    await publish(topic, payload, { properties: contentType ? { contentType } : {} });
    await button(page, `Open ${topic}`).click();
    await eventually(`the value of ${topic}`, async () => ((await page.locator(".payload pre").textContent()).includes(text)), true);
  }

  const schema = 'syntax = "proto3"; enum Mode { IDLE = 0; BUSY = 1; } message Door { bool door_open = 1; Mode mode = 2; }';
  const leaf = await openTopic(page, "doors/1");
  const properties = { contentType: "application/x-protobuf" };
  await publish("doors/1", hex("0801 1001"), { properties });
  await leaf.getByLabel("Protobuf schema").setInputFiles({ name: "door.proto", mimeType: "text/plain", buffer: Buffer.from(schema) });
  await publish("doors/1", "", { properties });
  await leaf.getByRole("listitem").filter({ hasText: "door_openfalse" }).waitFor();
  await leaf.locator("pre", { hasText: '"mode": "IDLE"' }).waitFor();
}

/** Returns a length-delimited Protobuf field of up to 16 KiB. */
function field(tag, ...parts) {
  const data = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const length = data.length < 128 ? [data.length] : [(data.length % 128) + 128, data.length >> 7];
  return Buffer.concat([hex(tag), Buffer.from(length), data]);
}

// The birth message is longer than the tree's excerpts, and comes before the topic is opened and stored.
async function sparkplugKeepsItsNames(page) {
  const topic = "spBv1.0/plant/DDATA/edge/oven";
  const metric = (name, ...parts) => field("12", field("0a", name), ...parts);
  await open(page, "tree?search=spBv1.0", 1);
  await publish("spBv1.0/plant/DBIRTH/edge/oven", Buffer.concat([metric("Temp", hex("1001 2003 5000")), metric("x".repeat(300), hex("1002 2003"))]));
  await publish(topic, hex("1208 1001 50f9ffffff0f"));
  await button(page, `Open ${topic}`).click();
  const leaf = page.getByRole("region", { name: `Topic ${topic}` });
  await leaf.locator("pre", { hasText: '"value": -7' }).waitFor();

  await keepHistory(page, leaf);
  const keys = (await api("GET", "bindings/%2F")).map((binding) => binding.routing_key);
  assert.ok(keys.includes("spBv1.0/plant/+/edge/oven"), `the filters ${keys} leave out the birth messages`);
  await publish(topic, hex("1208 1001 50f8ffffff0f"));
  await page.reload();
  await eventually("the values after a reload", () => values(leaf), ['{"Temp":-8}']);

  const unit = field("4a", field("0a", "engUnit"), field("12", hex("080c"), field("42", "°C")));
  const table = field("8a01", field("12", "n"), hex("1802"), field("22", field("0a", hex("08feff03"))));
  await publish(topic, Buffer.concat([metric("List", hex("2017"), unit, field("8201", hex("e9ff 7b00"))), metric("Table", hex("2010"), table)]));
  await eventually("an array and a data set", async () => (await values(leaf))[0], '{"List":[-23,123],"Table":[{"n":-2}]}');
  await leaf.locator("pre", { hasText: '"engUnit": "°C"' }).waitFor();

  const edge = await connect();
  await edge.subscribeAsync("spBv1.0/plant/NCMD/edge");
  const command = new Promise((resolve) => edge.on("message", (_, payload) => resolve(payload)));
  await button(leaf, "Request a rebirth").click();
  await submit(page, "Ask");
  const want = metric("Node Control/Rebirth", hex("200b 7001"));
  assert.deepStrictEqual((await command).subarray(-want.length), want, "the request for a rebirth");
}

async function deniedSubscriptionIsMarked(page) {
  await api("PUT", "roles/device", { permissions: [{ vhost: "/", mqtt: [{ effect: "allow", access: "readwrite", filter: "dev/{username}/#" }] }] });
  await api("PUT", "users/pump2", { password: "secret", tags: "", roles: ["device"] });
  const pump = await connect({ clientId: "pump2", username: "pump2", password: "secret" });
  await pump.subscribeAsync(["dev/all/cmd", "dev/pump2/cmnd"], { qos: 1 });

  await button(await openTopic(page, "dev/all/cmd"), "Publish").click();
  await submit(page, "Publish");
  await page.getByText("pump2 subscribes to dev/all/cmd, but has not got it.").waitFor();

  const rule = /It needs read on MQTT topic 'dev\/all\/cmd'/;
  await open(page, "route-test?key=dev/all/cmd&run=1");
  await row(page, rule).getByText("denied", { exact: true }).waitFor();
  await screenshot(page, "denied");
  await open(page, "sessions/%2F/pump2");
  await row(page, rule).getByText("denied", { exact: true }).waitFor();
  await row(page, "Delivery denied").waitFor();
  await open(page, "route-test?key=dev/pump2/cmd&run=1");
  await card(page.locator("main"), "Nearest subscriptions").getByText("dev/pump2/cmnd").waitFor();
  await open(page, "route-test?exchange=typo&run=1");
  await page.getByText("The exchange “typo” does not exist").waitFor();
}

async function mapDrawsWhatRoutingDoes(page) {
  await api("PUT", "vhosts/shop");
  await api("PUT", "permissions/shop/guest", { configure: ".*", write: ".*", read: ".*" });
  for (const name of ["payments", "lost"]) await api("PUT", `exchanges/shop/${name}`, { type: "fanout", durable: true });
  await api("PUT", "policies/shop/rescue", { pattern: "^payments$", "apply-to": "exchanges", definition: { "alternate-exchange": "lost" } });
  await api("PUT", "queues/shop/temperature", { durable: true, arguments: { "x-dead-letter-exchange": "gone" } });
  await (await connect({ username: "shop:guest", password: "guest" })).subscribeAsync("temperature", { qos: 1 });

  const boxes = async () => (await page.locator(".flow-box .name").allTextContents()).filter((name) => !/clients|amq\./.test(name)).sort();
  await open(page, "flow?vhost=shop&focus=exchange:payments");
  await eventually("the flow of an exchange with a policy", boxes, ["lost", "payments"]);
  await open(page, "flow?vhost=shop&focus=log:temperature");
  await eventually("the flow of a queue", boxes, ["MQTT subscribers", "gone", "temperature"]);
  await page.locator(".flow-box", { hasText: "missing exchange" }).getByRole("img", { name: /does not exist/ }).waitFor();
  await screenshot(page, "missing-exchange");
}

async function usersWithFewRights(page) {
  await api("PUT", "users/reader", { password: "secret", tags: "management" });
  await api("PUT", "permissions/%2F/reader", { configure: "^$", write: "^$", read: ".*" });
  await api("PUT", "users/stranger", { password: "secret", tags: "management" });

  await open(page, "tree?topic=lamps/1/cmd&search=lamps");
  await button(page, "Log out").click();
  const answered = page.waitForResponse(/api\/allowed.*mqtt/);
  await logIn(page, "reader", "secret");
  await answered;
  await page.locator(".payload pre").waitFor();
  assert.strictEqual(await page.getByRole("button", { name: /^(Publish|Clear retained|Bind|Keep history)/ }).count(), 0, "a reader's buttons");

  await page.goto(`${origin}/#/quotas`);
  await button(page, "Log out").click();
  await logIn(page, "stranger", "secret");
  await page.goto(`${origin}/#/tree`);
  await page.getByText("You have access to no tenant").waitFor();
}

run(async (page) => {
  device = await connect();
  await page.setViewportSize({ width: 1440, height: 900 });
  const steps = [
    treeReachesEveryDevice,
    sessionsAreInOrder,
    publishAndRetained,
    csvStaysText,
    gapsAreFilledOrNamed,
    payloadsAreReadable,
    sparkplugKeepsItsNames,
    deniedSubscriptionIsMarked,
    mapDrawsWhatRoutingDoes,
    usersWithFewRights,
  ];
  for (const step of steps) await step(page);
});

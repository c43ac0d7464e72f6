// Checks that the web console keeps a finding until it is repaired, and that its map, route test and forms tell the truth.
// Args: the HTTP, AMQP and MQTT addresses of a broker with one backup in its object store, whose files are missing.
const assert = require("node:assert");
const amqp = require("amqplib");
const mqtt = require("mqtt");
const { formSteps } = require("./console_form_helpers.js");
const { api, eventually, logIn, origin, runSteps, screenshot } = require("./console_session.js");

const [, amqpAddr, mqttAddr] = process.argv.slice(2);

const shows = (within, text) => within.getByText(text).first().waitFor();
const card = (page, title) => page.locator("section", { has: page.getByRole("heading", { name: title, exact: true }) });
const connect = (clientId) => mqtt.connectAsync(`mqtt://${mqttAddr}`, { clientId, protocolVersion: 5, reconnectPeriod: 0 });

async function damagedBackupStaysDamaged(page) {
  const { button, visit, submit, refuse, cancel } = formSteps(page);
  const [{ id }] = await api("GET", "backups");
  await visit("cluster");
  await button("Verify").click();
  await refuse("Verify", {}, "trivium backup --bucket --full");
  await cancel();

  await page.reload();
  await shows(page.getByRole("row", { name: id }), "damaged");
  await visit("");
  await shows(page, `These backups have missing or corrupt files, and cannot be restored: ${id}.`);

  await visit("cluster");
  await button("Take backup").click();
  await submit("Take backup", { "Full backup": true }, "is in the object store");
  await button("Dismiss").click();
  await eventually("the rows", () => card(page, "Backups").getByRole("row").count(), 3);
  await shows(card(page, "Backups").getByRole("row").nth(1), /^complete$/);
}

async function storeOutageLeavesThePageCurrent(page) {
  const { button, visit, submit } = formSteps(page);
  await visit("cluster");
  await button("Verify").first().waitFor();
  await page.route(/api\/backups$/, (route) => route.fulfill({ status: 503, json: { reason: "the object store is unavailable" } }));

  await button("Verify").first().click();
  await submit("Verify", {}, "is intact."); // which reloads the page's data

  await shows(page, "cannot be listed: the object store is unavailable");
  assert.strictEqual(await page.locator(".stale").count(), 0, "notices that the page is old");
}

async function mapFollowsTheDeclarations(page) {
  const { visit } = formSteps(page);
  const boxes = async () => (await page.locator(".flow-box > .name").allTextContents()).sort();
  await (await connect("printer")).subscribeAsync("$share/workers/jobs/print", { qos: 1 });
  await api("PUT", "exchanges/%2F/shop", { type: "topic" });
  await api("PUT", "queues/%2F/copies", { durable: true });
  await api("PUT", "parameters/shovel/%2F/copier", { value: { "src-exchange": "shop", "src-exchange-key": "order.#", "dest-queue": "copies" } });
  await api("PUT", "queues/%2F/again", { durable: true, arguments: { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "again" } });

  await visit(`flow?${new URLSearchParams({ focus: "log:$share/workers/jobs/print" })}`);
  await eventually("the flow of the share group", boxes, ["MQTT clients", "MQTT consumers", "amq.topic", "jobs/print", "workers"]);
  await visit("flow?focus=exchange:shop");
  await eventually("the flow of the exchange", boxes, ["AMQP clients", "copier", "copies", "shop"]);
  await visit("flow?focus=log:again");
  await eventually("the flow of the queue", boxes, ["AMQP clients", "again", "amq.default"]);
  assert.strictEqual(await page.locator(".flow path.edge-dead").count(), 1, "lines for dead letters");
  await visit("flow");
  await page.locator(".flow text", { hasText: "order.#" }).waitFor();
  await screenshot(page, "flow");
}

async function routeTestKnowsSharedSubscriptions(page) {
  const test = (query) => page.goto(`${origin}/#/route-test?${new URLSearchParams({ ...query, run: 1 })}`);
  await (await connect("scanner")).subscribeAsync(["$share/scanners/jobs/scan", "$share/scanners/jobs/cpoy", "door/open "], { qos: 1 });

  await test({ key: "door/open", client: "scanner" });
  await shows(card(page, "Nearest subscriptions").getByRole("row").nth(1), "ends with a space");
  await test({ key: "jobs/scan", client: "scanner" });
  await shows(card(page, "MQTT subscriptions"), "$share/scanners/jobs/scan");
  await test({ key: "jobs/copy" });
  await shows(card(page, "Nearest subscriptions").getByRole("row").nth(1), "$share/scanners/jobs/cpoy");

  const inputs = await Promise.all(["Topic", "Client ID"].map((label) => page.getByLabel(label, { exact: true }).inputValue()));
  assert.deepStrictEqual(inputs, ["jobs/copy", ""], "the fields after the address has changed");
}

async function foreignFileIsNotImported(page) {
  const { visit, submit, refuse, cancel } = formSteps(page);
  const choose = (text) => page.locator("input[type=file]").setInputFiles({ name: "package.json", mimeType: "application/json", buffer: Buffer.from(text) });
  await visit("definitions");
  await choose('{"name":"pkg","description":"a package"}');
  await refuse("Import", {}, "the file has no definitions");
  await cancel();

  await choose("{}");
  await submit("Import", {}, "the file has no definitions");
}

async function routingHeaderIsExplained(page) {
  const { button, visit, refuse, cancel } = formSteps(page);
  await visit("exchanges/%2F/amq.direct");
  await button("Publish").click();
  await refuse("Publish", { Headers: '{"CC":"x"}' }, "must be a list of further routing keys");
  await cancel();
}

async function closingNamesTheClient(page) {
  const { button, visit, dialog, submit } = formSteps(page);
  const connection = await amqp.connect(`amqp://${amqpAddr}`, { clientProperties: { connection_name: "packer" } });
  await visit("connections?search=packer");
  await page.getByRole("row", { name: "packer" }).getByRole("button").click();
  await shows(dialog, "The client packer of the user guest");

  await connection.close();
  await eventually("the connection", async () => JSON.stringify(await api("GET", "connections")).includes("packer"), false);
  await submit("Close connection", {}, "The connection had ended already.");

  assert.strictEqual(await page.getByLabel("Search connections").inputValue(), "packer", "the search");
  await button("Log out").waitFor();
}

async function accessPagesCountAndFilter(page) {
  const { button, visit, dialog, cancel } = formSteps(page);
  const rule = (filter) => ({ mqtt: [{ effect: "allow", access: "read", filter }] });
  await api("PUT", "vhosts/acme", {});
  await api("PUT", "roles/staff", { permissions: [{ vhost: "ac*", ...rule("staff/#") }, { vhost: "/", ...rule("default/#") }] });
  for (const [user, vhost] of [["ann", "acme"], ["bob", "%2F"]]) {
    await api("PUT", `users/${user}`, { password: "secret-password", tags: "management", roles: ["staff"] });
    await api("PUT", `rules/${vhost}/${user}`, rule(`${user}/#`));
  }

  await visit("rules?tenant=acme");
  await eventually("the rules", () => page.locator("td code").allTextContents(), ["allow read ann/#", "allow read staff/#"]);
  await visit("roles");
  await button("Delete staff").click();
  await shows(dialog, "It is given to 2 local users.");
  await cancel();
}

// This step comes last, because it logs guest out.
async function userWithAColonLogsIn(page) {
  const { button, visit, dialog, submit } = formSteps(page);
  await visit("users");
  await button("Create user").click();
  await submit("Create", { Name: "acme:carl", Password: "pass:word-1", Tags: "management" }, "acme:carl");
  await api("PUT", "rules/%2F/acme:carl", { mqtt: [{ effect: "allow", access: "read", filter: "carl/#" }] });
  await button("Log out").click();
  await logIn(page, "acme:carl", "pass:word-1");

  await visit("tree?search=carl/%23&topic=other/secret");
  await shows(page, "You may not read this topic");

  await visit("policies");
  await api("PUT", "users/acme:carl", { keep_password: true, tags: "policymaker" });
  await page.reload();
  await button("Create policy").click();
  await api("DELETE", "users/acme:carl");
  await dialog.waitFor({ state: "hidden" });
  await button("Log in").waitFor();
}

runSteps(() => {}, [
  damagedBackupStaysDamaged,
  storeOutageLeavesThePageCurrent,
  mapFollowsTheDeclarations,
  routeTestKnowsSharedSubscriptions,
  foreignFileIsNotImported,
  routingHeaderIsExplained,
  closingNamesTheClient,
  accessPagesCountAndFilter,
  userWithAColonLogsIn,
]);

// Views and edits a webhook, takes, downloads, lists and verifies backups, rebalances and drains, in the web console.
// Args: the HTTP address of a cluster of three nodes with an object store, and a directory for the backups.
const assert = require("node:assert");
const { once } = require("node:events");
const http = require("node:http");
const { formSteps } = require("./console_form_helpers.js");
const { api, checkAccessibility, eventually, run, screenshot } = require("./console_session.js");

const directory = process.argv[3];

/** Starts a server that answers every request, and returns it with its URL. */
async function startEndpoint() {
  const server = http.createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  await once(server, "listening");
  return { server, url: `http://127.0.0.1:${server.address().port}` };
}

async function editWebhook(page) {
  const { dialog, button, field, visit, submit, refuse } = formSteps(page);
  const [first, second] = [await startEndpoint(), await startEndpoint()];
  const url = "parameters/shovel/%2F/alarms";
  const value = {
    "src-exchange": "amq.fanout",
    "src-filter": { text: "fire", ignore_case: true },
    "dest-uri": `${first.url}/hidden`,
    "dest-secret": `whsec_${btoa("a".repeat(32))}`,
    "dest-headers": { Authorization: "Bearer one" },
    "dest-max-attempts": 4,
    "dest-timeout": "1m30s",
  };
  await api("PUT", url, { value });
  await api("POST", "shovels/vhost/%2F/alarms/stop");
  await api("POST", "exchanges/%2F/amq.fanout/publish", { routing_key: "", properties: {}, payload: "fire", payload_encoding: "string" });

  await visit("shovels");
  await page.getByRole("row", { name: /^alarms/ }).getByRole("cell", { name: "1", exact: true }).waitFor();
  await page.getByRole("link", { name: "alarms", exact: true }).click();
  await page.getByText("With a secret").waitFor();
  assert.match(await page.getByRole("main").innerText(), /text: fire.*Authorization.*Attempts\s+4.*guest/s);
  assert.doesNotMatch(await page.content(), /hidden<|Bearer one|whsec_/);
  await button("Show the whole URL").click();
  await page.getByText(`${first.url}/hidden`).waitFor();
  await checkAccessibility(page, "shovel");

  // A secret that is rotated while the form is open stays too.
  await button("Edit").click();
  assert.strictEqual(await field("URL").inputValue(), `${first.url}/hidden`);
  assert.strictEqual(await field("Timeout").inputValue(), "1m 30s");
  await screenshot(page, "shovel-edit");
  value["dest-headers"] = { Authorization: "Bearer two" };
  await api("PUT", url, { value, stopped: true });
  await refuse("Save", { Attempts: "7" }, /has been changed since it was read\. Nothing was saved/);
  await button("Load the current values", dialog).click();
  await dialog.getByRole("alert").waitFor({ state: "detached" });
  await submit("Save", { Attempts: "7" }, "Saved alarms. It is still stopped.");
  assert.deepStrictEqual((await api("GET", url)).value, { ...value, "dest-max-attempts": 7 });

  await button("Edit").click();
  await refuse("Save", { "Other settings": '{"src-filter":{"text":"flood"}}' }, "let the shovel move its waiting messages first");
  await dialog.getByText("1 waited when this form opened").waitFor();
  await field("Other settings").fill("");
  await field("Match case").check();
  await dialog.getByText("1 waited when this form opened").waitFor();
  await field("Match case").uncheck();
  await api("PUT", url, { value: { ...value, "dest-max-attempts": 7, "dest-uri": `${first.url}/moved` }, stopped: true });
  await refuse("Save", { URL: `${first.url}/mine` }, "The URL was changed after this form opened.");
  await dialog.getByRole("button", { name: "Cancel" }).click();

  await button("Edit").click();
  await refuse("Save", { URL: `${second.url}/new` }, "Confirm this, or replace the secrets");
  await api("PUT", url, {
    value: { ...(await api("GET", url)).value, "dest-headers": { Authorization: "Bearer three" } },
    stopped: true,
  });
  const useStored = { "Use the stored secrets and headers for this other server": true };
  await refuse("Save", useStored, /has been changed since it was read\. Nothing was saved/);
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await button("Edit").click();
  await refuse("Save", { URL: `${second.url}/new` }, "Confirm this, or replace the secrets");
  await submit("Save", useStored, "Saved alarms.");
  const arrival = once(second.server, "request");
  await button("Start alarms").click();
  await submit("Start", {}, "Started alarms.");
  const [request] = await arrival;
  assert.deepStrictEqual([request.url, request.headers.authorization], ["/new", "Bearer three"]);
  assert.match(request.headers["webhook-signature"], /^v1,/);

  // An import leaves the secrets out, and the form asks for them.
  const { value: exported } = await api("GET", `${url}?redact=true`);
  await api("PUT", "parameters/shovel/%2F/imported", { value: exported });
  await visit("shovels/%2F/imported");
  await button("Edit").click();
  await refuse("Save", {}, "Enter the secret.");
  await refuse("Save", { URL: `${second.url}/again` }, "Enter the secret.");
  await submit("Save", { "Signing secret": value["dest-secret"], Headers: "" }, "Saved imported.");
  await button("Start imported").click();
  await submit("Start", {}, "Started imported.");
  await dialog.waitFor({ state: "hidden" });
}

async function backUp(page) {
  const { button, visit, submit, refuse } = formSteps(page);
  await visit("cluster");
  await page.getByText("No backups in the object store").waitFor();
  await button("Take backup").click();
  await submit("Take backup", {}, "is in the object store");
  await button("Dismiss").click();
  const [{ id }] = await api("GET", "backups");
  await button("Verify", page.getByRole("row", { name: id })).click();
  await submit("Verify", {}, `The backup ${id} is intact.`);
  await screenshot(page, "backups");
  await button("Dismiss").click();

  await button("Take backup").click();
  await refuse("Take backup", { Destination: { option: "directory" }, Directory: "here" }, "must be an absolute path");
  await submit("Take backup", { Directory: `${directory}/taken`, "Read limit per second": "unlimited" }, "Took the backup.");
  await button("Dismiss").click();

  // Cancel ends a slow backup, or else the download would be refused or have to wait.
  await button("Download backup").click();
  await page.getByLabel("Read limit per second").fill("1");
  const requested = page.waitForRequest(/backup\/archive/);
  await button("Download").click();
  await requested;
  await button("Cancel").click();
  await page.getByText("Canceled.").waitFor();
  await eventually("the canceled backup", async () => (await api("GET", "backup/status")).running, null);

  await button("Download backup").click();
  const download = page.waitForEvent("download");
  await submit("Download", {}, /^Downloaded trivium-backup-/);
  await (await download).saveAs(`${directory}/downloaded.tar`);
}

async function rebalance(page) {
  const { dialog, button, visit, submit } = formSteps(page);
  for (let i = 0; i < 6; i++) await api("PUT", `queues/%2F/q${i}`, { durable: true });
  const dataGroups = async () => (await api("GET", "cluster")).groups.filter((g) => g.data_group !== 0);
  const leaders = async () => new Set((await dataGroups()).map((g) => g.leader)).size;
  const [{ leader }] = await dataGroups();
  for (const group of await dataGroups()) await api("PUT", `cluster/data-groups/${group.data_group}/leader`, { node: leader });
  await eventually("nodes that lead", leaders, 1);

  await visit("cluster");
  await eventually("a plan", async () => (await api("GET", "cluster/rebalance/plan")).steps.length > 0, true);
  await button("Rebalance").click();
  await dialog.getByText(/The plan has .*moving the leader/).waitFor();
  assert.doesNotMatch(await dialog.innerText(), /is copying a replica|is changing its leader/, "the plan takes its own steps for obstacles");
  await screenshot(page, "rebalance");
  await submit("Rebalance", {}, /alancing/);
  await eventually("several nodes lead", async () => (await leaders()) > 1, true);
}

async function rebalanceWithoutAStep(page) {
  const { dialog, button, visit, submit } = formSteps(page);
  const isAtRest = async () => !(await api("GET", "cluster")).rebalance.active;
  await eventually("the end of balancing", async () => (await isAtRest()) && (await api("GET", "cluster/rebalance/plan")).steps, []);

  await visit("cluster");
  await button("Rebalance").click();
  await dialog.getByText("There is no step to take.").waitFor();
  await submit("Rebalance", {}, "Nothing was moved, because there is no step to take.");
}

async function lastNodeIsNotDrained(page) {
  const { dialog, button, visit, submit, refuse, cancel } = formSteps(page);
  await visit("cluster");
  for (let drained = 1; drained <= 2; drained++) {
    await button("Drain").first().click();
    await submit("Drain", {}, `Draining node ${drained}.`);
    await eventually("the drained nodes", () => page.getByText("drained", { exact: true }).count(), drained);
  }

  await button("Drain").click();
  await dialog.getByText("No node can take over its groups").waitFor();
  await refuse("Drain", {}, "no node can take over from node 3");
  await screenshot(page, "drain");
  await cancel();
}

run(async (page) => {
  await editWebhook(page);
  await backUp(page);
  await rebalance(page);
  await rebalanceWithoutAStep(page);
  await lastNodeIsNotDrained(page);
});

// Copies a tenant through its definitions, and creates and deletes a tenant that a role names.
// Args: the HTTP address of an empty broker.
const assert = require("node:assert");
const { formSteps } = require("./console_form_helpers.js");
const { api, run } = require("./console_session.js");

run(async (page) => {
  const { dialog, button, visit, submit, refuse, cancel } = formSteps(page);
  const choose = (buffer) => page.locator("input[type=file]").setInputFiles({ name: "export.json", mimeType: "application/json", buffer });
  const json = (value) => Buffer.from(JSON.stringify(value));

  await api("PUT", "roles/clerks", { permissions: [{ vhost: "staging", configure: "", write: "", read: ".*" }] });
  await api("PUT", "vhosts/prod", {});
  await visit("vhosts");
  await button("Create tenant").click();
  await submit("Create", { Name: "staging" }, "already give rights in the new tenant: 'clerks'");
  await button("Dismiss").click();

  const value = { "src-uri": "amqp:///prod", "src-queue": "inbox", "dest-uri": "amqp:///prod", "dest-queue": "work" };
  await api("PUT", "parameters/shovel/prod/forward", { value });
  await page.reload();
  await visit("definitions?tenant=staging");
  await choose(json(await api("GET", "definitions/prod")));
  await submit("Import", {}, "Imported the definitions.");
  assert.strictEqual((await api("GET", "shovels/vhost/staging/forward")).src_uri, "amqp:///staging");

  // An older export names its tenant.
  await choose(json({ parameters: [{ component: "shovel", name: "old", value }] }));
  await button("Import", dialog).click();
  await dialog.getByText("The shovel old: it reads from tenant 'prod'").waitFor();
  assert.strictEqual((await api("GET", "shovels/staging")).length, 1);
  await submit("Import", {}, "Imported the definitions.");
  assert.strictEqual((await api("GET", "shovels/vhost/staging/old")).state, "stopped");

  await choose(Buffer.from('{"queues": [{"name": "aufträge"}]}', "latin1"));
  await refuse("Import", {}, "save it as UTF-8");
  await cancel();

  await visit("shovels/staging/old");
  await page.getByText("in the tenant prod").first().waitFor();

  await visit("vhosts");
  await button("Delete staging").click();
  await dialog.getByText("would give rights in a new tenant of this name: 'clerks'").waitFor();
});

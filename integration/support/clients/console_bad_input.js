// Checks that the forms refuse bad input in sight and in their own words, take units, and import definitions safely.
// Args: the HTTP address of an empty broker.
const assert = require("node:assert");
const { formSteps } = require("./console_form_helpers.js");
const { api, checkAccessibility, logIn, origin, run, screenshot } = require("./console_session.js");

async function checkNamesAndTags(page) {
  const { dialog, button, visit, submit, refuse } = formSteps(page);
  const forms = [
    ["vhosts", "Create tenant", "Create", {}],
    ["roles", "Create role", "Create", {}],
    ["queues", "Create queue", "Create", {}],
    ["topics", "Create topic", "Create", {}],
    ["exchanges", "Create exchange", "Create", {}],
    ["policies", "Create policy", "Save", { Pattern: "a", Definition: "{}" }],
    ["routes", "Create route", "Save", { Topic: "a" }],
    ["shovels", "Create shovel", "Create", { "Source name": "a" }],
    ["users", "Create user", "Create", {}],
  ];
  for (const [address, opener, action, others] of forms) {
    await visit(address);
    await button(opener).first().click();
    await refuse(action, { Name: "erin ", ...others }, "Name must not begin or end with a space.");
  }

  await dialog.getByText("shows all names").waitFor();
  await refuse("Create", { Name: "erin", Tags: "admin" }, "There is no tag “admin”.");
  await checkAccessibility(page, "form-error");
  await submit("Create", { Tags: "management monitoring" }, "Created erin. Grant permissions to give access.");
  assert.deepStrictEqual((await api("GET", "users/erin")).tags, ["management", "monitoring"]);

  await api("PUT", "rules/%2F/erin", { mqtt: [{ effect: "deny", access: "read", filter: "a" }] });
  await api("PUT", "roles/reader", { permissions: [{ vhost: "/", configure: "", write: "", read: ".*" }] });
  await visit("users");
  await page.getByRole("row", { name: /^erin/ }).getByText("No access").waitFor();
  await button("Create user").click();
  await submit("Create", { Name: "finn", Roles: "reader" }, /^Created finn\.$/);
}

async function checkShovelForm(page) {
  const { button, visit, refuse } = formSteps(page);
  await page.setViewportSize({ width: 1280, height: 600 });
  await visit("shovels");
  await button("Create shovel").click();
  await refuse("Create", { Name: "loop", "Source name": "a" }, "Target name is required.");
  await refuse("Create", { "Target name": "a" }, "The target is the source");
  await refuse("Create", { Target: { option: "http" }, URL: "example" }, "URL must begin with https://");
  await refuse("Create", { URL: origin, Timeout: "30" }, "Timeout must be a duration with a unit");
  await screenshot(page, "shovel-error");
  await refuse("Create", { Timeout: "", "Other settings": '{"dest-max-attempts": []}' }, "“Attempts” has a value of the wrong type");
  await refuse("Create", { "Other settings": '{"colour": 1}' }, "unknown key 'colour'");
  assert.deepStrictEqual(await api("GET", "shovels"), []);
}

async function checkUnits(page) {
  const { button, field, visit, submit, refuse } = formSteps(page);
  await visit("quotas?tenant=%2F");
  await button("User").click();
  await refuse("Save", { User: "erin", Quota: { option: "max-byte-rate" }, Limit: "1 parsec" }, "Limit must be a size");
  await submit("Save", { Limit: "1.5 MiB" }, "Saved max-byte-rate.");
  assert.deepStrictEqual(await api("GET", "user-limits/erin/max-byte-rate"), { value: 1572864 });
  await button("Edit", page.getByRole("row", { name: /User erin/ })).click();
  assert.strictEqual(await field("Limit").inputValue(), "1536 KiB");

  await visit("policies");
  await button("Create policy").click();
  await submit("Save", { Name: "p", Pattern: "^none", Definition: '{"message-ttl": "1h 30m", "max-length-bytes": "2 MB"}' }, "Saved p.");
  assert.deepStrictEqual((await api("GET", "policies/%2F/p")).definition, { "message-ttl": 5400000, "max-length-bytes": 2000000 });
}

async function checkImports(page) {
  const { dialog, button, visit, submit, refuse, cancel } = formSteps(page);
  const choose = (content) => {
    const buffer = Buffer.from(typeof content === "string" ? content : JSON.stringify(content));
    return page.locator("input[type=file]").setInputFiles({ name: "export.json", mimeType: "application/json", buffer });
  };
  const webhook = { component: "shovel", vhost: "/", name: "hook", user: "guest", value: { "src-queue": "a", "dest-uri": `${origin}/REDACTED` } };
  const twoTenants = { queues: [{ name: "one", vhost: "a" }, { name: "two", vhost: "b" }], users: [{ name: "zoe", tags: "" }] };

  await visit("definitions?tenant=%2F");
  await choose(twoTenants);
  await button("Import", dialog).click();
  await dialog.getByRole("heading", { name: "Merge 2 tenants into /?" }).waitFor();
  assert.deepStrictEqual(await api("GET", "queues?columns=name"), []);
  await submit("Merge", {}, "Imported the definitions.");
  assert.deepStrictEqual(await api("GET", "queues?columns=name&sort=name"), [{ name: "one" }, { name: "two" }]);

  await api("PUT", "users/olga", { password: "secret", tags: "administrator" });
  await button("Log out").click();
  await logIn(page, "olga", "secret");
  await visit("definitions");
  await choose({ users: [{ name: "olga", password: "another", tags: "administrator" }], parameters: [webhook] });
  await submit("Import", {}, "so log in again");
  await page.locator(".notifications").getByText("it is created stopped").waitFor();
  await button("Dismiss").click();
  await logIn(page, "olga", "another");
  const banner = page.getByText("export.json was imported, with these warnings");
  await banner.waitFor();

  for (const [content, error] of [
    ["", "the file is empty"],
    ['{\n"queues": []\n"users": []}', "line 3"],
    [{ queues: [{ name: "orders", vhost: "/", durable: "maybe" }] }, /orders.*durable/],
    [{ queues: [{ name: "lost", vhost: "missing" }], parameters: [{ ...webhook, name: "second" }] }, /has 1 problem:\s*queue lost/],
  ]) {
    await choose(content);
    await refuse("Import", {}, error);
    assert.doesNotMatch(await dialog.innerText(), /created stopped/);
    await cancel();
    assert.strictEqual(await banner.count(), 0);
  }
}

run(async (page) => {
  await checkNamesAndTags(page);
  await checkShovelForm(page);
  await checkUnits(page);
  await checkImports(page);
});

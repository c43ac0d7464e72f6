// Checks in every form that Create replaces nothing, and that Save undoes no change that was made while the form was open.
// Args: the HTTP address of an empty broker.
const assert = require("node:assert");
const { formSteps } = require("./console_form_helpers.js");
const { api, run } = require("./console_session.js");

const policy = (length) => ({ pattern: "^none", "apply-to": "queues", definition: { "max-length": length } });
const rules = (filter) => ({ mqtt: [{ effect: "allow", access: "read", filter }] });
const role = (read) => ({ description: read, permissions: [{ vhost: "/", configure: "", write: "", read }] });
const shovel = (target) => ({ stopped: true, value: { "src-queue": "source", "dest-queue": target } });
const newPolicy = { Name: "cap", Pattern: "^other", Definition: '{"message-ttl": 5}' };

// Each case has the object at url, its first state, and the change that another user makes. A form is
// [page, button that opens it, its action, values]. shows is the [label, value] of the edit form after the other's change.
const cases = [
  {
    url: "vhosts/keepme",
    first: { description: "kept" },
    columns: "description",
    create: ["vhosts", "Create tenant", "Create", { Name: "keepme" }],
  },
  {
    url: "users/sam",
    first: { password: "secret", tags: "administrator" },
    change: { keep_password: true, tags: "management" },
    create: ["users", "Create user", "Create", { Name: "sam" }],
    edit: ["users/sam", "Edit user", "Save", { Password: "another" }],
    shows: ["Tags", "management"],
  },
  {
    url: "permissions/%2F/sam",
    first: { configure: "^a", write: "^a", read: "^a" },
    change: { configure: "^b", write: "^a", read: "^a" },
    edit: ["users/sam", "Set permissions", "Save", { Read: "^c" }],
    shows: ["Configure", "^b"],
  },
  {
    url: "topic-permissions/%2F/sam",
    first: { exchange: "amq.topic", write: "^a", read: "^a" },
    change: { exchange: "amq.topic", write: "^b", read: "^a" },
    create: ["users/sam", "Set topic permissions", "Save", {}],
    edit: ["users/sam", "Edit", "Save", { Read: "^c" }],
    shows: ["Write", "^b"],
  },
  {
    url: "rules/%2F/sam",
    first: rules("a"),
    change: rules("b"),
    create: ["rules", "Set rules", "Save", { User: "sam", "MQTT rules": "allow read c" }],
    edit: ["rules", "Edit", "Save", { "Other rules": "allow read queue c" }],
    shows: ["MQTT rules", "allow read b"],
  },
  {
    url: "roles/ops",
    first: role("a"),
    change: role("b"),
    create: ["roles", "Create role", "Create", { Name: "ops" }],
    edit: ["roles/ops", "Edit role", "Save", { Tags: "management" }],
    shows: ["Description", "b"],
  },
  { url: "roles/ops", first: role("a"), change: role("b"), edit: ["roles/ops", "Edit", "Save", { Write: "c" }], shows: ["Read", "b"] },
  {
    url: "policies/%2F/cap",
    first: policy(20),
    change: policy(30),
    create: ["policies", "Create policy", "Save", newPolicy],
    edit: ["policies", "Edit", "Save", { Priority: "3" }],
    shows: ["Definition", '{"max-length":30}'],
  },
  {
    url: "operator-policies/%2F/cap",
    first: policy(20),
    change: policy(30),
    create: ["policies?tab=operator", "Create policy", "Save", newPolicy],
    edit: ["policies?tab=operator", "Edit", "Save", { Priority: "3" }],
    shows: ["Definition", '{"max-length":30}'],
  },
  {
    url: "vhost-limits/%2F/max-message-rate",
    first: { value: 1000 },
    change: { value: 2000 },
    create: ["quotas", "Tenant", "Save", { Limit: "5" }],
    edit: ["quotas", "Edit", "Save", {}],
    shows: ["Limit", "2000"],
  },
  {
    url: "topics/%2F/events",
    first: { retention_ms: 3600000 },
    columns: "retention_ms",
    create: ["topics", "Create topic", "Create", { Name: "events" }],
  },
  {
    url: "queues/%2F/source",
    first: { durable: true },
    columns: "arguments",
    create: ["queues", "Create queue", "Create", { Name: "source" }],
  },
  {
    url: "exchanges/%2F/shop",
    first: { type: "direct", durable: true },
    columns: "type",
    create: ["exchanges", "Create exchange", "Create", { Name: "shop" }],
  },
  {
    url: "routes/%2F/commands",
    first: { topic: "events", template: "a", retain: true },
    change: { topic: "events", template: "b", retain: true },
    columns: "template,retain,qos",
    create: ["routes", "Create route", "Save", { Name: "commands", Topic: "events", Template: "c" }],
    edit: ["routes", "Edit", "Save", { QoS: { option: "2" } }],
    shows: ["Template", "b"],
  },
  {
    url: "parameters/shovel/%2F/orders",
    first: shovel("a"),
    change: shovel("b"),
    create: ["shovels", "Create shovel", "Create", { Name: "orders", "Source name": "source", "Target name": "c" }],
    edit: ["shovels", "Edit", "Save", { "Dead-letter queue": "dead" }],
    shows: ["Target name", "b"],
  },
];

run(async (page) => {
  const { dialog, button, field, visit, submit, refuse, cancel } = formSteps(page);

  async function open([address, opener]) {
    await visit(address);
    if (opener === "Edit" && address.startsWith("users/")) await page.getByRole("cell", { name: "amq.topic", exact: true }).waitFor();
    await button(opener, page.getByRole("main")).last().click();
    await dialog.waitFor();
  }

  for (const { url, first, change, columns, create, edit, shows } of cases) {
    const stored = () => api("GET", columns ? `${url}?columns=${columns}` : url);
    await api("PUT", url, first);
    if (create) {
      const before = await stored();
      await open(create);
      await refuse(create[2], create[3], /already/);
      assert.deepStrictEqual(await stored(), before, `${url} after Create`);
    }
    if (!edit) continue;

    await open(edit);
    await api("PUT", url, change);
    const changed = await stored();
    await refuse(edit[2], edit[3], /has been changed since it was read\. Nothing was saved/);
    assert.deepStrictEqual(await stored(), changed, `${url} after Save`);

    await button("Load the current values", dialog).click();
    await dialog.getByRole("alert").waitFor({ state: "detached" });
    assert.strictEqual(await field(shows[0]).inputValue(), shows[1], `${shows[0]} of ${url}`);
    await submit(edit[2], edit[3], /^Saved/);
  }

  await open(["users/sam", "Edit user"]);
  await api("DELETE", "users/sam");
  await refuse("Save", { Password: "back" }, "The user 'sam' no longer exists.");
  await cancel();
  assert.deepStrictEqual(await api("GET", "users?columns=name"), [{ name: "guest" }]);
});

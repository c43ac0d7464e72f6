// The MQTT rules and ACLs of users and roles, and their test.
import { useState } from "../lib/preact-hooks.js";
import { accessChange, accessSubmitter } from "../access.js";
import { path, useApi, withQuery } from "../api.js";
import { Badge, Button, Card, Empty, Link, List, Loaded, Muted, Page, PagedTable, Table, html } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { withMatches } from "../matches.js";
import { create, openEditor } from "../objects.js";
import { defaultVhost, selectedVhost } from "../state.js";

const denyOthers = "deny --others";
const mqttLines = (rules) =>
  (rules ?? []).flatMap((r) => [
    r.others ? denyOthers : `${r.effect} ${r.access} ${r.filter}`,
    ...(r.except ?? []).map((filter) => `except ${filter}`),
  ]);
const aclLines = (acls) =>
  (acls ?? []).map((a) => `${a.effect} ${a.access} ${a.resource}${a.prefix ? "-prefix" : ""} ${a.name}`);
const splitLines = (text) =>
  text
    .split("\n")
    .map((s) => s.trim())
    .filter(Boolean);

/** Returns a line of text for each rule of a user, or of a role's entry. */
const ruleLines = ({ mqtt, acls }) => [...mqttLines(mqtt), ...aclLines(acls)];

/** Returns the form fields mqtt and acls, which parseMQTT and parseACLs read. */
export function ruleFields(old) {
  return [
    {
      name: "mqtt",
      label: "MQTT rules",
      type: "textarea",
      value: mqttLines(old?.mqtt).join("\n"),
      placeholder: "allow readwrite dev/{username}/#\ndeny read dev/+/keys",
      help: "One per line: allow or deny; read, write or readwrite; and a topic filter, which may contain {username} and {client_id}. “except FILTER” limits the denial above it, and “deny --others” denies every topic that no MQTT rule allows.",
    },
    {
      name: "acls",
      label: "Other rules",
      type: "textarea",
      value: aclLines(old?.acls).join("\n"),
      placeholder: "allow all queue-prefix invoices.\nallow read group billing\ndeny delete topic *",
      help: "One per line: allow or deny; an operation such as read, write, configure or all; queue, exchange, topic, group, transactional_id or cluster, with -prefix for a prefix; and a name or *.",
    },
  ];
}

export function parseACLs(text) {
  return splitLines(text).map((line) => {
    const acl = line.match(
      /^(allow|deny) +(\w+) +(queue|exchange|topic|group|transactional_id|cluster)(-prefix)?(?: +(.+))?$/,
    );
    if (!acl) throw new Error(`“${line}” is not a rule.`);
    return { effect: acl[1], access: acl[2], resource: acl[3], prefix: Boolean(acl[4]), name: acl[5] };
  });
}

export function parseMQTT(text) {
  const rules = [];
  for (const line of splitLines(text)) {
    const rule = line.match(/^(allow|deny) +(read|write|readwrite) +(.+)$/);
    const except = line.match(/^except +(.+)$/);
    if (/^deny +(mqtt +)?--others$/.test(line)) rules.push({ effect: "deny", access: "readwrite", others: true });
    else if (rule) rules.push({ effect: rule[1], access: rule[2], filter: rule[3] });
    else if (except && rules.length) (rules.at(-1).except ??= []).push(except[1]);
    else throw new Error(`“${line}” is not a rule.`);
  }
  return rules;
}

/** Returns those of some rules that old, which may be undefined, does not have. */
export function addedRules(old, { mqtt, acls }) {
  const known = new Set([...(old?.mqtt ?? []).map((r) => mqttLines([r]).join("\n")), ...aclLines(old?.acls)]);
  return {
    mqtt: mqtt.filter((r) => !known.has(mqttLines([r]).join("\n"))),
    acls: acls.filter((a) => !known.has(aclLines([a])[0])),
  };
}

export function RuleList({ rules }) {
  const all = ruleLines(rules);
  const shown = 20;
  return html`
    ${all.slice(0, shown).map((line) => html`<div><code>${line}</code></div>`)}
    ${all.length > shown && html`<${Muted}>and ${all.length - shown} more<//>`}
    ${all.length === 0 && html`<${Muted}>None<//>`}`;
}

/** Sets the rules of a user in a tenant where it has none. It asks for the user if none is given. */
function setRules(user) {
  const send = accessSubmitter();
  const save = (rules, url) =>
    create(url, rules, send).catch((error) => {
      if (error.kind === "already_exists") error.message = "The user has rules in this tenant already. Edit those.";
      throw error;
    });
  openForm(rulesForm(user, null, save));
}

const editRules = ({ user, vhost }) =>
  openEditor(path`rules/${vhost}/${user}`, (old, save) => rulesForm(user, old, save), { send: accessSubmitter() });

function rulesForm(user, old, save) {
  return {
    title: user ? `Rules of ${user}${old ? ` in ${old.vhost}` : ""}` : "Set rules",
    text: "A user may do what one of its rules, patterns or roles allows and none denies.",
    action: "Save",
    fields: [
      !user && {
        name: "name",
        label: "User",
        type: "name",
        required: true,
        help: "* stands for everyone who has access to the tenant.",
      },
      !old && vhostField(),
      ...ruleFields(old),
    ],
    async submit({ name = user, vhost = old.vhost, mqtt, acls }) {
      const url = path`rules/${vhost}/${name}`;
      const rules = { mqtt: parseMQTT(mqtt), acls: parseACLs(acls) };
      return withMatches("Saved the rules.", { url, body: addedRules(old, rules) }, () => save(rules, url));
    },
  };
}

function removeRules({ user, vhost }) {
  confirm({
    title: `Remove the rules of ${user} in ${vhost}?`,
    action: "Remove",
    done: "Removed the rules.",
    ...accessChange(
      "The user’s patterns and roles stay. Without these denials they may allow more.",
      "DELETE",
      path`rules/${vhost}/${user}`,
    ),
  });
}

const ruleColumns = [
  { title: "Tenant", cell: (p) => p.vhost },
  { title: "Rules", cell: (p) => html`<${RuleList} rules=${p} />` },
];

const editColumn = {
  cell: (p) => html`
    <${Button} variant="quiet" onClick=${() => editRules(p)}>Edit<//>
    <${Button} variant="quiet" icon="trash" label="Remove the rules in ${p.vhost}" onClick=${() => removeRules(p)} />`,
};

export function UserRules({ user }) {
  const empty = html`<${Empty} icon="shield" title="No rules">Roles, permissions and the rules for all users decide.<//>`;
  return html`
    <${Card} title="Rules" note="The user’s own rules on MQTT topics, queues, exchanges and Kafka’s resources."
      actions=${html`<${Button} icon="plus" onClick=${() => setRules(user)}>Set rules<//>`}>
      <${Loaded} result=${useApi(path`users/${user}/rules`)}>${(rows) => html`<${Table} columns=${[...ruleColumns, editColumn]} rows=${rows} empty=${empty} />`}<//>
    <//>`;
}

/** All that applies to a user, from every source. */
export function UserAccess({ user }) {
  const source = (r) =>
    r.role ? html`Role <${Link} to=${["roles", r.role]}>${r.role}<//>` : r.user === user ? "The user" : "All users";
  const tones = { allow: "good", deny: "warn", narrow: "neutral" };
  const columns = [
    { title: "Tenant", cell: (r) => r.vhost },
    { title: "From", cell: source },
    { title: "Effect", cell: (r) => html`<${Badge} tone=${tones[r.effect]}>${r.effect}<//>` },
    { title: "Access", cell: (r) => r.access },
    { title: "Resource", cell: (r) => r.resource.replace("_", " ") },
    { title: "Match", cell: (r) => r.match && html`<code>${r.match}</code>` },
  ];
  const shown = 200;
  const empty = html`<${Empty} icon="shield" title="No access">The user cannot connect to any tenant.<//>`;
  return html`
    <${Card} title="Access" note="The user may do what one line allows and none denies.">
      <${Loaded} result=${useApi(path`users/${user}/access`)}>${(rows) => html`
        <${Table} columns=${columns} rows=${rows.slice(0, shown)} empty=${empty} />
        ${rows.length > shown && html`<${Muted}>The command trivium rule list shows ${rows.length - shown} more.<//>`}`}
      <//>
    <//>`;
}

/** Reports whether the tenant of a role's permissions, in which * matches any text, includes a tenant. */
const matchesTenant = (pattern, vhost) =>
  new RegExp(`^${pattern.split("*").map(RegExp.escape).join(".*")}$`, "s").test(vhost);

export function Rules() {
  const userColumn = {
    title: "User",
    sort: "user",
    cell: (p) => html`<span class="name">${p.user === "*" ? "All users (*)" : p.user}</span>`,
  };
  const roleColumn = { title: "Role", cell: (p) => html`<${Link} to=${["roles", p.role]}>${p.role}<//>` };
  const vhost = selectedVhost.get();
  const applies = (p) => (p.mqtt || p.acls) && (!vhost || matchesTenant(p.vhost, vhost));
  const ofRoles = (roles) =>
    roles.flatMap((role) => role.permissions.filter(applies).map((p) => ({ ...p, role: role.name })));
  return html`
    <${Page} title="Rules" description="A user may do what one of its rules allows and none denies, in every protocol."
      actions=${html`<${Button} variant="primary" icon="plus" onClick=${() => setRules()}>Set rules<//>`}>
      <${List} url=${vhost ? path`vhosts/${vhost}/rules` : "rules"} noun="users with rules" icon="shield" columns=${[userColumn, ...ruleColumns, editColumn]} rowKey=${(p) => `${p.vhost}\0${p.user}`} />
      <${Card} title="Rules of roles">
        <${Loaded} result=${useApi("roles", 30000)}>${(roles) => html`
          <${PagedTable} noun="rules of roles" columns=${[roleColumn, ...ruleColumns]} rows=${ofRoles(roles)} empty=${html`<${Empty} icon="shield" title="No role has rules" />`} />`}
        <//>
      <//>
    <//>`;
}

function TestResult({ url }) {
  const columns = [
    { title: "Access", cell: (c) => c.access[0].toUpperCase() + c.access.slice(1).replace("_", " ") },
    {
      title: "Result",
      cell: (c) => html`<${Badge} tone=${c.allowed ? "good" : "warn"}>${c.allowed ? "allowed" : "denied"}<//>`,
    },
    { title: "Reason", cell: (c) => c.reason },
  ];
  return html`<${Loaded} result=${useApi(url, 0)}>${(rows) => html`<${Table} columns=${columns} rows=${rows} />`}<//>`;
}

const resources = {
  mqtt: "MQTT topic",
  queue: "Queue",
  exchange: "Exchange",
  topic: "Kafka topic",
  group: "Group",
  transactional_id: "Transactional ID",
};

/** Tests a resource for a local user, or for an identity that has only the given role. */
export function RuleTest({ user, role }) {
  const [test, setTest] = useState(null);
  function onSubmit(event) {
    event.preventDefault();
    const { vhost, name, resource, topic, client } = Object.fromEntries(new FormData(event.target));
    const query = resource === "mqtt" ? { topic, client_id: client } : { resource, name: topic };
    const url = withQuery(path`rules/${vhost}/${user ?? `ext:test:${name}`}/test`, { ...query, role });
    setTest({ url, run: Date.now() });
  }
  const field = (label, name, attributes) => html`
    <label class="form-label">${label}<input class="form-control form-control-sm" name=${name} spellcheck=${false} autocomplete="off" ...${attributes} /></label>`;
  return html`
    <${Card} title="Test the rules" note="Shows which rule decides. Nothing is published.">
      <form class="inline-form" onSubmit=${onSubmit}>
        ${field("In tenant", "vhost", { required: true, defaultValue: defaultVhost() })}
        ${role && field("Identity", "name", { required: true })}
        <label class="form-label">Resource<select class="form-select form-select-sm" name="resource">
          ${Object.entries(resources).map(([value, title]) => html`<option value=${value}>${title}</option>`)}
        </select></label>
        ${field("Name or filter", "topic", { required: true })}
        ${field("Client ID", "client")}
        <${Button} type="submit" icon="search">Test<//>
      </form>
      ${test && html`<${TestResult} key=${test.run} url=${test.url} />`}
    <//>`;
}

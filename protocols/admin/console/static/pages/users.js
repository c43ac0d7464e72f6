// Users, their permissions, and tenants.
import { accessChange, accessSubmitter, reloadSession } from "../access.js";
import { path, request, session, useApi } from "../api.js";
import { Badge, Button, Card, Link, List, Loaded, Muted, Page, Table, html, numberColumn } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { knownTags } from "../fields.js";
import { create, openEditor } from "../objects.js";
import { defaultVhost, navigate } from "../state.js";
import { RuleTest, UserAccess, UserRules } from "./rules.js";

export function Tags({ tags }) {
  return html`<span class="badges">${tags.map((tag) => html`<${Badge} tone=${tag === "administrator" ? "accent" : "neutral"}>${tag}${!knownTags.includes(tag) && " (no effect)"}<//>`)}</span>`;
}

/** Returns the field for the tags of a user or a role. note begins its help. */
export const tagsField = (value, note) => ({
  name: "tags",
  label: "Tags",
  type: "tags",
  value,
  placeholder: "management, policymaker, monitoring, administrator",
  help: `${note} Any tag, even management, shows all names in the user’s tenants, whatever its permissions are: those of queues, topics and exchanges, binding keys and route templates.`,
});

const userFields = (user) => [
  {
    name: "password",
    label: "Password",
    type: "password",
    help: user
      ? "Leave empty to keep it. A new password logs the user out of the console, but its open client connections stay."
      : "Without a password, the user needs a client certificate.",
  },
  tagsField(user?.tags, "The console needs one."),
  {
    name: "roles",
    label: "Roles",
    type: "list",
    value: user?.roles,
    help: "Comma-separated. The user also gets their permissions and tags.",
  },
];

const userBody = ({ password, tags, roles }) => ({
  tags,
  roles,
  ...(password ? { password } : { keep_password: true }),
});

function createUser() {
  const send = accessSubmitter();
  openForm({
    title: "Create a user",
    action: "Create",
    fields: [{ name: "name", label: "Name", type: "name", required: true }, ...userFields()],
    async submit({ name, ...values }) {
      await create(path`users/${name}`, userBody(values), send);
      const access = await request("GET", path`users/${name}/access`).catch(() => null);
      const lacksAccess = access?.every((row) => row.resource === "tag");
      navigate("users", name);
      return lacksAccess ? `Created ${name}. Grant permissions to give access.` : `Created ${name}.`;
    },
  });
}

function editUser(name) {
  const describeForm = (user, save) => ({
    title: `Edit ${name}`,
    text: name === session.get().name && "This is your own user.",
    action: "Save",
    fields: userFields(user),
    async submit(values) {
      await save(userBody(values), path`users/${name}`);
      if (name !== session.get()?.name && session.get()) return `Saved ${name}.`;
      await reloadSession();
      return session.get() ? `Saved ${name}.` : `Saved ${name}. That has ended your login.`;
    },
  });
  openEditor(path`users/${name}?columns=tags,roles`, describeForm, { send: accessSubmitter() });
}

function deleteUser({ name }) {
  confirmDiscard({
    title: `Delete ${name}?`,
    text: name === session.get().name && "This is your own user.",
    action: "Delete",
    url: path`users/${name}`,
    done: `Deleted ${name}`,
    after: () => navigate("users"),
  });
}

/** Returns, for each user, the tenants that its own permissions and rules give it access to. */
function tenantsByUser(permissions, rules) {
  const allows = ({ mqtt, acls }) => [mqtt ?? [], acls ?? []].flat().some((rule) => rule.effect === "allow");
  return Map.groupBy([...permissions, ...rules.filter(allows)], (p) => p.user);
}

export function Users() {
  const permissions = useApi("permissions?columns=user,vhost", 30000).data;
  const rules = useApi("rules", 30000).data;
  const tenants = permissions && rules && tenantsByUser(permissions, rules);
  const access = (user) =>
    tenants &&
    ([...new Set(tenants.get(user.name)?.map((p) => p.vhost))].join(", ") ||
      html`<${Muted}>${user.roles ? "By role" : "No access"}<//>`);
  const columns = [
    { title: "Name", sort: "name", cell: (u) => html`<${Link} to=${["users", u.name]}>${u.name}<//>` },
    { title: "Tags", cell: (u) => html`<${Tags} tags=${u.tags} />` },
    { title: "Roles", cell: (u) => u.roles?.join(", ") },
    { title: "Tenants", cell: access },
    {
      cell: (u) =>
        html`<${Button} variant="quiet" icon="trash" label="Delete ${u.name}" onClick=${() => deleteUser(u)} />`,
    },
  ];
  return html`
    <${Page} title="Users" description="One set of users and permissions applies to all protocols."
      actions=${html`<${Button} variant="primary" icon="plus" onClick=${createUser}>Create user<//>`}>
      <${List} url="users?columns=name,tags,roles" noun="users" icon="shield" columns=${columns} />
    <//>`;
}

const permissionKinds = {
  permissions: {
    title: "Permissions",
    note: "An alternative to rules, as in RabbitMQ: regular expressions over the names of queues, exchanges, topics and groups.",
    patterns: { configure: "Configure", write: "Write", read: "Read" },
    revoked: "The user’s connections to this tenant are closed, unless a role or rules give access.",
  },
  "topic-permissions": {
    title: "Topic permissions",
    note: "Regular expressions over routing keys. They narrow the patterns above. MQTT topics count as keys of amq.topic.",
    patterns: { write: "Write", read: "Read" },
    revoked: "All routing keys on this exchange will be allowed.",
    perExchange: true,
  },
};

/** Edits the patterns of a user in a tenant, or sets new ones. The tenants that have some are in taken. */
function editPatterns(user, vhost, taken) {
  const urlIn = (tenant) => path`permissions/${tenant}/${user}`;
  const send = accessSubmitter();
  function describeForm(old, save) {
    // Each tenant's form opens with that tenant's current patterns.
    const onChange = (tenant) => (old || taken.includes(tenant)) && editPatterns(user, tenant, taken);
    return {
      ...patternsForm(permissionKinds.permissions, user, old, [{ ...vhostField(), value: vhost, onChange }]),
      async submit({ vhost: tenant, ...body }) {
        await (tenant === vhost ? save(body) : create(urlIn(tenant), body, send));
        return "Saved the permissions.";
      },
    };
  }
  openEditor(urlIn(vhost), describeForm, { mayBeMissing: true, send });
}

function createTopicPatterns(user) {
  const send = accessSubmitter();
  const exchange = { name: "exchange", label: "Exchange", value: "amq.topic", required: true };
  openForm({
    ...patternsForm(permissionKinds["topic-permissions"], user, null, [vhostField(), exchange]),
    async submit({ vhost, ...body }) {
      await create(path`topic-permissions/${vhost}/${user}`, body, send);
      return "Saved the permissions.";
    },
  });
}

function editTopicPatterns(user, { vhost, exchange }) {
  function describeForm(all, save) {
    const old = all.find((p) => p.exchange === exchange);
    if (!old) throw new Error("It no longer exists.");
    const field = { name: "exchange", label: "Exchange", value: exchange, readOnly: true };
    return {
      ...patternsForm(permissionKinds["topic-permissions"], user, old, [field]),
      submit: (body) => save(body).then(() => "Saved the permissions."),
    };
  }
  openEditor(path`topic-permissions/${vhost}/${user}`, describeForm, { send: accessSubmitter() });
}

/** Returns a form without its submit. first holds the fields before the patterns. */
function patternsForm(kind, user, old, first) {
  const patterns = Object.entries(kind.patterns).map(([name, label]) => ({ name, label, value: old?.[name] ?? "^$" }));
  return {
    title: `${kind.title} of ${user}${old ? ` in ${old.vhost}` : ""}`,
    text: "For example, ^orders allows the names that begin with orders, and ^$ allows nothing.",
    action: "Save",
    fields: [...first, ...patterns],
  };
}

function Permissions({ user, resource }) {
  const kind = permissionKinds[resource];
  const patterns = Object.entries(kind.patterns);
  const result = useApi(path`users/${user}/${resource}`);
  const taken = result.data?.map((p) => p.vhost) ?? [];
  function edit(old) {
    if (!kind.perExchange) editPatterns(user, old?.vhost ?? defaultVhost(), taken);
    else if (old) editTopicPatterns(user, old);
    else createTopicPatterns(user);
  }
  const remove = (p) =>
    confirm({
      title: `Remove the ${kind.title.toLowerCase()} in ${p.vhost}?`,
      action: "Remove",
      done: "Removed the permissions.",
      ...accessChange(
        kind.revoked,
        "DELETE",
        path`${resource}/${p.vhost}/${user}` + (kind.perExchange ? path`/${p.exchange}` : ""),
      ),
    });
  const columns = [
    { title: "Tenant", cell: (p) => p.vhost },
    kind.perExchange && { title: "Exchange", cell: (p) => p.exchange },
    ...patterns.map(([name, title]) => ({ title, cell: (p) => html`<code>${p[name]}</code>` })),
    {
      cell: (p) => html`
        <${Button} variant="quiet" onClick=${() => edit(p)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Remove in ${p.vhost}" onClick=${() => remove(p)} />`,
    },
  ];
  return html`
    <${Card} title=${kind.title} note=${kind.note} actions=${html`<${Button} icon="plus" onClick=${() => edit()}>Set ${kind.title.toLowerCase()}<//>`}>
      <${Loaded} result=${result}>
        ${(rows) => rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} />`}
      <//>
    <//>`;
}

export function User({ args: [name] }) {
  const result = useApi(path`users/${name}?columns=name,tags,roles`);
  const user = [401, 404].includes(result.error?.status) ? null : result.data;
  const actions =
    user &&
    html`
    <${Button} onClick=${() => editUser(name)}>Edit user<//>
    <${Button} icon="trash" onClick=${() => deleteUser(user)}>Delete<//>`;
  return html`
    <${Page} title=${name} parent=${["Users", "users"]} badges=${user && html`<${Tags} tags=${user.tags} />`} actions=${actions}>
      <${Loaded} result=${result}>${() => html`
        <${UserAccess} user=${name} />
        <${UserRules} user=${name} />
        ${Object.keys(permissionKinds).map((resource) => html`<${Permissions} user=${name} resource=${resource} />`)}
        <${RuleTest} key=${name} user=${name} />`}
      <//>
    <//>`;
}

function createVirtualHost() {
  openForm({
    title: "Create a tenant",
    text: "You get full permissions in it.",
    action: "Create",
    fields: [
      { name: "name", label: "Name", type: "name", required: true },
      { name: "description", label: "Description" },
    ],
    async submit({ name, description }) {
      await create(path`vhosts/${name}`, { description });
      return `Created ${name}.`;
    },
  });
}

function deleteVirtualHost({ name }) {
  confirmDiscard({
    title: `Delete ${name}?`,
    action: "Delete",
    url: path`vhosts/${name}`,
    done: `Deleted ${name}`,
    typed: name,
  });
}

export function VirtualHosts() {
  const columns = [
    { title: "Name", sort: "name", cell: (v) => html`<span class="name">${v.name}</span>` },
    { title: "Description", cell: (v) => html`<${Muted}>${v.description}<//>` },
    numberColumn("Ready", "messages_ready"),
    numberColumn("Unacked", "messages_unacknowledged"),
    numberColumn("Delayed", "messages_delayed"),
    {
      cell: (v) =>
        html`<${Button} variant="quiet" icon="trash" label="Delete ${v.name}" onClick=${() => deleteVirtualHost(v)} />`,
    },
  ];
  return html`
    <${Page} title="Tenants" description="Separate namespaces. AMQP clients name one as their vhost. MQTT and Kafka clients select one by logging in as tenant:user."
      actions=${html`<${Button} variant="primary" icon="plus" onClick=${createVirtualHost}>Create tenant<//>`}>
      <${List} url="vhosts" noun="tenants" icon="boxes" columns=${columns} />
    <//>`;
}

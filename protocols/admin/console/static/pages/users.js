// Users, their permissions, and tenants.
import { accessChange, accessSubmitter, describeOwned } from "../access.js";
import { path, request, session, useApi } from "../api.js";
import { Badge, Button, Card, Link, List, Loaded, Muted, Page, Table, html, numberColumn } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { plural } from "../format.js";
import { navigate } from "../state.js";
import { RuleTest, UserAccess, UserRules } from "./rules.js";

export function Tags({ tags }) {
  return html`<span class="badges">${tags.map((tag) => html`<${Badge} tone=${tag === "administrator" ? "accent" : "neutral"}>${tag}<//>`)}</span>`;
}

/** Creates a user, or edits the given one. */
function editUser(user) {
  const send = accessSubmitter();
  openForm({
    title: user ? `Edit ${user.name}` : "Create a user",
    action: user ? "Save" : "Create",
    fields: [
      !user && { name: "name", label: "Name", required: true },
      {
        name: "password",
        label: "Password",
        type: "password",
        help: user
          ? "Leave empty to keep it. A new password logs the user out of the console."
          : "Without a password, the user needs a client certificate.",
      },
      {
        name: "tags",
        label: "Tags",
        value: user?.tags.join(", "),
        help: "Comma-separated. The console needs management, policymaker, monitoring or administrator.",
      },
      {
        name: "roles",
        label: "Roles",
        value: user?.roles?.join(", "),
        help: "Comma-separated. The user also gets their permissions and tags.",
      },
    ],
    async submit({ name = user.name, password, tags, roles }) {
      const url = path`users/${name}`;
      if (!user && (await request("GET", url).catch(() => null))) throw new Error(`The user ${name} already exists.`);
      const body = {
        tags,
        roles: roles
          .split(",")
          .map((role) => role.trim())
          .filter(Boolean),
      };
      await send("PUT", url, password ? { ...body, password } : { ...body, keep_password: true });
      if (!user) navigate("users", name);
      return user ? `Saved ${name}.` : `Created ${name}. Grant permissions to give access.`;
    },
  });
}

function deleteUser({ name }) {
  confirm({
    title: `Delete ${name}?`,
    async text() {
      const owned = await request("GET", path`users/${name}/deletion`);
      return [
        name === session.get().name && "This is your own user.",
        "The user’s connections are closed, and their permissions and MQTT sessions are deleted, with the messages stored for those sessions.",
        describeOwned(owned),
      ]
        .filter(Boolean)
        .join(" ");
    },
    action: "Delete",
    done: `Deleted ${name}.`,
    run: () => request("DELETE", path`users/${name}`).then(() => navigate("users")),
  });
}

export function Users() {
  const permissions = useApi("permissions?columns=user,vhost", 30000).data;
  const rules = useApi("rules?columns=user,vhost", 30000).data;
  const vhostsOf = (user) =>
    new Set([...permissions, ...rules].filter((p) => p.user === user.name).map((p) => p.vhost));
  const access = (user) =>
    permissions &&
    rules &&
    ([...vhostsOf(user)].join(", ") || html`<${Muted}>${user.roles ? "By role" : "No access"}<//>`);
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
      actions=${html`<${Button} variant="primary" icon="plus" onClick=${() => editUser()}>Create user<//>`}>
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

function Permissions({ user, resource }) {
  const kind = permissionKinds[resource];
  const patterns = Object.entries(kind.patterns);
  const edit = (old, send = accessSubmitter()) =>
    openForm({
      title: `${kind.title} of ${user}${old ? ` in ${old.vhost}` : ""}`,
      text: "For example, ^orders allows the names that begin with orders, and ^$ allows nothing.",
      action: "Save",
      fields: [
        !old && vhostField(),
        kind.perExchange && {
          name: "exchange",
          label: "Exchange",
          value: old?.exchange ?? "amq.topic",
          readOnly: Boolean(old),
          required: true,
        },
        ...patterns.map(([name, label]) => ({ name, label, value: old?.[name] ?? "^$" })),
      ],
      async submit({ vhost = old.vhost, ...body }) {
        await send("PUT", path`${resource}/${vhost}/${user}`, body);
        return "Saved the permissions.";
      },
    });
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
      <${Loaded} result=${useApi(path`users/${user}/${resource}`)}>
        ${(rows) => rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} />`}
      <//>
    <//>`;
}

export function User({ args: [name] }) {
  const result = useApi(path`users/${name}?columns=name,tags,roles`);
  const user = result.data;
  const actions =
    user &&
    html`
    <${Button} onClick=${() => editUser(user)}>Edit user<//>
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
      { name: "name", label: "Name", required: true },
      { name: "description", label: "Description" },
    ],
    async submit({ name, description }) {
      await request("PUT", path`vhosts/${name}`, { body: { description } });
      return `Created ${name}.`;
    },
  });
}

function deleteVirtualHost({ name, messages }) {
  openForm({
    title: `Delete ${name}?`,
    text: `All of its queues (${plural(messages, "message")}), topics with every record, consumer groups, exchanges, routes, policies, permissions, sessions, and retained and delayed messages will be deleted. This cannot be undone.`,
    action: "Delete",
    danger: true,
    fields: [{ name: "typed", label: "Type the name to confirm", required: true }],
    async submit({ typed }) {
      if (typed !== name) throw new Error("The name does not match.");
      await request("DELETE", path`vhosts/${name}`);
      return `Deleted ${name}.`;
    },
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

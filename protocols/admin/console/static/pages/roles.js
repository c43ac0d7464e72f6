// Roles and external identities.
import { accessChange, accessSubmitter, reloadSession } from "../access.js";
import { path, request, useApi } from "../api.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Link,
  List,
  Loaded,
  Muted,
  Page,
  Table,
  html,
  numberColumn,
} from "../components.js";
import { confirm, openForm } from "../dialogs.js";
import { plural } from "../format.js";
import { withMatches } from "../matches.js";
import { create, openEditor } from "../objects.js";
import { defaultVhost, navigate } from "../state.js";
import { RuleList, RuleTest, addedRules, parseACLs, parseMQTT, ruleFields } from "./rules.js";
import { Tags, tagsField } from "./users.js";

/** Opens a form with the current state of a role. Saving fails if another user has changed the role since. */
const withRole = (name, describeForm) => openEditor(path`roles/${name}`, describeForm, { send: accessSubmitter() });

const roleFields = (role) => [
  { name: "description", label: "Description", value: role?.description },
  tagsField(role?.tags, "Everyone with the role gets them."),
];

function createRole() {
  const send = accessSubmitter();
  openForm({
    title: "Create a role",
    action: "Create",
    fields: [{ name: "name", label: "Name", type: "name", required: true }, ...roleFields()],
    async submit(role) {
      await create(path`roles/${role.name}`, role, send);
      navigate("roles", role.name);
      return `Created ${role.name}.`;
    },
  });
}

const editRole = (name) =>
  withRole(name, (role, save) => ({
    title: `Edit ${name}`,
    action: "Save",
    fields: roleFields(role),
    async submit(values) {
      await save({ ...role, ...values });
      await reloadSession(); // the user may have the role
      return `Saved ${name}.`;
    },
  }));

/** Resolves to a sentence with the number of local users that have a role. */
async function describeHolders(role) {
  const users = await request("GET", "users?columns=roles", { timeout: 60000 });
  return `It is given to ${plural(users.filter((user) => user.roles?.includes(role)).length, "local user")}.`;
}

function deleteRole({ name }) {
  const { text, run } = accessChange(
    "Everyone with this role loses its permissions and tags, also on open connections.",
    "DELETE",
    path`roles/${name}`,
  );
  confirm({
    title: `Delete ${name}?`,
    text: async () => (await Promise.all([describeHolders(name), text()])).join(" "),
    action: "Delete",
    done: `Deleted ${name}.`,
    run: () => run().then(() => navigate("roles")),
  });
}

export function Roles() {
  const columns = [
    { title: "Name", sort: "name", cell: (r) => html`<${Link} to=${["roles", r.name]}>${r.name}<//>` },
    { title: "Description", cell: (r) => html`<${Muted}>${r.description}<//>` },
    { title: "Tags", cell: (r) => html`<${Tags} tags=${r.tags} />` },
    { title: "Tenants", cell: (r) => r.permissions.map((p) => p.vhost).join(", ") },
    {
      cell: (r) =>
        html`<${Button} variant="quiet" icon="trash" label="Delete ${r.name}" onClick=${() => deleteRole(r)} />`,
    },
  ];
  return html`
    <${Page} title="Roles" description="Named sets of permissions for users, tokens and certificates."
      actions=${html`<${Button} variant="primary" icon="plus" onClick=${createRole}>Create role<//>`}>
      <${List} url="roles" noun="roles" icon="shield" columns=${columns} />
    <//>`;
}

const actions = { configure: "Configure", write: "Write", read: "Read" };

/** Edits the permissions of a role in a tenant, or adds some if no tenant is given. */
const editPermissions = (name, vhost) => withRole(name, (role, save) => permissionsForm(role, vhost, save));

/** The form has the first topic permission, and keeps the others. */
function permissionsForm(role, vhost, save) {
  const old = role.permissions.find((p) => p.vhost === vhost);
  const isTaken = (tenant) => role.permissions.some((p) => p !== old && p.vhost === tenant);
  const [topic, ...otherTopics] = old?.topics ?? [];
  const restricted = (values) => values.restrict;
  return {
    title: `Permissions of ${role.name}`,
    text: "Regular expressions, which may contain {username}, {vhost} and {client_id}. Use .* to allow everything and ^$ to allow nothing.",
    action: "Save",
    fields: [
      {
        name: "vhost",
        label: "Tenant",
        type: "name",
        value: vhost ?? defaultVhost(),
        check: (tenant) => isTaken(tenant) && `The role has permissions in ${tenant} already. Edit those.`,
        required: true,
        help: "* matches any text.",
      },
      ...Object.entries(actions).map(([name, label]) => ({ name, label, value: old?.[name] ?? "^$" })),
      { name: "restrict", label: "Restrict routing keys and MQTT topics", type: "checkbox", value: Boolean(topic) },
      { name: "exchange", label: "Exchange", value: topic?.exchange ?? "amq.topic", required: true, when: restricted },
      { name: "topicWrite", label: "Publish keys", value: topic?.write ?? "^$", when: restricted },
      { name: "topicRead", label: "Subscribe keys", value: topic?.read ?? "^$", when: restricted },
      ...ruleFields(old),
    ],
    async submit({ restrict, exchange, topicWrite, topicRead, mqtt, acls, ...rest }) {
      const topics = restrict ? [{ exchange, write: topicWrite, read: topicRead }, ...otherTopics] : otherTopics;
      const next = { ...rest, mqtt: parseMQTT(mqtt), acls: parseACLs(acls), topics };
      const permissions = old ? role.permissions.map((p) => (p === old ? next : p)) : [...role.permissions, next];
      const query = { url: path`roles/${role.name}/rules/${next.vhost}`, body: addedRules(old, next) };
      return withMatches("Saved the permissions.", query, () => save({ ...role, permissions }));
    },
  };
}

function Permissions({ role }) {
  const remove = (old) =>
    confirm({
      title: `Remove the permissions in ${old.vhost}?`,
      action: "Remove",
      done: "Removed the permissions.",
      ...accessChange(
        "Connections that have no other permissions there are closed.",
        "DELETE",
        path`roles/${role.name}/permissions/${old.vhost}`,
      ),
    });
  const topics = (p) =>
    p.topics.map((t) => html`<div>${t.exchange}: write <code>${t.write}</code>, read <code>${t.read}</code></div>`);
  const columns = [
    { title: "Tenant", cell: (p) => p.vhost },
    ...Object.entries(actions).map(([name, title]) => ({ title, cell: (p) => html`<code>${p[name]}</code>` })),
    { title: "Routing keys", cell: (p) => (p.topics.length ? topics(p) : html`<${Muted}>All<//>`) },
    { title: "Rules", cell: (p) => html`<${RuleList} rules=${p} />` },
    {
      cell: (p) => html`
        <${Button} variant="quiet" onClick=${() => editPermissions(role.name, p.vhost)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Remove in ${p.vhost}" onClick=${() => remove(p)} />`,
    },
  ];
  return html`
    <${Card} title="Permissions" actions=${html`<${Button} icon="plus" onClick=${() => editPermissions(role.name)}>Add permissions<//>`}>
      <${Table} columns=${columns} rows=${role.permissions} empty=${html`<${Empty} icon="shield" title="No permissions">The role gives no access to any tenant.<//>`} />
    <//>`;
}

export function Role({ args: [name] }) {
  const result = useApi(path`roles/${name}`);
  const role = [401, 404].includes(result.error?.status) ? null : result.data;
  const buttons =
    role &&
    html`
    <${Button} onClick=${() => editRole(name)}>Edit role<//>
    <${Button} icon="trash" onClick=${() => deleteRole(role)}>Delete<//>`;
  return html`
    <${Page} title=${name} parent=${["Roles", "roles"]} description=${role?.description} badges=${role && html`<${Tags} tags=${role.tags} />`} actions=${buttons}>
      <${Loaded} result=${result}>${() => html`<${Permissions} role=${role} /><${RuleTest} key=${name} role=${name} />`}<//>
    <//>`;
}

/** Revokes the given identity, or asks for its name. */
function revoke(identity) {
  const send = accessSubmitter();
  openForm({
    title: identity ? `Revoke ${identity.name}?` : "Revoke an identity",
    text: "Its logins are refused and its connections are closed. Its MQTT sessions are deleted, with their wills and stored messages.",
    action: "Revoke",
    danger: true,
    fields: [
      !identity && { name: "name", label: "Name", type: "name", placeholder: "ext:authenticator:name", required: true },
    ],
    async submit({ name = identity.name }) {
      const url = path`identities/${name}/revocation`;
      return withMatches(`Revoked ${name}.`, { method: "GET", url }, () => send("PUT", url));
    },
  });
}

function restore({ name }) {
  openForm({
    title: `Restore ${name}?`,
    text: "It can log in again, but not with a token from before the revocation.",
    action: "Restore",
    submit: () => request("DELETE", path`identities/${name}/revocation`).then(() => `Restored ${name}.`),
  });
}

export function Identities() {
  const columns = [
    {
      title: "Name",
      sort: "name",
      cell: (i) =>
        html`<span class="name">${i.name}</span> ${i.revoked && html`<${Badge} title=${i.revoked_at}>revoked<//>`}`,
    },
    numberColumn("Connections", "connections"),
    numberColumn("MQTT sessions", "sessions"),
    numberColumn("Queues", "queues"),
    {
      cell: (i) =>
        html`<${Button} variant="quiet" onClick=${() => (i.revoked ? restore(i) : revoke(i))}>${i.revoked ? "Restore" : "Revoke"}<//>`,
    },
  ];
  return html`
    <${Page} title="External identities" description="Clients of tokens, certificates and the HTTP backend that are connected or revoked, or have queues or sessions."
      actions=${html`<${Button} onClick=${() => revoke()}>Revoke by name<//>`}>
      <${List} url="identities" noun="identities" icon="users-round" columns=${columns} />
    <//>`;
}

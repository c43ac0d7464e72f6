// The quotas of tenants and users, with their usage.
import { hasRole, request, withQuery } from "../api.js";
import { Badge, Button, List, Muted, Page, html } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { bytes, count, rate } from "../format.js";
import { create, openEditor } from "../objects.js";
import { inSelectedVhost } from "../state.js";

const eachUser = ["each-in-vhost", "each"];
const quotas = {
  "max-message-rate": { title: "Messages per second", format: rate, scopes: ["vhost", "user", ...eachUser] },
  "max-byte-rate": {
    title: "Bytes per second",
    format: (n) => `${bytes(n)}/s`,
    scopes: ["vhost", "user", ...eachUser],
  },
  "max-consume-byte-rate": {
    title: "Consumed bytes per second",
    format: (n) => `${bytes(n)}/s`,
    scopes: ["vhost", "user", ...eachUser],
  },
  "max-stored-bytes": { title: "Stored bytes", format: bytes, scopes: ["vhost"] },
  "max-memory": { title: "Memory on each node", format: bytes, scopes: ["vhost"] },
  "max-connections": { title: "Connections", format: count, scopes: ["vhost", "user", ...eachUser] },
  "max-channels": { title: "AMQP channels", format: count, scopes: ["user", ...eachUser] },
  "max-queues": { title: "Queues and topics", format: count, scopes: ["vhost"] },
  "max-sessions": { title: "MQTT sessions", format: count, scopes: ["vhost", "user"] },
  "max-subscriptions": { title: "MQTT subscriptions", format: count, scopes: ["vhost", "user"] },
};

const isSize = (name) => /byte|memory/.test(name);

const limitField = (type, value) => ({
  name: type,
  label: "Limit",
  type,
  required: true,
  unlimited: true,
  value,
  help: type === "size" ? "Such as 10 MB or 1 GiB, or unlimited." : "A number, or unlimited.",
});

const limitType = (name) => (isSize(name) ? "size" : "count");

const bodyOf = ({ vhost, user, each_user }, name, limit) => ({ vhost, user, each_user, limits: { [name]: limit } });

function describeScope({ vhost, user, each_user }) {
  if (each_user) return vhost ? `Each user in ${vhost}` : "Each user";
  return user ? `User ${user}` : `Tenant ${vhost}`;
}

/** Adds a quota for a kind of scope. */
function addQuota(kind, title) {
  openForm({
    title,
    action: "Save",
    fields: [
      ["vhost", "each-in-vhost"].includes(kind) && vhostField(),
      kind === "user" && { name: "user", label: "User", type: "name", required: true },
      {
        name: "name",
        label: "Quota",
        options: Object.fromEntries(
          Object.entries(quotas)
            .filter(([, q]) => q.scopes.includes(kind))
            .map(([name, q]) => [name, q.title]),
        ),
      },
      ...["count", "size"].map((type) => ({ ...limitField(type), when: (v) => limitType(v.name) === type })),
    ],
    async submit({ vhost, user, name, ...limits }) {
      await create(
        "quotas",
        bodyOf({ vhost, user, each_user: eachUser.includes(kind) }, name, limits[limitType(name)]),
      );
      return `Saved ${name}.`;
    },
  });
}

function editQuota(q) {
  const type = limitType(q.name);
  async function load() {
    const rows = await request("GET", withQuery("quotas", { name: `${q.vhost ?? ""}${q.user ?? ""} ${q.name}` }));
    const current = rows.find((row) => row.name === q.name && describeScope(row) === describeScope(q));
    return { current, etag: current?.etag };
  }
  const describeForm = (current, save) => ({
    title: `Edit ${q.name}`,
    text: describeScope(q),
    action: "Save",
    fields: [limitField(type, current.limit)],
    async submit(values) {
      await save(bodyOf(q, q.name, values[type]));
      return `Saved ${q.name}.`;
    },
  });
  openEditor("quotas", describeForm, { load });
}

const removeQuota = (q) =>
  confirm({
    title: `Delete ${q.name}?`,
    text: `${describeScope(q)} is no longer limited by it. A default may take its place.`,
    action: "Delete",
    done: `Deleted ${q.name}.`,
    run: () => request("PUT", "quotas", { body: bodyOf(q, q.name, null) }),
  });

function Usage({ quota: { name, limit, usage } }) {
  if (usage == null) return html`<${Muted}>per user<//>`;
  const percent = limit > 0 ? Math.round((100 * usage) / limit) : 100;
  const tone = percent >= 100 ? "bad" : percent >= 80 ? "warn" : "neutral";
  return html`${quotas[name].format(usage)} ${limit >= 0 && html`<${Badge} tone=${tone}>${percent} %<//>`}`;
}

export function Quotas() {
  const editable = hasRole("administrator");
  const columns = [
    { title: "Applies to", cell: (q) => html`<span class="name">${describeScope(q)}</span>` },
    { title: "Quota", sort: "name", cell: (q) => html`${quotas[q.name].title} <${Muted}>${q.name}<//>` },
    { title: "Limit", cell: (q) => (q.limit < 0 ? "Unlimited" : quotas[q.name].format(q.limit)) },
    { title: "Usage", cell: (q) => html`<${Usage} quota=${q} />` },
    editable && {
      cell: (q) => html`
        <${Button} variant="quiet" onClick=${() => editQuota(q)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Delete ${q.name}" onClick=${() => removeQuota(q)} />`,
    },
  ];
  const actions =
    editable &&
    html`
    <${Button} variant="primary" icon="plus" onClick=${() => addQuota("vhost", "Set a quota of a tenant")}>Tenant<//>
    <${Button} icon="plus" onClick=${() => addQuota("user", "Set a quota of a user")}>User<//>
    <${Button} icon="plus" onClick=${() => addQuota("each-in-vhost", "Set a default for each user in a tenant")}>Each user in a tenant<//>
    <${Button} icon="plus" onClick=${() => addQuota("each", "Set a default for each user")}>Each user<//>`;
  return html`
    <${Page} title="Quotas" description="Quotas limit what a tenant or a user may publish, store and open, in the whole cluster. Those of users apply in every tenant.">
      <${List} url=${`${inSelectedVhost("quotas")}?with_users=true`} noun="quotas" icon="pause" columns=${columns} actions=${actions}
        rowKey=${(q) => `${describeScope(q)}\0${q.name}`} />
    <//>`;
}

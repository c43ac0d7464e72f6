// Routes from topics to MQTT and to exchanges.
import { hasRole, path } from "../api.js";
import { Badge, Button, Link, List, Muted, Page, html, numberColumn, vhostColumn } from "../components.js";
import { openForm, vhostField } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { create, openEditor } from "../objects.js";
import { inSelectedVhost } from "../state.js";

const toExchange = (route) => route?.exchange !== undefined;

const createRoute = () => openForm(routeForm(null, (body, url) => create(url, body)));

const editRoute = ({ vhost, name }) => openEditor(path`routes/${vhost}/${name}`, routeForm);

/** old is null for a new route. */
function routeForm(old, save) {
  const admin = hasRole("administrator");
  return {
    tenant: old?.vhost,
    title: old ? `Edit ${old.name}` : "Create a route",
    text: admin
      ? "The route publishes with the permissions of its user."
      : "The route publishes with your permissions.",
    action: "Save",
    fields: [
      !old && { name: "name", label: "Name", type: "name", required: true },
      !old && vhostField(),
      { name: "topic", label: "Topic", value: old?.topic, required: true, readOnly: Boolean(old) },
      {
        name: "to",
        label: "Destination",
        value: toExchange(old) ? "exchange" : "mqtt",
        options: { mqtt: "MQTT", exchange: "An exchange" },
      },
      {
        name: "exchange",
        label: "Exchange",
        value: old?.exchange,
        when: (v) => v.to === "exchange",
        help: "Leave empty for the default exchange.",
      },
      {
        name: "template",
        label: "Template",
        value: old?.template,
        placeholder: "dev/{key}/cmd",
        help: "The MQTT topic or routing key, with {key} and {header.NAME} taken from each record.",
      },
      { name: "qos", label: "QoS", value: String(old?.qos ?? 1), options: { 0: "0", 1: "1", 2: "2" } },
      {
        name: "retain",
        label: "Retain the messages",
        type: "checkbox",
        value: old?.retain ?? false,
        when: (v) => v.to === "mqtt",
      },
      {
        name: "dead_letter",
        label: "Dead-letter queue",
        value: old?.dead_letter,
        help: "Without one, unusable records are counted and logged.",
      },
      admin && { name: "user", label: "User", value: old?.user, help: "Leave empty to use your own." },
      !old && { name: "from_beginning", label: "Start at the oldest record", type: "checkbox", value: false },
    ],
    async submit({ name = old.name, vhost = old.vhost, to, exchange, qos, retain, ...rest }) {
      const body = { ...rest, qos: Number(qos), ...(to === "mqtt" ? { retain } : { exchange }) };
      await save(body, path`routes/${vhost}/${name}`);
      return `Saved ${name}.`;
    },
  };
}

function deleteRoute(r) {
  confirmDiscard({
    title: `Delete ${r.name}?`,
    vhost: r.vhost,
    action: "Delete",
    url: path`routes/${r.vhost}/${r.name}`,
    done: `Deleted ${r.name}`,
  });
}

function State({ route: r }) {
  if (r.state === "down") return html`<${Badge} tone="bad">Down<//>`;
  if (r.state === "blocked") return html`<${Badge} tone="bad">Blocked<//> <${Muted}>${r.reason}<//>`;
  return html`<${Badge} tone="good">Running<//> ${r.last_rejection && html`<${Muted}>Last rejected: ${r.last_rejection}<//>`}`;
}

export function Routes() {
  const editable = hasRole("policymaker");
  const columns = [
    { title: "Name", sort: "name", cell: (r) => html`<span class="name">${r.name}</span>` },
    vhostColumn(),
    { title: "Topic", sort: "topic", cell: (r) => html`<${Link} to=${["topics", r.vhost, r.topic]}>${r.topic}<//>` },
    {
      title: "Destination",
      cell: (r) => html`${toExchange(r) ? r.exchange || "Default exchange" : "MQTT"} <code>${r.template}</code>`,
    },
    { title: "State", sort: "state", cell: (r) => html`<${State} route=${r} />` },
    numberColumn("Lag", "lag"),
    numberColumn("Routed", "routed"),
    numberColumn("Rejected", "rejected"),
    editable && {
      cell: (r) => html`
        <${Button} variant="quiet" onClick=${() => editRoute(r)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Delete ${r.name}" onClick=${() => deleteRoute(r)} />`,
    },
  ];
  return html`
    <${Page} title="Routes" description="A route publishes the records of a topic to MQTT or to an exchange.">
      <${List} url=${inSelectedVhost("routes")} noun="routes" icon="send" columns=${columns}
        actions=${editable && html`<${Button} variant="primary" icon="plus" onClick=${createRoute}>Create route<//>`} />
    <//>`;
}

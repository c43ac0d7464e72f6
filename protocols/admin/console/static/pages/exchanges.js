// Exchanges and bindings.
import { path, request, useApi, withQuery } from "../api.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Facts,
  Link,
  List,
  Loaded,
  Muted,
  Page,
  Pairs,
  Stats,
  Table,
  Tabs,
  html,
  numberColumn,
  vhostColumn,
} from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { exchangeID } from "../flow/model.js";
import { count, rate } from "../format.js";
import { create } from "../objects.js";
import { Allowed, AllowedToCreate } from "../permissions.js";
import { href, inSelectedVhost, navigate, route } from "../state.js";
import { ExchangeLog } from "./exchange-log.js";
import { FlowLink } from "./flow.js";
import { publishMessage } from "./messages.js";
import { TopicKey } from "./topic-key.js";

const maxListedBindings = 500;

/** Paths cannot hold the default exchange's empty name. */
const exchangeName = (name) => name || "amq.default";
const pageOf = (type) => (type === "queue" ? "queues" : "exchanges");

function addBinding({ vhost, queue, exchange }) {
  openForm({
    title: "Add a binding",
    tenant: vhost,
    action: "Bind",
    fields: [
      { name: "source", label: "From exchange", value: exchange, readOnly: Boolean(exchange), required: true },
      exchange && { name: "type", label: "Destination type", options: { q: "Queue", e: "Exchange" } },
      { name: "destination", label: "Destination", value: queue, readOnly: Boolean(queue), required: true },
      {
        name: "key",
        label: "Routing key",
        help: ({ source, key }) =>
          source === "amq.topic" ? html`<${TopicKey} value=${key} />` : "To receive MQTT messages, bind to amq.topic.",
      },
      { name: "args", label: "Arguments", type: "json" },
    ],
    async submit({ source, type = "q", destination, key, args }) {
      await request("POST", path`bindings/${vhost}/e/${source}/${type}/${destination}`, {
        body: { routing_key: key, arguments: args },
      });
      return `Bound ${destination} to ${source}.`;
    },
  });
}

function unbind(b) {
  confirm({
    title: "Remove the binding?",
    tenant: b.vhost,
    text: `${b.destination} will no longer receive messages from ${b.source}${b.routing_key && ` with the key ${b.routing_key}`}.`,
    action: "Unbind",
    done: "Removed the binding.",
    run: () =>
      request(
        "DELETE",
        path`bindings/${b.vhost}/e/${b.source}/${b.destination_type[0]}/${b.destination}/${b.properties_key}`,
      ),
  });
}

/** Shows the bindings at url, which lead to queue or come from exchange. */
export function Bindings({ vhost, url, queue, exchange, readOnly, title = "Bindings" }) {
  const result = useApi(withQuery(url, { page: 1, page_size: maxListedBindings }), 15000);
  const columns = [
    {
      title: "From",
      cell: (b) => html`<${Link} to=${["exchanges", vhost, exchangeName(b.source)]}>${exchangeName(b.source)}<//>`,
    },
    { title: "Routing key", cell: (b) => html`<code>${b.routing_key}</code>` },
    {
      title: "To",
      cell: (b) =>
        html`<${Link} to=${[pageOf(b.destination_type), vhost, b.destination]}>${b.destination}<//>${b.destination_type === "exchange" && html`<${Muted}> (exchange)<//>`}`,
    },
    { title: "Arguments", cell: (b) => html`<${Pairs} of=${b.arguments} />` },
    {
      cell: (b) =>
        b.source &&
        !readOnly &&
        html`<${Allowed} vhost=${vhost} read=${{ exchange: b.source }} write=${{ [b.destination_type]: b.destination }}><${Button} variant="quiet" icon="trash" label="Unbind ${b.destination} from ${b.source}" onClick=${() => unbind(b)} /><//>`,
    },
  ];
  const needs = queue ? { write: { queue }, read: { vhost: "" } } : { write: { vhost: "" }, read: { exchange } };
  const canBind = !readOnly && (queue || (exchange && exchange !== "amq.default"));
  return html`
    <${Card} title=${title} actions=${canBind && html`<${Allowed} vhost=${vhost} ...${needs}><${Button} icon="plus" onClick=${() => addBinding({ vhost, queue, exchange })}>Add binding<//><//>`}>
      <${Loaded} result=${result}>${({ items, total_count }) => html`
        <${Table} columns=${columns} rows=${items} empty=${html`<${Empty} icon="git-fork" title="No bindings" />`} />
        ${total_count > items.length && html`<div class="card-footer">Showing ${items.length} of ${count(total_count)} bindings.</div>`}`}
      <//>
    <//>`;
}

async function createExchange() {
  const types = await request("GET", "overview?columns=exchange_types").then(
    (o) => o.exchange_types.map((t) => t.name),
    () => ["direct", "fanout", "topic", "headers"],
  );
  openForm({
    title: "Create an exchange",
    action: "Create",
    fields: [
      { name: "name", label: "Name", type: "name", required: true },
      vhostField(),
      { name: "type", label: "Type", options: Object.fromEntries(types.map((type) => [type, type])) },
      { name: "durable", label: "Durable", type: "checkbox", value: true },
      { name: "auto_delete", label: "Delete after the last binding is removed", type: "checkbox" },
      { name: "internal", label: "Internal: receives messages only from other exchanges", type: "checkbox" },
      { name: "arguments", label: "Arguments", type: "json", placeholder: '{"alternate-exchange": "unrouted"}' },
    ],
    async submit({ name, vhost, ...body }) {
      await create(path`exchanges/${vhost}/${name}`, body);
      return `Created exchange ${name}.`;
    },
  });
}

function ExchangeFeatures({ exchange: x }) {
  return html`
    <span class="badges">
      <${Badge} tone="amqp">${x.type}<//>
      ${!x.durable && html`<${Badge} tone="warn">transient<//>`}
      ${x.auto_delete && html`<${Badge}>auto-delete<//>`}
      ${x.internal && html`<${Badge}>internal<//>`}
      ${x.log && html`<${Badge} tone="kafka" title="Logged to ${x.log.topic}">logged<//>`}
      ${x.policy && html`<${Badge} tone="accent" title="Policy">${x.policy}<//>`}
    </span>`;
}

export function Exchanges() {
  const columns = [
    {
      title: "Name",
      sort: "name",
      cell: (x) => html`<${Link} to=${["exchanges", x.vhost, exchangeName(x.name)]}>${exchangeName(x.name)}<//>`,
    },
    vhostColumn(),
    { title: "Type", sort: "type", cell: (x) => html`<${ExchangeFeatures} exchange=${x} />` },
    numberColumn("In", "message_stats.publish_in_details.rate", rate),
    numberColumn("Out", "message_stats.publish_out_details.rate", rate),
  ];
  return html`
    <${Page} title="Exchanges" description="Exchanges route messages to queues. MQTT publishes enter through amq.topic."
      actions=${html`<${AllowedToCreate}><${Button} variant="primary" icon="plus" onClick=${createExchange}>Create exchange<//><//>`}>
      <${List} url=${inSelectedVhost("exchanges")} noun="exchanges" icon="git-fork" columns=${columns} />
    <//>`;
}

export function Exchange({ args: [vhost, name] }) {
  const url = path`exchanges/${vhost}/${name}`;
  const result = useApi(url);
  const remove = () =>
    confirmDiscard({
      title: `Delete ${name}?`,
      vhost,
      action: "Delete",
      url,
      done: `Deleted ${name}`,
      after: () => navigate("exchanges"),
    });
  const actions =
    result.data &&
    html`
    <${FlowLink} vhost=${vhost} id=${exchangeID(name)} />
    <${Button} icon="search" onClick=${() => (location.hash = withQuery(href("route-test"), { vhost, exchange: name }))}>Test a routing key<//>
    ${!result.data.internal && html`<${Allowed} vhost=${vhost} write=${{ exchange: name }}><${Button} variant="primary" icon="send" onClick=${() => publishMessage({ vhost, exchange: name })}>Publish<//><//>`}
    ${!name.startsWith("amq.") && html`<${Allowed} vhost=${vhost} configure=${{ exchange: name }}><${Button} icon="trash" onClick=${remove}>Delete<//><//>`}`;
  return html`
    <${Page} title=${name} parent=${["Exchanges", "exchanges"]} badges=${result.data && html`<${ExchangeFeatures} exchange=${result.data} />`} actions=${actions}>
      <${Loaded} result=${result}>${(x) => html`
        <${Stats} items=${[
          ["Rate in", rate(x.message_stats?.publish_in_details.rate), `${count(x.message_stats?.publish_in)} in total`],
          [
            "Rate out",
            rate(x.message_stats?.publish_out_details.rate),
            `${count(x.message_stats?.publish_out)} in total`,
          ],
        ]} />
        <${ExchangeLog} exchange=${x} />
        <${Tabs} tabs=${{
          outgoing: [
            "Outgoing",
            () =>
              html`<${Bindings} title="Bindings from this exchange" vhost=${vhost} url="${url}/bindings/source" exchange=${name} />`,
          ],
          incoming: [
            "Incoming",
            () =>
              html`<${Bindings} title="Bindings to this exchange" vhost=${vhost} url="${url}/bindings/destination" />`,
          ],
          settings: [
            "Settings",
            () => html`
            <${Card}><${Facts} items=${[["Tenant", vhost], ["Type", x.type], ["Arguments", html`<${Pairs} of=${x.arguments} />`], ["Policy", x.policy]]} /><//>`,
          ],
        }} />`}
      <//>
    <//>`;
}

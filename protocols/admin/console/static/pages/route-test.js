// Shows where a routing key or MQTT topic leads, without publishing.
import { useLayoutEffect, useRef } from "../lib/preact-hooks.js";
import { path, useApi, withQuery } from "../api.js";
import {
  Alert,
  Badge,
  Button,
  Card,
  Choice,
  Empty,
  Link,
  Loaded,
  Muted,
  Page,
  Pairs,
  Table,
  TenantChoice,
  html,
} from "../components.js";
import { route, setQuery, usePageTenant } from "../state.js";
import { ExactName, SubscriptionFilter } from "./subscription-denial.js";

const kinds = {
  queue: ["Queue", "queues"],
  share: ["Share group", "queues"],
  topic: ["Topic", "topics"],
  exchange_log: ["Exchange log", "topics"],
};
const ways = { binding: "A binding", name: "Its name", filter: "Its topic filter" };
const storages = { session: "The session", share: "Its share group", memory: "Nowhere: delivered from memory" };

function Result({ vhost, url, client, exchange }) {
  const result = useApi(url, 0);
  const destinations = [
    { title: "Name", cell: (d) => html`<${Link} to=${[kinds[d.kind][1], vhost, d.name]}>${d.name}<//>` },
    { title: "Kind", cell: (d) => kinds[d.kind][0] },
    {
      title: "Reached by",
      cell: (d) =>
        html`${d.kind === "exchange_log" ? `The exchange ${d.via}` : ways[d.via]} ${d.withheld && html`<${Badge} tone="warn">withheld by its user’s permissions<//>`}`,
    },
  ];
  const steps = [
    {
      title: "From exchange",
      cell: (s) =>
        html`<${Link} to=${["exchanges", vhost, s.source || "amq.default"]}>${s.source || "amq.default"}<//>`,
    },
    {
      title: "Binding key",
      cell: (s) =>
        s.alternate
          ? html`<${Muted}>No binding matches: alternate exchange<//>`
          : html`<${ExactName} name=${s.routing_key} />`,
    },
    {
      title: "To",
      cell: (s) =>
        html`<${Link} to=${[s.destination_type + "s", vhost, s.destination]}>${s.destination}<//>${s.destination_type === "exchange" && html`<${Muted}> (exchange)<//>`}`,
    },
    { title: "Arguments", cell: (s) => html`<${Pairs} of=${s.arguments} />` },
  ];
  const subscriptions = [
    {
      title: "Client ID",
      cell: (s) =>
        s.client_id
          ? html`<${Link} to=${["sessions", vhost, s.client_id]}>${s.client_id}<//>`
          : html`<${Muted}>Shared<//>`,
    },
    { title: "Filter", cell: (s) => html`<${SubscriptionFilter} subscription=${s} />` },
    { title: "QoS", cell: (s) => s.client_id && s.qos },
    { title: "User", cell: (s) => s.user },
    {
      title: "State",
      cell: (s) =>
        s.client_id && (s.connected ? html`<${Badge} tone="good">connected<//>` : html`<${Badge}>offline<//>`),
    },
    {
      title: "Stored in",
      cell: (s) => html`<${Muted}>${storages[s.storage]}<//>`,
    },
  ];
  const noSubscription = html`
    <${Empty} icon="radio-tower" title=${client ? `No subscription of ${client} matches` : "No subscription matches"}>
      A refused subscription or a disconnect shows in the <${Link} to=${["events"]} query=${{ search: client }}>client events<//>.
    <//>`;
  if (exchange && result.error?.status === 404)
    return html`<${Alert}>The exchange “${exchange}” does not exist in tenant ${vhost}. See <${Link} to=${["exchanges"]}>the exchanges<//>.<//>`;
  return html`
    <${Loaded} result=${result}>${(r) => html`
      ${r.incomplete && html`<${Alert} tone="warning">The result is incomplete. Enter a client ID to look for one client’s subscriptions.<//>`}
      ${r.refused && html`<${Alert}>The publish is refused. ${r.refused}<//>`}
      ${r.skipped.map((s) => html`<${Alert} tone="warning"><strong>Skipped ${s.name}.</strong> ${s.reason} ${s.decision && `It needs ${s.decision}.`} ${s.advice}<//>`)}
      <${Card} title="Queues, topics and shared subscriptions">
        <${Table} columns=${destinations} rows=${r.destinations} empty=${html`<${Empty} title="None would store the message" />`} />
      <//>
      ${r.nearest_subscriptions && html`<${Card} title="Nearest subscriptions" note="None of them matches. The most similar filter comes first."><${Table} columns=${subscriptions} rows=${r.nearest_subscriptions} /><//>`}
      ${r.nearest_bindings && html`<${Card} title="Nearest bindings" note="None of them matches. The most similar key comes first."><${Table} columns=${steps} rows=${r.nearest_bindings} /><//>`}
      ${r.steps.length > 0 && html`<${Card} title="Bindings followed"><${Table} columns=${steps} rows=${r.steps} /><//>`}
      <${Card} title="MQTT subscriptions"><${Table} columns=${subscriptions} rows=${r.subscriptions} empty=${noSubscription} /><//>`}
    <//>`;
}

function Field({ label, name, ...attributes }) {
  return html`<label class="form-label">${label}<input class="form-control form-control-sm" name=${name} spellcheck=${false} autocomplete="off" ...${attributes} /></label>`;
}

export function RouteTest() {
  const { query } = route.use();
  const { exchange, key, headers, user, client, run } = query;
  const vhost = usePageTenant();
  const amqp = Boolean(exchange);
  const target = amqp ? { exchange, routing_key: key } : { mqtt_topic: key };
  const url = run && withQuery(path`route-test/${vhost}`, { ...target, headers, user, client_id: client });

  const form = useRef();
  useLayoutEffect(() => {
    for (const input of form.current.querySelectorAll("input")) input.value = query[input.name] ?? "";
  }, [exchange, key, headers, user, client]);

  function onSubmit(event) {
    event.preventDefault();
    setQuery({ ...Object.fromEntries(new FormData(event.target)), run: Date.now() });
  }
  return html`
    <${Page} title="Route test" description="See where a message would go. Nothing is published. Name a user to apply that publisher’s permissions.">
      <${Card}>
        <div class="toolbar">
          <${Choice} label="Protocol" options=${{ mqtt: "MQTT topic", amqp: "AMQP routing key" }} value=${amqp ? "amqp" : "mqtt"}
            onChange=${(choice) => setQuery({ exchange: choice === "amqp" ? exchange || "amq.topic" : null, run: null })} />
          <${TenantChoice} vhost=${vhost} />
        </div>
        <form class="inline-form" ref=${form} onSubmit=${onSubmit}>
          ${amqp && html`<${Field} label="Exchange" name="exchange" required />`}
          <${Field} label=${amqp ? "Routing key" : "Topic"} name="key" required=${!amqp} />
          <${Field} label="Headers" name="headers" placeholder='{"region": "eu"}' />
          <${Field} label="User" name="user" placeholder="All permissions" />
          <${Field} label="Client ID" name="client" placeholder="All clients" />
          <${Button} type="submit" variant="primary" icon="search">Test<//>
        </form>
      <//>
      ${url && html`<${Result} key=${url + run} vhost=${vhost} url=${url} client=${client} exchange=${exchange} />`}
    <//>`;
}

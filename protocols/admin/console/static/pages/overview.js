// The start page: totals, charts, the deepest queues and the nodes.
import { useRef } from "../lib/preact-hooks.js";
import { hasRole, request, useApi, usePolling } from "../api.js";
import { Chart, useSamples } from "../chart.js";
import {
  Alert,
  Card,
  Choice,
  Empty,
  Link,
  Loaded,
  Muted,
  Page,
  Stats,
  Table,
  html,
  numberColumn,
} from "../components.js";
import { age, count, duration, plural, protocolNames, rate } from "../format.js";
import { inSelectedVhost, route, selectedVhost, setQuery } from "../state.js";
import { Nodes } from "./cluster.js";
import { FirstSteps, firstStepsDismissed } from "./first-steps.js";
import { Problems } from "./problems.js";

const ranges = { 300: "5 min", 900: "15 min", 3600: "1 hour" };

const depthSeries = [
  { label: "Ready", color: "accent", value: (point) => point.messages_ready },
  { label: "Unacknowledged", color: "warn", value: (point) => point.messages_unacknowledged },
];

function byProtocol(field, protocols) {
  return protocols.map((name) => ({
    label: protocolNames[name],
    color: name,
    value: (point) => point.protocols[name]?.[field] ?? 0,
  }));
}

/** Charts of the broker's own history. After the first request only new points are transferred. */
function BrokerCharts({ seconds }) {
  const known = useRef([]);
  const { data: points = [] } = usePolling(async (signal) => {
    const added = await request("GET", `history?since=${known.current.at(-1)?.timestamp ?? 0}`, { signal });
    known.current = [...known.current, ...added].slice(-720);
    return known.current;
  }, []);
  const common = { points, seconds };
  const protocols = ["amqp", "amqp10", "mqtt", "kafka"];
  if (points.some((point) => point.protocols.stomp)) protocols.push("stomp"); // it is off by default
  return html`
    <div class="columns">
      <${Chart} title="Published" series=${byProtocol("publish_rate", [...protocols, "http"])} format=${rate} ...${common} />
      <${Chart} title="Delivered" series=${byProtocol("deliver_rate", protocols)} format=${rate} ...${common} />
      <${Chart} title="Queued messages" series=${depthSeries} ...${common} />
      <${Chart} title="Connections" series=${byProtocol("connections", protocols)} ...${common} />
    </div>`;
}

/** Charts for users who may not see broker-wide history. They start when the page is opened. */
function OwnCharts({ overview, seconds }) {
  const points = useSamples(overview, (o) => ({ ...o.queue_totals, ...o.message_stats }));
  const rates = [
    { label: "Published", color: "accent", value: (point) => point.publish_details.rate },
    { label: "Delivered", color: "good", value: (point) => point.deliver_get_details.rate },
  ];
  return html`
    <div class="columns">
      <${Chart} title="Message rates" series=${rates} format=${rate} points=${points} seconds=${seconds} />
      <${Chart} title="Queued messages" series=${depthSeries} points=${points} seconds=${seconds} />
    </div>`;
}

function DeepestQueues() {
  const result = useApi(
    `${inSelectedVhost("queues")}?page=1&page_size=5&sort=messages&sort_reverse=true&columns=name,vhost,messages,consumers`,
    15000,
  );
  const columns = [
    { title: "Queue", cell: (q) => html`<${Link} to=${["queues", q.vhost, q.name]}>${q.name}<//>` },
    numberColumn("Consumers", "consumers"),
    numberColumn("Messages", "messages"),
  ];
  return html`
    <${Card} title="Deepest queues">
      <${Loaded} result=${result}>${({ items }) => html`
        <${Table} columns=${columns} rows=${items.filter((q) => q.messages)} empty=${html`<${Empty} title="No messages are waiting" />`} />`}
      <//>
    <//>`;
}

function Missing({ overview: { missing_nodes = [], missing_data_groups = [] } }) {
  const names = [...missing_nodes, ...missing_data_groups.map((id) => `data group ${id}`)];
  return (
    names.length > 0 &&
    html`<${Alert} tone="warning">No answer from ${names.join(", ")}. The totals may be out of date.<//>`
  );
}

/** Leads from the figure of unroutable messages to the route test of an example. */
function UnroutedExample({ example: { vhost, mqtt_topic: key, timestamp } }) {
  const shown = key.length > 200 ? key.slice(0, 200) + "…" : key;
  return html`
    <p class="unrouted mb-0">
      <${Muted}>An MQTT message on <code>${shown}</code> in tenant <code>${vhost}</code> reached nobody ${age(timestamp)}. <//>
      <${Link} to=${["route-test"]} query=${{ vhost, key, run: 1 }}>See why<//>
    </p>`;
}

export function Overview() {
  const result = useApi("overview");
  const { query } = route.use();
  const range = Object.hasOwn(ranges, query.range) ? query.range : "300";
  const isDismissed = firstStepsDismissed.use();
  const monitor = hasRole("monitoring");
  const o = result.data;
  const nodes = useApi(monitor ? "nodes?columns=name,running" : null, 10000).data;
  const nodesUp = nodes ? ` · ${nodes.filter((n) => n.running).length} of ${plural(nodes.length, "node")} up` : "";
  const mayBeUnused = monitor && o?.object_totals.queues === 0 && o.object_totals.connections === 0;
  const topics = useApi(mayBeUnused ? "topics?page=1&page_size=1&columns=name" : null);
  const isUnused = mayBeUnused && !isDismissed && !topics.error && !topics.data?.total_count;
  const charts = monitor
    ? html`<${BrokerCharts} seconds=${Number(range)} />`
    : html`<${OwnCharts} overview=${o} seconds=${Number(range)} />`;
  return html`
    <${Page} title="Overview" description=${o && `${o.product_name} ${o.product_version} · ${o.node} · up ${duration(o.uptime)}${nodesUp}`}
      actions=${!isUnused && html`<${Choice} label="Time range" options=${ranges} value=${range} onChange=${(seconds) => setQuery({ range: seconds })} />`}>
      <${Problems} />
      <${Loaded} result=${result}>${({ message_stats: stats, queue_totals: depth, object_totals: objects }) => html`
        <${Missing} overview=${o} />
        ${selectedVhost.get() && html`<p><${Muted}>The totals and charts cover all tenants that you can see.<//></p>`}
        <${Stats} items=${[
          ["Publish rate", rate(stats.publish_details.rate), `${count(stats.publish)} in total`],
          ["Delivery rate", rate(stats.deliver_get_details.rate), `${rate(stats.redeliver_details.rate)} redelivered`],
          monitor && [
            "Unroutable rate",
            rate(
              stats.drop_unroutable_details.rate == null
                ? null
                : stats.drop_unroutable_details.rate + stats.return_unroutable_details.rate,
            ),
            `${count(stats.drop_unroutable)} dropped, ${count(stats.return_unroutable)} returned`,
          ],
          ["Ready messages", count(depth.messages_ready), `${count(depth.messages_unacknowledged)} unacknowledged`],
          ["Queues", count(objects.queues), plural(objects.exchanges, "exchange")],
          ["Connections", count(objects.connections), plural(objects.consumers, "consumer")],
        ]} />
        ${o.unroutable_example && html`<${UnroutedExample} example=${o.unroutable_example} />`}
        ${monitor && !isDismissed && html`<${FirstSteps} listeners=${o.listeners} />`}
        ${!isUnused && charts}
        <div class="columns"><${DeepestQueues} />${monitor && html`<${Nodes} />`}</div>`}
      <//>
    <//>`;
}

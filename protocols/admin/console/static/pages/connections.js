// Client connections of all protocols.
import { path, request, useApi } from "../api.js";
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
  Table,
  asText,
  html,
  numberColumn,
  vhostColumn,
} from "../components.js";
import { openForm } from "../dialogs.js";
import { bytes, count, dateTime, duration, rate } from "../format.js";
import { mayManageClientOf } from "../permissions.js";
import { navigate, route, selectedVhost } from "../state.js";

const isTable = (value) => value?.constructor === Object;
const byteRate = (n) => (n == null ? rate(n) : `${bytes(Math.round(n))}/s`);
const clientName = (c) => c.client_id || c.user_provided_name || asText(c.client_properties.product ?? "");

function ProtocolVersion({ connection: c }) {
  return html`<span class="badges"><${Badge} tone=${c.protocol.split(" ")[0].toLowerCase()}>${c.protocol}<//>${c.ssl && html`<${Badge} tone="good">TLS<//>`}</span>`;
}

function close(c) {
  const client = [
    `The client ${clientName(c)}`.trim(),
    c.user && `of the user ${c.user}`,
    `at ${c.peer_host}:${c.peer_port}`,
  ];
  openForm({
    title: "Close the connection?",
    tenant: c.vhost,
    text: `${client.filter(Boolean).join(" ")} is disconnected, and its unacknowledged messages are redelivered. It may reconnect.`,
    action: "Close connection",
    danger: true,
    async submit() {
      const headers = { "X-Reason": "Closed from the web console" };
      const outcome = await request("DELETE", path`connections/${c.name}`, { headers }).then(
        () => "Closed the connection.",
        (error) => (error.status === 404 ? "The connection had ended already." : Promise.reject(error)),
      );
      if (route.get().segments.length > 1) navigate("connections");
      return outcome;
    },
  });
}

export function Connections() {
  const vhost = selectedVhost.get();
  const columns = [
    {
      title: "Address",
      sort: "name",
      cell: (c) => html`<${Link} to=${["connections", c.name]}>${c.peer_host}:${c.peer_port}<//>`,
    },
    { title: "Client", cell: (c) => html`<span class="name">${clientName(c)}</span>` },
    { title: "Protocol", sort: "protocol", cell: (c) => html`<${ProtocolVersion} connection=${c} />` },
    { title: "User", sort: "user", cell: (c) => c.user },
    vhostColumn(),
    { title: "Node", sort: "node", cell: (c) => html`<${Muted}>${c.node}<//>` },
    numberColumn("Consumers", "consumer_count"),
    numberColumn("From client", "recv_oct_details.rate", byteRate),
    numberColumn("To client", "send_oct_details.rate", byteRate),
    numberColumn("Connected", "connected_at", (at) => `${duration(Date.now() - at)} ago`),
    {
      cell: (c) =>
        mayManageClientOf(c.user) &&
        html`<${Button} variant="quiet" icon="unplug" label="Close ${c.name}" onClick=${() => close(c)} />`,
    },
  ];
  return html`
    <${Page} title="Connections" description="The clients of all protocols, on all nodes.">
      <${List} url=${vhost ? path`vhosts/${vhost}/connections` : "connections"} noun="connections" icon="plug"
        searchParameter="search" columns=${columns} />
    <//>`;
}

function Channels({ name }) {
  const columns = [
    { title: "Channel", cell: (ch) => ch.number },
    {
      title: "Mode",
      cell: (ch) => (ch.confirm && "Confirms") || (ch.transactional && "Transactions") || html`<${Muted}>Default<//>`,
    },
    numberColumn("Consumers", "consumer_count"),
    numberColumn("Prefetch", "prefetch_count"),
    numberColumn("Unacked", "messages_unacknowledged"),
    numberColumn("Publish", "message_stats.publish_details.rate", rate),
    numberColumn("Deliver", "message_stats.deliver_get_details.rate", rate),
  ];
  return html`
    <${Card} title="Channels">
      <${Loaded} result=${useApi(path`connections/${name}/channels`)}>${(rows) => html`
        <${Table} columns=${columns} rows=${rows} empty=${html`<${Empty} title="No open channels" />`} />
        <${Links} channels=${rows} />`}
      <//>
    <//>`;
}

// Links lists the links of an AMQP 1.0 connection, whose sessions are its channels.
function Links({ channels }) {
  const rows = channels.flatMap((ch) => (ch.links ?? []).map((link) => ({ ...link, channel: ch.number })));
  const columns = [
    { title: "Link", cell: (link) => html`<span class="name">${link.name}</span>` },
    { title: "Channel", cell: (link) => link.channel },
    { title: "Client's role", cell: (link) => link.role },
    { title: "Address", cell: (link) => link.address || html`<${Muted}>In each message<//>` },
  ];
  return rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} />`;
}

export function Connection({ args: [name] }) {
  const result = useApi(path`connections/${name}`);
  const c = result.data;
  return html`
    <${Page} title=${name} parent=${["Connections", "connections"]} badges=${c && html`<${ProtocolVersion} connection=${c} />`}
      actions=${c && mayManageClientOf(c.user) && html`<${Button} icon="unplug" onClick=${() => close(c)}>Close connection<//>`}>
      <${Loaded} result=${result}>${() => html`
        <div class="columns">
          <${Card} title="Connection">
            <${Facts} items=${[
              [
                "Client",
                c.protocol.startsWith("MQTT")
                  ? html`<${Link} to=${["sessions", c.vhost, c.client_id]}>${c.client_id}<//>`
                  : clientName(c),
              ],
              ["User", c.user],
              ["Authentication", c.auth_mechanism],
              ["Tenant", c.vhost],
              ["Node", c.node],
              ["State", c.state],
              ["Connected at", dateTime(c.connected_at)],
              ["Heartbeat", c.timeout ? duration(c.timeout * 1000) : null],
              ["Consumers", count(c.consumer_count)],
              ["Received", c.recv_oct && `${bytes(c.recv_oct)}, ${byteRate(c.recv_oct_details.rate)}`],
              ["Sent", c.send_oct && `${bytes(c.send_oct)}, ${byteRate(c.send_oct_details.rate)}`],
            ]} />
          <//>
          <${Card} title="Client properties">
            ${
              Object.keys(c.client_properties).length
                ? html`<${Facts} items=${Object.entries(c.client_properties).map(([key, value]) => [key, isTable(value) ? html`<${Pairs} of=${value} />` : asText(value)])} />`
                : html`<${Empty} title="The client sent none" />`
            }
          <//>
        </div>
        ${c.protocol.startsWith("AMQP") && html`<${Channels} name=${name} />`}`}
      <//>
    <//>`;
}

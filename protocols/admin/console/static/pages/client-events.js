// Recent connects, disconnects and refusals of clients.
import { useState } from "../lib/preact-hooks.js";
import { hasRole, useApi, withQuery } from "../api.js";
import {
  Badge,
  Card,
  Cut,
  Empty,
  Link,
  Loaded,
  Muted,
  Page,
  Protocol,
  Search,
  Table,
  html,
  vhostColumn,
} from "../components.js";
import { count, dateTime } from "../format.js";
import { route, selectedVhost, setQuery } from "../state.js";

const shownAtFirst = 200;
const maxShown = 1000; // the API's limit
const kinds = {
  connected: ["Connected", "good"],
  disconnected: ["Disconnected", "neutral"],
  login_refused: ["Login refused", "bad"],
  subscribe_refused: ["Subscribe refused", "bad"],
  publish_refused: ["Publish refused", "bad"],
  request_refused: ["Request refused", "warn"],
  delivery_denied: ["Delivery denied", "bad"],
  session_deleted: ["Session deleted", "warn"],
};

function Kind({ event: e }) {
  const [label, tone] = kinds[e.event] ?? [e.event];
  return html`<span class="text-nowrap"><${Badge} tone=${tone}>${label}<//>${e.count > 1 && html` <${Muted}>×${count(e.count)}<//>`}</span>`;
}

function EventTable({ filter }) {
  const [shown, setShown] = useState(shownAtFirst);
  const result = useApi(withQuery("client-events", { ...filter, count: shown }));
  const columns = [
    {
      title: "Time",
      cell: (e) =>
        html`<span class="text-nowrap" title="On ${e.node}"><${Muted}>${dateTime(e.timestamp).slice(0, 19)}<//></span>`,
    },
    { title: "Event", cell: (e) => html`<${Kind} event=${e} />` },
    !filter.client_id && {
      title: "Client",
      cell: (e) => html`<span class="d-flex gap-2 align-items-center text-nowrap"><${Protocol} name=${e.protocol} />
        <span class="event-name" title=${e.client_id}><${Link} to=${["events"]} query=${{ search: e.client_id }}>${e.client_id}<//></span></span>`,
    },
    { title: "User", cell: (e) => html`<span class="event-name" title=${e.user}>${e.user}</span>` },
    !filter.vhost && vhostColumn(),
    {
      title: "Address",
      cell: (e) => html`<span class="text-nowrap" title="Port ${e.peer_port}"><${Muted}>${e.peer_host}<//></span>`,
    },
    { title: "Reason", cell: (e) => html`<span class="text-break">${e.reason}</span>` },
  ];
  return html`
    <${Loaded} result=${result}>${(events) => html`
      <${Table} columns=${columns} rows=${events} empty=${html`<${Empty} icon="unplug" title="No recent events">Each node keeps its clients’ latest events until it restarts.<//>`} />
      ${events.length === shown && html`<${Cut} onMore=${shown < maxShown && (() => setShown(maxShown))}>Showing the newest ${count(shown)} events. Search to see others.<//>`}`}
    <//>`;
}

/** The events of one client, for its own page. */
export function RecentEvents({ vhost, clientID }) {
  return html`
    <${Card} title="Recent events" actions=${html`${hasRole("administrator") && html`<${Link} to=${["trace"]} query=${{ client: clientID, vhost }}>Trace its packets<//>`}
      <${Link} to=${["route-test"]} query=${{ client: clientID, vhost }}>Test a topic for this client<//>`}>
      <${EventTable} filter=${{ vhost, client_id: clientID }} />
    <//>`;
}

export function ClientEvents() {
  const { search } = route.use().query;
  return html`
    <${Page} title="Client events" description="Connects, disconnects and refusals on all nodes, also of clients that have gone.">
      <${Card}>
        <div class="toolbar"><${Search} label="Client ID, user or address" value=${search} onChange=${(text) => setQuery({ search: text })} /></div>
        <${EventTable} filter=${{ search, vhost: selectedVhost.get() }} />
      <//>
    <//>`;
}

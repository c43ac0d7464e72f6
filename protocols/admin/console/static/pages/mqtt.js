// MQTT sessions.
import { path, useApi } from "../api.js";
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
  PagedTable,
  html,
  numberColumn,
  vhostColumn,
} from "../components.js";
import { confirmDiscard } from "../discard.js";
import { bytes, count, dateTime, duration } from "../format.js";
import { mayManageClientOf } from "../permissions.js";
import { inSelectedVhost, navigate, route } from "../state.js";
import { RecentEvents } from "./client-events.js";
import { SubscriptionFilter } from "./subscription-denial.js";

const storageNames = { session: "The session", share: "A share group", memory: "Nowhere: delivered from memory" };

function State({ session }) {
  return session.connected ? html`<${Badge} tone="good">connected<//>` : html`<${Badge}>offline<//>`;
}

const offlineSince = (session) => (session.offline_since ? dateTime(session.offline_since) : null);

function expiry(session) {
  if (session.expires_at) return `In ${duration(session.expires_at - Date.now())}`;
  if (session.expiry_seconds < 0) return "Never";
  return session.expiry_seconds ? `${duration(session.expiry_seconds * 1000)} after disconnect` : "On disconnect";
}

function deleteSession(s) {
  confirmDiscard({
    title: `Delete the session of ${s.client_id}?`,
    vhost: s.vhost,
    action: "Delete",
    url: path`mqtt/sessions/${s.vhost}/${s.client_id}`,
    done: "Deleted the session",
    after: () => route.get().segments.length > 1 && navigate("sessions"),
  });
}

/**
 * Returns the columns that count messages. They show a row's counts as unknown unless it is counted.
 * @param {(row: object) => boolean} isCounted
 */
function backlogColumns(isCounted) {
  const columns = [numberColumn("Queued", "messages_ready"), numberColumn("In flight", "messages_unacknowledged")];
  return columns.map((column) => ({ ...column, cell: (row) => column.cell(isCounted(row) ? row : {}) }));
}

export function Sessions() {
  const columns = [
    {
      title: "Client ID",
      sort: "client_id",
      cell: (s) => html`<${Link} to=${["sessions", s.vhost, s.client_id]}>${s.client_id}<//>`,
    },
    vhostColumn(),
    { title: "State", sort: "connected", cell: (s) => html`<${State} session=${s} />` },
    { title: "Offline since", sort: "offline_since", cell: offlineSince },
    { title: "User", sort: "user", cell: (s) => s.user },
    { title: "Expires", cell: expiry },
    numberColumn("Subscriptions", "subscriptions"),
    ...backlogColumns((s) => !s.incomplete),
    {
      cell: (s) =>
        mayManageClientOf(s.user) &&
        html`<${Button} variant="quiet" icon="trash" label="Delete ${s.client_id}" onClick=${() => deleteSession(s)} />`,
    },
  ];
  return html`
    <${Page} title="MQTT sessions" description="Connected clients, and offline clients whose subscriptions still collect messages.">
      <${List} url=${inSelectedVhost("mqtt/sessions")} noun="sessions" icon="radio-tower" maxSorted=${5000} keyField="client_id" columns=${columns} rowKey=${(s) => `${s.vhost}\0${s.client_id}`} />
    <//>`;
}

export function Session({ args: [vhost, clientID] }) {
  const result = useApi(path`mqtt/sessions/${vhost}/${clientID}`);
  const s = result.data;
  const columns = [
    { title: "Filter", cell: (sub) => html`<${SubscriptionFilter} subscription=${sub} />` },
    { title: "QoS", cell: (sub) => sub.qos },
    {
      title: "Stored in",
      cell: (sub) =>
        sub.topic
          ? html`<${Link} to=${["topics", vhost, sub.topic]} query=${{ kind: sub.topic_kind }}>${sub.topic}<//>`
          : html`<${Muted}>${storageNames[sub.storage]}<//>`,
    },
    ...backlogColumns((sub) => sub.storage !== "memory"),
  ];
  return html`
    <${Page} title=${clientID} parent=${["MQTT sessions", "sessions"]} badges=${s && html`<${State} session=${s} />`}
      actions=${s && mayManageClientOf(s.user) && html`<${Button} icon="trash" onClick=${() => deleteSession(s)}>Delete session<//>`}>
      <${Loaded} result=${result}>${() => html`
        <${Card}>
          <${Facts} items=${[
            ["Tenant", vhost],
            ["User", s.user],
            [
              "Connection",
              s.connection_name && html`<${Link} to=${["connections", s.connection_name]}>${s.connection_name}<//>`,
            ],
            ["Offline since", offlineSince(s)],
            ["Expires", expiry(s)],
            ["Queued", s.incomplete ? "Unknown" : count(s.messages_ready)],
            ["In flight", s.incomplete ? "Unknown" : count(s.messages_unacknowledged)],
            ["Not read by the client", s.unsent_bytes && bytes(s.unsent_bytes)],
            ["Data group", s.data_group],
          ]} />
        <//>
        <${Card} title="Subscriptions">
          <${PagedTable} columns=${columns} rows=${s.subscription_details} empty=${html`<${Empty} title="No subscriptions" />`} />
        <//>`}
      <//>
      <${RecentEvents} vhost=${vhost} clientID=${clientID} />
    <//>`;
}

// MQTT sessions and retained messages.
import { useState } from "../lib/preact-hooks.js";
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
  Pager,
  Scroller,
  Search,
  Table,
  html,
  numberColumn,
  vhostColumn,
} from "../components.js";
import { confirm } from "../dialogs.js";
import { bytes, compareNames, dateTime, duration, plural } from "../format.js";
import { Allowed, mayManageClientOf } from "../permissions.js";
import { defaultVhost, inSelectedVhost, navigate, route, setQuery } from "../state.js";
import { RecentEvents } from "./client-events.js";
import { Payload, preview } from "../payload/viewer.js";
import { ExpandableRow } from "./messages.js";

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
  confirm({
    title: `Delete the session of ${s.client_id}?`,
    text:
      `Its ${plural(s.subscriptions, "subscription")} and ${plural(s.messages_ready + s.messages_unacknowledged, "stored message")} will be deleted.` +
      " A shared subscription that has no other subscriber is deleted with its messages, unless it was declared as a queue." +
      (s.connected ? " The client is disconnected." : ""),
    action: "Delete",
    done: "Deleted the session.",
    run: () => request("DELETE", path`mqtt/sessions/${s.vhost}/${s.client_id}`).then(() => navigate("sessions")),
  });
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
    numberColumn("Queued", "messages_ready"),
    numberColumn("In flight", "messages_unacknowledged"),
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
    { title: "Filter", cell: (sub) => html`<code>${sub.filter}</code>` },
    { title: "QoS", cell: (sub) => sub.qos },
    {
      title: "Stored in",
      cell: (sub) =>
        sub.topic
          ? html`<${Link} to=${["topics", vhost, sub.topic]} query=${{ kind: sub.topic_kind }}>${sub.topic}<//>`
          : html`<${Muted}>${storageNames[sub.storage]}<//>`,
    },
    numberColumn("Queued", "messages_ready"),
    numberColumn("In flight", "messages_unacknowledged"),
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
            ["Data group", s.data_group],
          ]} />
        <//>
        <${Card} title="Subscriptions">
          <${Table} columns=${columns} rows=${s.subscription_details} empty=${html`<${Empty} title="No subscriptions" />`} />
        <//>`}
      <//>
      <${RecentEvents} vhost=${vhost} clientID=${clientID} />
    <//>`;
}

function RetainedRow({ vhost, message: m }) {
  function remove(event) {
    event.stopPropagation();
    confirm({
      title: `Delete the retained message of ${m.topic}?`,
      text: "An empty retained message is published to the topic. Current subscribers receive it.",
      action: "Delete",
      done: "Deleted the retained message.",
      run: () => request("DELETE", path`mqtt/retained/${vhost}/${m.topic}`),
    });
  }
  return html`
    <${ExpandableRow} label=${html`<span class="name">${m.topic}</span>`} columns="6" details=${() => html`<${Payload} message=${m} />`}>
      <td class="clipped preview">${preview(m)}</td>
      <td class="text-end">${m.qos}</td>
      <td class="text-end"><${Muted}>${bytes(m.payload_bytes)}<//></td>
      <td class="text-nowrap"><${Muted}>${m.expires_at ? dateTime(m.expires_at) : "Never"}<//></td>
      <td class="text-end"><${Allowed} vhost=${vhost} write=${{ mqtt: m.topic }}><${Button} variant="quiet" icon="trash" label="Delete ${m.topic}" onClick=${remove} /><//></td>
    <//>`;
}

export function Retained() {
  const vhost = defaultVhost();
  const { search } = route.use().query;
  const [pages, setPages] = useState([]); // the last topic of each earlier page
  const result = useApi(withQuery(path`mqtt/retained/${vhost}`, { filter: search, after: pages.at(-1) }));
  function onSearch(text) {
    setPages([]);
    setQuery({ search: text });
  }
  return html`
    <${Page} title="Retained messages" description="The last retained MQTT message of each topic, which new subscribers receive.">
      <${Card}>
        <div class="toolbar">
          <${Search} label="Topic filter, such as sensors/#" value=${search} onChange=${onSearch} />
          <${Muted}>Tenant ${vhost}<//>
        </div>
        <${Loaded} result=${result}>${({ messages, more }) => html`
          ${
            messages.length === 0
              ? html`<${Empty} icon="pin" title="No retained messages">${search && "Use + for one topic level, and # for all remaining levels."}<//>`
              : html`
            <${Scroller}>
              <table class="table table-hover">
                <thead>
                  <tr><th>Topic</th><th>Payload</th><th class="text-end">QoS</th><th class="text-end">Size</th><th>Expires</th><th><span class="visually-hidden">Actions</span></th></tr>
                </thead>
                <tbody>${messages.toSorted((a, b) => compareNames(a.topic, b.topic)).map((m) => html`<${RetainedRow} key=${m.topic} vhost=${vhost} message=${m} />`)}</tbody>
              </table>
            <//>`
          }
          ${
            (more || pages.length > 0) &&
            html`
            <${Pager} text="Page ${pages.length + 1}" onPrevious=${pages.length ? () => setPages(pages.slice(0, -1)) : null}
              onNext=${more ? () => setPages([...pages, messages.at(-1).topic]) : null} />`
          }`}
        <//>
      <//>
    <//>`;
}

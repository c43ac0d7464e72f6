// Search of all queues and topics of a tenant, with what became of each copy of a message.
import { useState } from "../lib/preact-hooks.js";
import { path } from "../api.js";
import {
  Alert,
  Badge,
  Button,
  Card,
  Empty,
  Icon,
  Link,
  Muted,
  Page,
  Protocol,
  TenantChoice,
  html,
} from "../components.js";
import { count, dateTime, plural } from "../format.js";
import { usePageTenant, vhosts } from "../state.js";
import { deathReason } from "./deaths.js";
import { Preview } from "../payload/viewer.js";
import { settledOrDead, states as queueStates } from "./message-states.js";
import { MessageDetails } from "./messages.js";
import { SearchError, SearchForm, useSearch, whereInput } from "./search.js";

const inputs = [
  { name: "message_id", label: "Message ID" },
  { name: "correlation_id", label: "Correlation ID" },
  { name: "key", label: "Key", placeholder: "Record or routing key" },
  { name: "field", label: "JSON field", placeholder: "order.id=4711" },
  { name: "traceparent", label: "Trace", placeholder: "traceparent or trace ID" },
  { name: "since", label: "Arrived from", type: "datetime-local" },
  { name: "until", label: "Arrived until", type: "datetime-local" },
  whereInput,
];

const placeKinds = {
  queue: "Queue",
  topic: "Topic",
  subscription: "Shared MQTT subscription",
  sessions: "MQTT sessions",
  delayed: "Delayed exchange",
  scheduled: "Scheduled for",
};
const groupKinds = {
  queue: "Queue",
  share: "Share group",
  route: "Route",
  replay: "Stream consumer",
  kafka: "Kafka consumer group",
  session: "MQTT session",
};

const states = {
  ready: { text: "Waiting", tone: "accent" },
  unacked: { text: "Held", tone: "warn", title: queueStates.unacked.title },
  delayed: { text: "Waiting for a retry", tone: "warn" },
  settled: {
    text: "Settled",
    tone: "neutral",
    title: "Acknowledged, committed, rejected, expired, dropped or purged, or older than the group",
  },
};

const copyKey = (m) => [m.kind, m.topic_kind, m.name, m.partition, m.offset, m.arrived].join("\0");

function Place({ vhost, copy: { kind, name, topic_kind } }) {
  const to = { queue: "queues", topic: "topics", subscription: "topics", delayed: "exchanges" }[kind];
  return to
    ? html`<${Link} to=${[to, vhost, name]} query=${{ kind: to === "topics" && topic_kind }}>${name}<//>`
    : html`<span class="name">${name}</span>`;
}

/**
 * Returns {letter} with the dead letter that a group made of a copy, or {state} with the state to show. isWhole says that
 * the search would have found that dead letter.
 */
function outcomeOf(copy, group, copies, isWhole) {
  if (group.state !== "settled") return { state: states[group.state] };

  const letter = copies.find(({ dead_letter: d }) => d?.queue === group.name && d.fingerprint === copy.fingerprint);
  if (!letter) return { state: group.may_be_dead_lettered && !isWhole ? settledOrDead : states.settled };

  const isSettledTwin = (m) =>
    m !== copy &&
    m.fingerprint === copy.fingerprint &&
    m.groups.some((g) => g.name === group.name && g.state === "settled");
  return copies.some(isSettledTwin) ? { state: settledOrDead } : { letter };
}

function Consumer({ group: { state, consumer: c } }) {
  const name = c.connection_name ? html`<${Link} to=${["connections", c.connection_name]}>${c.name}<//>` : c.name;
  return html`
    <span>${state === "unacked" ? "by" : "assigned to"} ${name}</span><${Protocol} name=${c.protocol} />
    <${Muted}>${[c.user_provided_name, c.user, c.peer_host].filter(Boolean).join(" · ")}<//>`;
}

/** Says what "Settled" can mean, since a queue does not remember how a message has left it. */
function settledNote({ kind, may_be_dead_lettered }) {
  if (kind !== "queue" && kind !== "share") return "";
  return may_be_dead_lettered
    ? "acknowledged or purged, or its dead letter is no longer stored"
    : "acknowledged, rejected, expired, dropped or purged";
}

function GroupRow({ vhost, group: g, letter, state }) {
  const page = { share: "queues", kafka: "groups", session: "sessions" }[g.kind];
  const notes = [
    state === states.settled && settledNote(g),
    g.filter && `subscribed to ${g.filter}`,
    g.offline && "offline",
    g.failed_deliveries && `delivery failed ${plural(g.failed_deliveries, "time")}`,
  ];
  return html`
    <tr>
      <td><${Muted}>${groupKinds[g.kind]}<//> ${page ? html`<${Link} to=${[page, vhost, g.name]}>${g.name}<//>` : html`<span class="name">${g.name}</span>`}</td>
      <td>
        <span class="badges">
          ${
            letter
              ? html`<${Badge} tone="bad">Dead-lettered<//><span>to <${Place} vhost=${vhost} copy=${letter} /></span><${Muted}>${deathReason(letter.dead_letter.reason)}<//>`
              : html`<${Badge} tone=${state.tone} title=${state.title}>${state.text}<//>`
          }
          ${g.retry_at && html`<span>at ${dateTime(g.retry_at)}</span>`}
          ${g.consumer && g.kind !== "replay" && html`<${Consumer} group=${g} />`}
          <${Muted}>${notes.filter(Boolean).join(" · ")}<//>
        </span>
      </td>
    </tr>`;
}

function Copy({ vhost, copy: m, copies, isWhole }) {
  const [open, setOpen] = useState(false);
  const origin = m.dead_letter
    ? html`<${Badge} tone="bad">Dead letter<//><span>from ${m.dead_letter.queue}</span><${Muted}>${deathReason(m.dead_letter.reason)}<//>`
    : html`<${Protocol} name=${m.protocol} />`;
  return html`
    <section class="card copy" aria-label="${placeKinds[m.kind]} ${m.name}">
      <div class="card-header">
        <div class="badges"><h2><${Muted}>${placeKinds[m.kind]}<//> <${Place} vhost=${vhost} copy=${m} /></h2>${origin}</div>
        <${Muted}>${m.topic_kind && `partition ${m.partition}, offset ${count(m.offset)} · `}arrived ${dateTime(m.arrived)}<//>
      </div>
      <button type="button" class="summary" aria-expanded=${open} title="Payload and properties" onClick=${() => setOpen(!open)}>
        <${Icon} name=${open ? "chevron-down" : "chevron-right"} /><span class="clipped">${m.payload_bytes ? html`<${Preview} message=${m} />` : "Empty payload"}</span>
      </button>
      ${open && html`<div class="details"><${MessageDetails} message=${m} /></div>`}
      <table class="table">
        <tbody>
          ${m.groups.map((g) => html`<${GroupRow} vhost=${vhost} group=${g} ...${outcomeOf(m, g, copies, isWhole)} />`)}
          ${m.due && html`<tr><td><${Muted}>Not delivered yet<//></td><td><span class="badges"><${Badge} tone="warn">Waiting<//><span>until ${dateTime(m.due)}</span></span></td></tr>`}
          ${
            !m.due &&
            (m.incomplete || m.groups.length === 0) &&
            html`
            <tr><td colspan="2"><${Muted}>${m.incomplete ? "There may be more groups." : "No group reads it."}<//></td></tr>`
          }
        </tbody>
      </table>
    </section>`;
}

function Progress({ search: { messages, position = 0, total, scanned, running, done } }) {
  const found = `${count(messages.length)} ${messages.length === 1 ? "copy" : "copies"} found in ${plural(scanned, "message")}`;
  if (done) return html`<span role="status">${found}</span>`;
  return html`
    <div class="actions">
      <progress aria-label="Search progress" max=${total || 1} value=${position} />
      <span role="status">${running ? "Searching" : "Stopped"}${total != null && ` at ${count(Math.floor(position))} of ${count(total)} queues and topics`}, ${found}</span>
    </div>`;
}

export function Find() {
  const vhost = usePageTenant();
  const { search, restart, resume, stop } = useSearch(path`find/${vhost}`, inputs);
  const copies = search?.messages.toSorted((a, b) => a.arrived - b.arrived) ?? [];
  const skipped = search?.skipped ?? [];
  const isWhole = search?.done && skipped.length === 0 && search.denied === 0 && !search.conditions.until;
  return html`
    <${Page} title="Find a message" description="Searches all queues and topics that you may read in tenant ${vhost}. Nothing is consumed."
      actions=${html`<${TenantChoice} vhost=${vhost} />`}>
      <${Card}>
        <div class="find"><${SearchForm} inputs=${inputs} onSearch=${restart} /></div>
        ${search?.error && html`<${SearchError} error=${search.error} />`}
        ${search?.denied > 0 && html`<${Alert} tone="warning">Copies may be missing, because you may not read ${count(search.denied)} of the tenant's queues and topics.<//>`}
        ${
          skipped.length > 0 &&
          html`
          <${Alert} tone="warning">
            Copies may be missing. Failed to search ${skipped[0].behind_transaction && "all of "}${skipped
              .slice(0, 10)
              .map((s) => s.name || placeKinds[s.kind])
              .join(", ")}${skipped.length > 10 && ` and ${count(skipped.length - 10)} more`}: ${skipped[0].reason}.
          <//>`
        }
        ${
          search &&
          html`
          <div class="card-footer">
            <${Progress} search=${search} />
            <div class="actions">
              ${search.running && html`<${Button} icon="pause" onClick=${stop}>Cancel<//>`}
              ${!search.running && !search.done && html`<${Button} icon="play" onClick=${resume}>Continue<//>`}
            </div>
          </div>`
        }
        ${
          search?.done &&
          copies.length === 0 &&
          html`
          <${Empty} icon="search" title=${skipped.length > 0 ? "No copy found in what could be searched" : "No copy found"}>${vhosts.get().length > 1 && `Only tenant ${vhost} was searched. `}Messages that retention has deleted cannot be found. MQTT sessions and temporary queues delete a message when it is acknowledged.<//>`
        }
      <//>
      ${copies.map((m) => html`<${Copy} key=${copyKey(m)} vhost=${vhost} copy=${m} copies=${copies} isWhole=${isWhole} />`)}
    <//>`;
}

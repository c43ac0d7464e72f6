// The message browser and the publish form.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { path, request, useChanges, withQuery } from "../api.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Facts,
  Icon,
  Loaded,
  Muted,
  Pager,
  Protocol,
  Scroller,
  asText,
  html,
} from "../components.js";
import { openForm } from "../dialogs.js";
import { bytes, count, dateTime, plural } from "../format.js";
import { Payload, Preview } from "../payload/viewer.js";
import { DeathHistory, isDeathHistory } from "./deaths.js";
import { settledOrDead, states, useCurrentStates } from "./message-states.js";

const pageSize = 50;
const tailLength = 200;
const tailInterval = 1000;

/** AMQP takes the headers CC and BCC for further routing keys. */
function checkRoutingHeaders(headers) {
  const wrong = ["CC", "BCC"].find((name) => name in headers && !Array.isArray(headers[name]));
  return wrong && `The header ${wrong} must be a list of further routing keys, such as ["audit"].`;
}

/** Publishes to an exchange, or to a queue or topic through the default exchange. */
export function publishMessage({ vhost, queue, exchange = "amq.default" }) {
  openForm({
    title: `Publish to ${queue ?? exchange}`,
    tenant: vhost,
    action: "Publish",
    fields: [
      queue === undefined && {
        name: "key",
        label: "Routing key",
        help: exchange === "amq.topic" && "MQTT subscribers receive a.b as the topic a/b.",
      },
      { name: "payload", label: "Payload", type: "textarea" },
      { name: "encoding", label: "Payload encoding", options: { string: "Text", base64: "Base64" } },
      { name: "contentType", label: "Content type", placeholder: "application/json" },
      {
        name: "headers",
        label: "Headers",
        type: "json",
        placeholder: '{"trace-id": "42"}',
        check: checkRoutingHeaders,
      },
    ],
    async submit({ key = queue, payload, encoding, contentType, headers }) {
      const properties = {
        delivery_mode: 2,
        content_type: contentType || undefined,
        headers: Object.keys(headers).length ? headers : undefined,
      };
      const body = { routing_key: key, payload, payload_encoding: encoding, properties };
      const { routed, logged } = await request("POST", path`exchanges/${vhost}/${exchange}/publish`, { body });
      if (logged) return "The message matched no queue or subscription. Only the exchange log has stored it.";
      if (!routed) throw new Error("The message matched no queue or subscription and was not stored.");
      return "Published the message.";
    },
  });
}

/** A table row that reveals details() below it. The first cell holds a button, for keyboard users. */
export function ExpandableRow({ label, columns, details, children }) {
  const [open, setOpen] = useState(false);
  return html`
    <tr class="expandable" onClick=${() => setOpen(!open)}>
      <td><button type="button" aria-expanded=${open}><${Icon} name=${open ? "chevron-down" : "chevron-right"} />${label}</button></td>
      ${children}
    </tr>
    ${open && html`<tr class="details"><td colspan=${columns}>${details()}</td></tr>`}`;
}

/** The payload, properties and dead-letter history of a message. */
export function MessageDetails({ message: m }) {
  const { headers = {}, ...properties } = m.properties;
  const deaths = isDeathHistory(headers["x-death"]) && headers["x-death"];
  const inHistory = (name) => deaths && /^x-(death|(first|last)-death-(queue|reason|exchange))$/.test(name);
  return html`
    <div class="message">
      <${Payload} message=${m} />
      <${Facts} items=${[
        ["Partition", m.partition],
        ["Exchange", m.exchange],
        ["Routing key", m.routing_key],
        ["Record key", m.key],
        ...Object.entries(properties).map(([name, value]) => [name, asText(value)]),
        ...Object.entries(headers)
          .filter(([name]) => !inHistory(name))
          .map(([name, value]) => [html`<code>${name}</code>`, asText(value)]),
      ]} />
    </div>
    ${deaths && html`<${DeathHistory} deaths=${deaths} />`}`;
}

function MessageRow({ message: m, showPartition, showState, showArrival, hasDeadLetters }) {
  const state = m.state === "settled" && hasDeadLetters ? settledOrDead : states[m.state];
  const details = () => html`<${MessageDetails} message=${m} />`;
  return html`
    <${ExpandableRow} label="${showPartition ? `${m.partition} : ` : ""}${count(m.offset)}" columns=${6 + Number(showState) + Number(showArrival)} details=${details}>
      <td class="text-nowrap"><${Muted}>${dateTime(m.timestamp)}<//></td>
      ${showArrival && html`<td class="text-nowrap"><${Muted}>${dateTime(m.arrived)}<//></td>`}
      <td><${Protocol} name=${m.protocol} /></td>
      <td class="clipped key">${m.key || m.routing_key}</td>
      <td class="clipped preview"><${Preview} message=${m} /></td>
      <td class="text-end"><${Muted}>${bytes(m.payload_bytes)}<//></td>
      ${showState && html`<td>${state && html`<${Badge} tone=${state.tone} title=${state.title}>${state.text}<//>`}</td>`}
    <//>`;
}

export function Messages({ messages, showPartition, hasDeadLetters, onInspect }) {
  const showState = messages.some((m) => m.state);
  const showArrival = messages.some((m) => m.arrived);
  return html`
    <${Scroller}>
      <table class="table table-hover">
        <thead>
          <tr>
            <th>${showPartition ? "Partition : offset" : "Offset"}</th>${showArrival ? html`<th>Published</th><th>Arrived</th>` : html`<th>Time</th>`}<th>From</th><th>Key</th><th>Payload</th>
            <th class="text-end">Size</th>${showState && html`<th>State</th>`}
          </tr>
        </thead>
        <tbody onClick=${onInspect}>
          ${messages.map((m) => html`<${MessageRow} key="${m.partition}:${m.offset}" message=${m} showPartition=${showPartition} showState=${showState} showArrival=${showArrival} hasDeadLetters=${hasDeadLetters} />`)}
        </tbody>
      </table>
    <//>`;
}

/**
 * Reads one page for query = {from, partition, cursors, live}. While live, it then polls from the returned cursor,
 * and jumps to the end whenever it cannot keep up. It reads the page again when reload changes.
 */
function useMessages(url, query, reload) {
  const [result, setResult] = useState({});
  useEffect(() => {
    if (!query.paused) setResult({});
  }, [url, query]);
  useEffect(() => {
    const abort = new AbortController();
    const limit = query.live ? tailLength : pageSize;
    const read = (cursor) =>
      request("GET", withQuery(url, { count: limit, from: query.from, partition: query.partition, cursor }), {
        signal: abort.signal,
      });
    let timer, data;
    async function load() {
      try {
        if (!data) {
          data = await read(query.cursors.at(-1));
        } else if (!document.hidden) {
          const next = await read(data.cursor);
          data =
            next.messages.length === limit
              ? { ...(await read()), skipped: true }
              : { ...next, messages: [...data.messages, ...next.messages].slice(-tailLength) };
        }
        if (!abort.signal.aborted) setResult({ data });
      } catch (error) {
        if (!abort.signal.aborted) setResult({ data, error });
      }
      if (query.live && !abort.signal.aborted) timer = setTimeout(load, tailInterval);
    }
    if (!query.paused) load();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [url, query, reload]);
  return result;
}

/**
 * progress is a text that changes when the messages of the log or their states may have changed. transaction is the
 * log's open Kafka transaction, if there is one.
 */
export function MessageBrowser({ url, statesUrl, partitions, progress, transaction, hasDeadLetters }) {
  const [form, setForm] = useState({ mode: "last", offset: "0", time: "", partition: "" });
  const [query, setQuery] = useState({ from: "last", cursors: [] });
  const changes = useChanges();
  const [retries, setRetries] = useState(0);
  const result = useMessages(url, query, changes + retries);
  const shown = useCurrentStates(statesUrl, result.data?.messages ?? [], progress);
  useEffect(() => {
    if (result.data?.messages.length === 0 && !query.live) setRetries(retries + 1);
  }, [progress]);
  const uncommitted = transaction && "Messages in and behind an open Kafka transaction are shown once it has ended.";
  const newestFirst = query.from === "last";

  function apply({ mode, offset, time, partition }) {
    const from = { offset, time: time && new Date(time).toISOString() }[mode] ?? mode;
    if (from) setQuery({ from, partition, cursors: [] });
  }
  const edit = (name, applyAtOnce) => (event) => {
    const next = { ...form, [name]: event.target.value };
    setForm(next);
    if (applyAtOnce) apply(next);
  };
  function onSubmit(event) {
    event.preventDefault();
    apply(form);
  }
  function toggleTail() {
    setForm({ ...form, mode: "last" });
    setQuery({ from: "last", partition: form.partition, cursors: [], live: !query.live, paused: query.live });
  }

  return html`
    <${Card}>
      <form class="toolbar" onSubmit=${onSubmit}>
        <div class="actions">
          <select class="form-select form-select-sm" aria-label="Start from" value=${form.mode} onChange=${edit("mode", true)}>
            <option value="last">Newest messages</option><option value="start">Oldest messages</option>
            <option value="offset">From offset</option><option value="time">From time of publish</option>
          </select>
          ${form.mode === "offset" && html`<input class="form-control form-control-sm" type="number" min="0" required aria-label="Offset" value=${form.offset} onInput=${edit("offset")} />`}
          ${form.mode === "time" && html`<input class="form-control form-control-sm" type="datetime-local" step="1" required aria-label="Time" value=${form.time} onInput=${edit("time")} />`}
          ${
            partitions > 1 &&
            html`
            <select class="form-select form-select-sm" aria-label="Partition" value=${form.partition} onChange=${edit("partition", true)}>
              <option value="">All partitions</option>
              ${Array.from({ length: partitions }, (_, p) => html`<option value=${p}>Partition ${p}</option>`)}
            </select>`
          }
          <${Button} type="submit">Load<//>
          <${Muted}>Browsing does not consume messages.<//>
        </div>
        <${Button} variant=${query.live ? "primary" : "plain"} icon=${query.live ? "pause" : "play"} onClick=${toggleTail}>${query.live ? "Pause" : "Live tail"}<//>
      </form>
      <${Loaded} result=${result}>${({ messages, cursor, skipped }) => html`
        ${
          messages.length
            ? html`<${Messages} messages=${newestFirst ? shown.toReversed() : shown} showPartition=${partitions > 1} hasDeadLetters=${hasDeadLetters}
              onInspect=${query.live ? toggleTail : null} />`
            : html`<${Empty} title=${query.live ? "Waiting for messages" : "No messages"}>${uncommitted || "The log has none at this position."}<//>`
        }
        ${uncommitted && messages.length > 0 && html`<div class="card-footer">${uncommitted}</div>`}
        ${
          newestFirst
            ? messages.length > 0 &&
              html`<div class="card-footer">${plural(messages.length, "message")}, newest first${skipped && ". Some were skipped to keep up."}</div>`
            : html`
            <${Pager} text="${plural(messages.length, "message")}, oldest first"
              onPrevious=${query.cursors.length ? () => setQuery({ ...query, cursors: query.cursors.slice(0, -1) }) : null}
              onNext=${messages.length ? () => setQuery({ ...query, cursors: [...query.cursors, cursor] }) : null} />`
        }`}
      <//>
    <//>`;
}

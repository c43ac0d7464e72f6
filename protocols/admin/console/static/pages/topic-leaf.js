// One topic of the tree: its whole value, its recent values, a chart of its numbers, and its actions.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { path, request, withQuery } from "../api.js";
import { Chart } from "../chart.js";
import { Alert, Badge, Button, Card, Empty, Table, html } from "../components.js";
import { confirm, openForm } from "../dialogs.js";
import { bytes, dateTime } from "../format.js";
import { Payload, preview } from "./messages.js";

const maxPayload = 256 * 1024;
const maxValues = 20; // in the table
const maxPoints = 2000;
const maxDepth = 4; // of the JSON fields that are charted
const chartSeconds = 300;
const retryDelay = 3000;
const colors = ["accent", "amqp", "mqtt", "kafka", "warn", "good"];

/** Returns the numbers of a payload by their JSON paths. A payload that is a number has the path "value". */
function numbersOf({ payload, payload_encoding }) {
  const numbers = new Map();
  function walk(value, at) {
    if (Number.isFinite(value)) numbers.set(at.join(".") || "value", value);
    if (value === null || typeof value !== "object" || at.length === maxDepth) return;
    for (const [name, field] of Object.entries(value)) {
      if (numbers.size < 100) walk(field, [...at, name]);
    }
  }
  try {
    if (payload_encoding === "string") walk(JSON.parse(payload), []);
  } catch {
    // It is not JSON, so it has no numbers.
  }
  return numbers;
}

/** Returns the state with further messages, which have arrived evenly during the last interval ms. */
function withMessages(state, messages, interval) {
  const now = Date.now();
  const added = messages.map((message, i) => ({ ...message, timestamp: now - (interval * (messages.length - 1 - i)) / messages.length }));
  const points = added.map((message) => ({ timestamp: message.timestamp, numbers: numbersOf(message) })).filter((point) => point.numbers.size);
  return { values: [...added.reverse(), ...state.values].slice(0, maxValues), points: [...state.points, ...points].slice(-maxPoints) };
}

function useValues(vhost, topic) {
  const [state, setState] = useState({ values: [], points: [] });
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    const onLine = ({ topics, interval_ms }) => setState((last) => (topics.length || last.error ? withMessages(last, topics, interval_ms) : last));
    (async () => {
      while (!signal.aborted) {
        try {
          await request("GET", withQuery(path`mqtt/topics/${vhost}`, { topic, seconds: 45 }), { signal, onLine });
        } catch (error) {
          if (!signal.aborted) setState((last) => ({ ...last, error }));
          if (error.status === 400 || error.status === 401) return;
          await new Promise((resolve) => setTimeout(resolve, retryDelay));
        }
      }
    })();
    return () => abort.abort();
  }, []);
  return state;
}

/** Returns the retained message, or null. It is read again after each new message, which may have replaced it. */
function useRetained(vhost, topic, latest) {
  const [retained, setRetained] = useState(null);
  useEffect(() => {
    const abort = new AbortController();
    const url = withQuery(path`mqtt/retained/${vhost}`, { filter: topic, count: 1, truncate: maxPayload });
    request("GET", url, { signal: abort.signal }).then(({ messages }) => setRetained(messages[0] ?? null), () => {});
    return () => abort.abort();
  }, [latest]);
  return retained;
}

function publishTo(vhost, topic, last) {
  openForm({
    title: `Publish to ${topic}`,
    action: "Publish",
    fields: [
      { name: "payload", label: "Payload", type: "textarea", value: last?.payload_encoding === "string" ? last.payload : "" },
      { name: "qos", label: "QoS", options: { 0: "0", 1: "1", 2: "2" }, value: "1" },
      { name: "retain", label: "Retain", type: "checkbox", value: false },
    ],
    async submit({ payload, qos, retain }) {
      const url = withQuery(path`publish/${vhost}`, { mqtt_topic: topic, qos, retain });
      const { routed } = await request("POST", url, { body: payload, headers: { "Content-Type": "" } });
      return routed ? "Published the message." : "No subscription or binding matches the topic, so nobody got the message.";
    },
  });
}

function clearRetained(vhost, topic) {
  confirm({
    title: `Clear the retained value of ${topic}?`,
    text: "Current subscribers get an empty message.",
    action: "Clear",
    done: "Cleared the retained value.",
    run: () => request("DELETE", path`mqtt/retained/${vhost}/${topic}`),
  });
}

/** Draws the numeric fields of the latest point. One chart has one scale, so each field can be left out. */
function Numbers({ points }) {
  const [hidden, setHidden] = useState(new Set());
  const fields = [...points.at(-1).numbers.keys()].slice(0, 20);
  const shown = fields.filter((name) => !hidden.has(name)).slice(0, colors.length);
  const series = shown.map((name, i) => ({ label: name, color: colors[i], value: (point) => point.numbers.get(name) }));
  const toggle = (name) => setHidden(new Set(hidden.has(name) ? [...hidden].filter((other) => other !== name) : [...hidden, name]));
  const seconds = Math.min(Math.max((points.at(-1).timestamp - points[0].timestamp) / 1000, 10), chartSeconds);
  const choice = fields.length > 1 && html`
    <div class="choice" role="group" aria-label="Fields">
      ${fields.map((name) => html`<button type="button" aria-pressed=${shown.includes(name)} onClick=${() => toggle(name)}>${name}</button>`)}
    </div>`;
  return html`<${Chart} title="Numbers" points=${points} series=${series} seconds=${seconds} format=${(n) => String(n ?? "–")} actions=${choice} fit />`;
}

/** last is the tree's value of the topic, which is shown until there is a whole one. */
export function TopicLeaf({ vhost, topic, last, onClose }) {
  const { values, points, error } = useValues(vhost, topic);
  const retained = useRetained(vhost, topic, values[0]);
  const current = values[0] ?? (last && !last.retained ? last : retained);
  // On amq.topic, the dots and stars of a key without a slash would stand for another topic.
  const canPublish = topic.includes("/") || !/[.*]/.test(topic);
  const columns = [
    { title: "Time", cell: (m) => dateTime(m.timestamp).slice(11) },
    { title: "Value", cell: (m) => html`<span class="preview">${preview(m).slice(0, 60)}</span>` },
    { title: "Size", numeric: true, cell: (m) => bytes(m.payload_bytes) },
  ];
  const actions = html`
    ${retained && html`<${Button} icon="eraser" onClick=${() => clearRetained(vhost, topic)}>Clear retained<//>`}
    ${canPublish && html`<${Button} icon="send" onClick=${() => publishTo(vhost, topic, current)}>Publish<//>`}
    <${Button} variant="quiet" onClick=${onClose}>Close<//>`;
  return html`
    <div class="stack topic-leaf" role="region" aria-label="Topic ${topic}">
      <${Card} title=${html`${topic} ${retained && html`<${Badge}>retained<//>`}`} actions=${actions}>
        ${error && html`<${Alert}>${error.message}<//>`}
        ${current ? html`<div class="value"><${Payload} key=${current.payload_encoding} message=${current} /></div>` : html`<${Empty} icon="radio-tower" title="No value yet" />`}
      <//>
      ${points.length > 0 && html`<${Numbers} points=${points} />`}
      <${Card} title="Recent values" note="Since this topic was opened">
        <${Table} columns=${columns} rows=${values} empty=${html`<${Empty} icon="radio-tower" title="Waiting for messages" />`} />
      <//>
    </div>`;
}

// One topic of the tree: its whole value, its stored and live values, a chart of their numbers, and its actions.
import { useEffect, useMemo, useRef, useState } from "../lib/preact-hooks.js";
import { path, request, usePolling, withQuery } from "../api.js";
import { now } from "../clock.js";
import { Alert, Badge, Button, Card, Choice, Empty, Link, Muted, Table, html } from "../components.js";
import { notify, openForm } from "../dialogs.js";
import { age, bytes, count, dateTime, duration, plural, retention } from "../format.js";
import { isOutage } from "../freshness.js";
import { birthTopicOf, choices, decode, decodingOf, schemas } from "../payload/decoding.js";
import { cutText } from "../payload/text.js";
import { Payload, isolated, preview } from "../payload/viewer.js";
import { Allowed, useDenied } from "../permissions.js";
import { route, setQuery } from "../state.js";
import { deleteRetained } from "./retained.js";
import { describeDenial } from "./subscription-denial.js";
import { BirthNote, useBirths } from "./topic-births.js";
import { downloadHistory, storeTopic, useHistory, useLogs } from "./topic-history.js";
import { join, useLive } from "./topic-live.js";
import { Numbers } from "./topic-numbers.js";

const maxPayload = 256 * 1024;
const rowsAtOnce = 20; // of the table
const decodedAtOnce = 2000;
const maxDenials = 5; // that the notification of a publish names

const hour = 3600e3;
const ranges = { "5m": hour / 12, "1h": hour, "6h": 6 * hour, "24h": 24 * hour, "7d": 168 * hour, "30d": 720 * hour };
const rangeLabels = {
  "5m": "5 min",
  "1h": "1 hour",
  "6h": "6 hours",
  "24h": "1 day",
  "7d": "7 days",
  "30d": "30 days",
};

/** Returns a map from messages to their results of decode, which fills in the background, newest first. */
function useDigests(messages, withBirth) {
  const digests = useMemo(() => new WeakMap(), [choices.use(), schemas.use(), withBirth]);
  const [version, setVersion] = useState(0);
  const decoding = useRef(false);
  useEffect(() => {
    const batch = messages.filter((message) => !digests.has(message)).slice(-decodedAtOnce);
    if (decoding.current || !batch.length) return;

    decoding.current = true;
    decode(batch.map(withBirth), { brief: true }).then((results) => {
      batch.forEach((message, i) => digests.set(message, results[i]));
      decoding.current = false;
      setVersion((last) => last + 1);
    });
  }, [messages, digests, version]);
  return [digests, version];
}

/** Returns the points of the chart in the order of time. A sample without a time of its own has that of its message. */
function pointsOf(messages, digests, filledGaps = 0) {
  let arrived = 0; // the times of live messages are estimates, and must not change their order
  const points = messages.flatMap((message) => {
    const { samples = [], isCut } = digests.get(message) ?? {};
    arrived = Math.max(arrived, message.timestamp);
    return samples.map(({ timestamp = arrived, numbers }, i) => ({
      timestamp,
      arrived,
      numbers,
      isCut,
      afterGap: i === 0 && message.gap > filledGaps,
    }));
  });
  return points.sort((a, b) => a.timestamp - b.timestamp);
}

/**
 * Returns the retained message, or null. It is read again after each new message or gap, which may have replaced it, and
 * every few seconds, because it may expire.
 */
function useRetained(vhost, topic, latest, gaps) {
  const url = withQuery(path`mqtt/retained/${vhost}`, { filter: topic, count: 1, truncate: maxPayload });
  return usePolling((signal) => request("GET", url, { signal }), [latest, gaps]).data?.messages[0] ?? null;
}

/** Returns the stored and the live messages as one list. Those that arrived while no log stored the topic stay in front. */
function useMessages(history, live, hasNoLog) {
  const unstoredUntil = useRef(0);
  if (hasNoLog) unstoredUntil.current = live.at(-1)?.timestamp ?? 0;
  return useMemo(() => {
    const unstored = live.findLastIndex((message) => message.timestamp <= unstoredUntil.current) + 1;
    return live.slice(0, unstored).concat(join(history, live.slice(unstored)));
  }, [history, live]);
}

/**
 * Returns the newest message of a topic, or null.
 * @param {{live: object[], outages: {from: number}[]}} watch
 * @param {object} [stored] the last of the stored and the live messages
 * @param {object} [retained]
 * @param {object} [inTree]
 */
function newestOf({ live, outages }, stored, retained, inTree) {
  const kept = retained && !(stored?.timestamp > retained.timestamp) ? retained : stored;
  const seen = live.at(-1);
  if (seen) return outages.at(-1)?.from >= seen.timestamp ? kept : seen; // a newer one may have come during the outage
  if (inTree && !inTree.retained) return kept?.timestamp > inTree.timestamp ? kept : (stored ?? inTree);
  return kept;
}

/** Returns the present time, and renders the component again each second. */
function useNow() {
  const [time, setTime] = useState(now());
  useEffect(() => {
    const timer = setInterval(() => setTime(now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return time;
}

/** Shows the age of the newest message, which may be missing, and the charts. children are put beside the age. */
function Activity({ newest, points, range, children }) {
  const time = useNow();
  return html`
    <div class="history-source">
      <p class="value-age" title=${newest && dateTime(newest.timestamp)}>${newest && html`Last value <b>${age(newest.timestamp)}</b>`}</p>
      ${children}
    </div>
    ${points.length > 0 && html`<${Numbers} points=${points} range=${range} now=${time} />`}`;
}

/** Resolves to a warning for each of the first subscribers that may not read a topic. */
async function deniedSubscribers(vhost, topic) {
  const { subscriptions } = await request("GET", withQuery(path`route-test/${vhost}`, { mqtt_topic: topic }));
  const denied = subscriptions.filter((s) => s.denied).slice(0, maxDenials);
  return denied.map((s) => `${s.client_id} subscribes to ${s.filter}, but has not got it. ${describeDenial(s)}`);
}

/** last is the message whose payload the form proposes. Only a whole text is proposed. */
function publishTo(vhost, topic, last, hasRetained) {
  const isText = last?.payload_encoding === "string";
  openForm({
    title: `Publish to ${topic}`,
    tenant: vhost,
    action: "Publish",
    fields: [
      {
        name: "payload",
        label: "Payload",
        type: "textarea",
        value: isText && !last.truncated ? last.payload : "",
        help:
          last?.truncated &&
          `The last value has ${bytes(last.payload_bytes)}. Only its start is loaded, so it is not filled in.`,
      },
      { name: "qos", label: "QoS", options: { 0: "0", 1: "1", 2: "2" }, value: "1" },
      {
        name: "retain",
        label: "Retain",
        type: "checkbox",
        value: false,
        help: hasRetained && "Without this, new subscribers go on getting the present retained value.",
      },
    ],
    async submit({ payload, qos, retain }) {
      if (retain && payload === "" && hasRetained) return deleteRetained(vhost, topic, "Clear"); // that is what it means in MQTT

      const url = withQuery(path`publish/${vhost}`, { mqtt_topic: topic, qos, retain });
      const { routed } = await request("POST", url, { body: payload, headers: { "Content-Type": "" } });
      const warnings = await deniedSubscribers(vhost, topic).catch(() => []);
      const text = routed
        ? "Published the message."
        : "No subscription or binding matches the topic, so nobody got the message.";
      return { text, warnings };
    },
  });
}

/** Says which live messages are missing, unless the history has supplied them. */
function Gaps({ burst, outage, filledGaps = 0 }) {
  const clock = (ms) => dateTime(ms).slice(11, 19);
  const notes = [
    outage?.gap > filledGaps &&
      `Messages from ${clock(outage.from)} to ${clock(outage.to)} are missing here, because the page had no connection.`,
    burst?.gap > filledGaps && `${plural(burst.skipped, "message")} came too fast to be shown live.`,
  ].filter(Boolean);
  return notes.length > 0 && html`<${Alert} tone="warning">${notes.join(" ")}<//>`;
}

/** Says which log the history comes from and how far back that goes, or why there is none. */
function Source({ vhost, topic, logs, log, searching, onChange }) {
  const readable = logs.filter((other) => other.readable);
  if (!log) {
    return html`
      <p>
        ${logs.length ? `You may not read ${logs[0].name}, which stores this topic.` : "No queue or Kafka topic stores this topic."}
        ${" "}Only new messages are shown.
      </p>
      ${!logs.length && html`<${Allowed} vhost=${vhost} configure=${{ vhost: "" }}><${Button} icon="plus" onClick=${() => storeTopic(vhost, topic)}>Keep history<//><//>`}`;
  }

  const reach =
    log.oldest_record_age_ms > 0 ? `goes back ${duration(log.oldest_record_age_ms)}` : "has no older messages";
  const link = html`<${Link} to=${[log.queue ? "queues" : "topics", vhost, log.name]}>${log.name}<//>`;
  return html`
    <p>
      ${searching ? "Searching" : "From"} the ${log.queue ? "queue" : "Kafka topic"} ${searching ? log.name : link},
      ${" "}which ${reach}. <${Muted}>Retention: ${retention(log)}.<//>
    </p>
    ${
      readable.length > 1 &&
      html`
      <select class="form-select form-select-sm" aria-label="Log" value=${log.name} onChange=${(event) => onChange(event.target.value)}>
        ${readable.map(({ name }) => html`<option value=${name}>${name}</option>`)}
      </select>`
    }`;
}

function Downloads({ source, range, withBirth }) {
  const [running, setRunning] = useState(null); // its AbortController
  useEffect(() => () => running?.abort(), [running]);

  async function download(extension) {
    const abort = new AbortController();
    setRunning(abort);
    await downloadHistory(source, range, extension, withBirth, abort.signal).then(
      (warnings) => warnings.length > 0 && notify({ text: "Downloaded the history.", warnings }),
      (error) => abort.signal.aborted || notify(`The download failed. ${error.message}`),
    );
    setRunning(null);
  }
  return html`
    <${Button} icon="download" disabled=${Boolean(running)} onClick=${() => download("csv")}>CSV<//>
    <${Button} icon="download" disabled=${Boolean(running)} onClick=${() => download("jsonl")}>JSON lines<//>`;
}

function Progress({ history: { messages, progress, done, limited } }) {
  if (!done)
    return html`<div class="actions"><progress aria-label="History" value=${progress} /><span role="status">Searching, ${count(messages.length)} found</span></div>`;
  if (!limited) return html`<span role="status">${plural(messages.length, "stored message")}, then live</span>`;
  return html`<span role="status">The range has too many messages to show, so these are the newest ${count(messages.length)}. A download has all.</span>`;
}

function Values({ messages, digests, onSelect }) {
  const [rows, setRows] = useState(rowsAtOnce);
  const isToday = (m) => dateTime(m.timestamp).slice(0, 10) === dateTime(now()).slice(0, 10);
  function summary(message) {
    const { gzip, format } = decodingOf(message);
    return ((gzip || format) && digests.get(message)?.summary) || preview(message);
  }

  const columns = [
    {
      title: "Time",
      cell: (m) =>
        html`<button type="button" class="value-time" title="Show this value" onClick=${() => onSelect(m)}>${dateTime(m.timestamp).slice(isToday(m) ? 11 : 0)}</button>`,
    },
    { title: "Value", cell: (m) => html`<span class="preview">${isolated(cutText(summary(m), 60))}</span>` },
    { title: "Size", numeric: true, cell: (m) => bytes(m.payload_bytes) },
  ];
  return html`
    <${Card} title="Values" note="Newest first">
      <${Table} columns=${columns} rows=${messages.slice(-rows).reverse()} empty=${html`<${Empty} icon="radio-tower" title="Waiting for messages" />`} />
      ${messages.length > rows && html`<div class="card-footer"><${Button} onClick=${() => setRows(rows * 2)}>Show older values<//></div>`}
    <//>`;
}

/** last is the tree's value of the topic, which is shown until there is a whole one, and birth that of its birth topic. */
export function TopicLeaf({ vhost, topic, last, birth, onClose }) {
  const watch = useLive(vhost, topic);
  const { live, started, error, failedAt, gaps, burst, outages } = watch;
  const retained = useRetained(vhost, topic, live.at(-1), gaps);
  const isDenied = useDenied({ vhost, read: { mqtt: topic } });
  const [selected, setSelected] = useState(null);
  const element = useRef();
  useEffect(() => void element.current.children[selected ? 1 : 0].scrollIntoView({ block: "nearest" }), [selected]);

  const { data: logs, error: logsError } = useLogs(vhost, topic);
  const [logName, setLogName] = useState(null);
  const log =
    logs?.find(({ name, readable }) => readable && name === logName) ?? logs?.find(({ readable }) => readable);
  useEffect(() => setLogName(log?.name), [log?.name]); // a later load may order the logs differently

  const { query } = route.use();
  const [defaultRange, setDefaultRange] = useState("1h");
  const rangeName = Object.hasOwn(ranges, query.range) ? query.range : defaultRange;
  const range = ranges[rangeName];
  const source = started && log ? { vhost, log: log.name, topic } : null;
  const history = useHistory(source, range, gaps);
  useEffect(() => {
    // The last messages of a silent device may be older than the range.
    const isEmpty = history.done && !history.error && !history.limited && !history.messages.length;
    const longer = Object.keys(ranges).find((name) => ranges[name] > range);
    if (isEmpty && longer && log?.oldest_record_age_ms > range) setDefaultRange(longer);
  }, [history]);

  const withBirth = useBirths(vhost, topic, history, birth);
  const messages = useMessages(history, live, logs?.length === 0);
  const [digests, version] = useDigests(messages, withBirth);
  const points = useMemo(() => pointsOf(messages, digests, history.filledGaps), [messages, digests, version]);

  const newest = newestOf(watch, messages.at(-1), retained, last);
  const current = selected ?? newest;
  const historyPending = log ? !history.done : !logs && !logsError;
  const searching = historyPending && !current && !error; // it is too early to say that the topic has no value
  const noValue = searching ? "Searching for the last value" : "No value yet";
  const isRetained =
    Boolean(retained) && current?.payload === retained.payload && current.payload_bytes === retained.payload_bytes;
  const actions = html`
    <${Allowed} vhost=${vhost} write=${{ mqtt: topic }}>
      ${retained && html`<${Button} icon="eraser" onClick=${() => deleteRetained(vhost, topic, "Clear")}>Clear retained<//>`}
      <${Button} icon="send" onClick=${() => publishTo(vhost, topic, current, Boolean(retained))}>Publish<//>
    <//>
    <${Button} variant="quiet" onClick=${onClose}>Close<//>`;

  return html`
    <div class="stack topic-leaf" ref=${element} role="region" aria-label="Topic ${topic}">
      <${Card} title=${topic} actions=${actions}>
        ${error && !(isOutage(error) && failedAt) && html`<${Alert}>${error.message}<//>`}
        <${Gaps} burst=${burst} outage=${outages.at(-1)} filledGaps=${history.filledGaps} />
        <${Activity} newest=${newest} points=${points} range=${range}>
          <${Choice} label="Time range" options=${rangeLabels} value=${rangeName} onChange=${(name) => setQuery({ range: name })} />
        <//>
      <//>
      <${Card} title=${html`Value ${isRetained && html`<${Badge}>retained<//>`}`} note=${current && `At ${dateTime(current.timestamp)}`} actions=${selected && html`<${Button} icon="play" onClick=${() => setSelected(null)}>Show the latest<//>`}>
        ${current ? html`<div class="value"><${Payload} message=${withBirth(current)} /></div>` : html`<${Empty} icon="radio-tower" title=${isDenied ? "You may not read this topic" : noValue} />`}
        ${current && birthTopicOf(topic) && html`<${BirthNote} vhost=${vhost} topic=${topic} birth=${withBirth(current).birth} />`}
      <//>
      ${
        retained &&
        !isRetained &&
        html`
        <${Card} title="Retained value" note="From ${dateTime(retained.timestamp)}. A new subscriber gets this one.">
          <div class="value"><${Payload} message=${withBirth(retained)} /></div>
        <//>`
      }
      <${Card} title="History">
        ${logs && html`<div class="history-source"><${Source} vhost=${vhost} topic=${topic} logs=${logs} log=${log} searching=${searching} onChange=${setLogName} /></div>`}
        ${(history.error ?? logsError) && html`<${Alert}>The history cannot be read. ${(history.error ?? logsError).message}<//>`}
        ${source && html`<div class="card-footer"><${Progress} history=${history} /><div class="actions"><${Downloads} source=${source} range=${range} withBirth=${withBirth} /></div></div>`}
      <//>
      <${Values} messages=${messages} digests=${digests} onSelect=${setSelected} />
    </div>`;
}

// The stored messages of an MQTT topic: which logs have them, and how they are read and downloaded.
//
// A search reads a log from a time to its end, oldest first. To show the newest part first, a range is searched in
// parts, of which each reaches four times as far back as the one before. Together they read the range 1.33 times.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { path, request, usePolling, withQuery } from "../api.js";
import { html } from "../components.js";
import { openForm } from "../dialogs.js";
import { saveFile } from "../json.js";
import { TopicKey } from "./topic-key.js";

const maxLogs = 10;
const shortestPart = 10000; // ms
const growth = 4;
const pageSize = 500;
const busyDelay = 1000; // ms before a search is repeated that found all of the user's searches in use

// What the page holds of a range, and what it holds of a download.
const shown = { messages: 50000, bytes: 32 << 20, payload: 256 * 1024 };
const downloaded = { bytes: 256 << 20, payload: 8 << 20 };

/** Resolves to the queues and topics that get a topic's messages. The user's readable ones with the longest history come first. */
async function findLogs(vhost, topic, signal) {
  const { destinations } = await request("GET", withQuery(path`route-test/${vhost}`, { mqtt_topic: topic }), {
    signal,
  });
  const names = [...new Set(destinations.filter((d) => d.kind !== "share" && !d.withheld).map((d) => d.name))].slice(
    0,
    maxLogs,
  );
  if (!names.length) return [];

  const checks = names.map((name) => "check=" + encodeURIComponent(JSON.stringify([vhost, "read", "topic", name])));
  const [readable, ...logs] = await Promise.all([
    request("GET", "allowed?" + checks.join("&"), { signal }),
    ...names.map((name) => request("GET", path`logs/${vhost}/${name}` + "?kind=plain", { signal }).catch(() => null)),
  ]);

  const reach = (log) => (log.readable ? (log.oldest_record_age_ms ?? 0) + (log.queue ? 0 : 1) : -1);
  return logs.flatMap((log, i) => (log ? [{ ...log, readable: readable[i] }] : [])).sort((a, b) => reach(b) - reach(a));
}

export const useLogs = (vhost, topic) => usePolling((signal) => findLogs(vhost, topic, signal), [vhost, topic], 60000);

/** Yields the pages of one search, each with the fraction of the search that is done. */
async function* search({ vhost, log, topic }, { since, until }, truncate, signal) {
  const time = (ms) => ms && new Date(ms).toISOString();
  const conditions = { kind: "plain", topic, since: time(since), until: time(until), count: pageSize, truncate };
  for (let cursor, scanned = 0; ; ) {
    try {
      const page = await request("GET", withQuery(path`logs/${vhost}/${log}/search`, { ...conditions, cursor }), {
        signal,
      });
      scanned += page.scanned;
      cursor = page.cursor;
      yield { messages: page.messages, fraction: cursor ? scanned / (scanned + page.total - page.position || 1) : 1 };
      if (!cursor) return;
    } catch (error) {
      if (error.status !== 429 || signal.aborted) throw error;
      await new Promise((resolve) => setTimeout(resolve, busyDelay));
    }
  }
}

/** Returns the parts of a range, newest first. The newest has no end, because the broker's clock may be ahead. */
function partsOf(range, now) {
  const reaches = [range];
  while (reaches[0] / growth >= shortestPart) reaches.unshift(reaches[0] / growth);
  return reaches.map((reach, i) => ({
    since: Math.round(now - reach),
    until: i > 0 ? Math.round(now - reaches[i - 1]) : null,
    reach,
  }));
}

const byTime = (a, b) => a.timestamp - b.timestamp;

/** Reads a range, and calls changed with the state of useHistory after each page. */
async function load(source, range, signal, changed) {
  let state = { messages: [], progress: 0 };
  let [size, reached] = [0, 0];
  for (const part of partsOf(range, Date.now())) {
    const newer = state.messages;
    const found = [];
    for await (const { messages, fraction } of search(source, part, shown.payload, signal)) {
      found.push(...messages.map((message) => ({ ...message, topic: source.topic })));
      size += messages.reduce((sum, message) => sum + message.payload.length, 0);

      // An unfinished part would leave a gap before the newer ones.
      if (found.length + newer.length > shown.messages || size > shown.bytes)
        return changed({ ...state, messages: newer, limited: true, done: true });
      state = {
        ...state,
        messages: found.toSorted(byTime).concat(newer),
        progress: (reached + fraction * (part.reach - reached)) / range,
      };
      changed(state);
    }

    reached = part.reach;
    state.joinedAt ??= Date.now();
  }
  changed({ ...state, done: true });
}

/**
 * Reads the last `range` ms of source, which is {vhost, log, topic} or null, until the component is removed.
 * Returns {messages, progress, done, limited, error, joinedAt}. The messages are oldest first. limited says that the
 * range has more than the page can hold, and joinedAt is the time at which the newest part was complete.
 */
export function useHistory(source, range) {
  const [state, setState] = useState({ messages: [] });
  useEffect(() => {
    const abort = new AbortController();
    const changed = (next) => abort.signal.aborted || setState(next);
    changed({ messages: [], progress: 0 });
    if (source)
      load(source, range, abort.signal, changed).catch((error) => changed((last) => ({ ...last, error, done: true })));
    return () => abort.abort();
  }, [JSON.stringify(source), range]);
  return state;
}

/**
 * Reads a topic's stored messages back to the last one before a time, as far as the page can hold them. It calls
 * changed with all of them, oldest first, whenever it has found more.
 */
export async function readBackTo(vhost, topic, time, signal, changed) {
  const log = (await findLogs(vhost, topic, signal)).find(({ readable }) => readable);
  if (!log) return;

  const parts = partsOf(log.oldest_record_age_ms ?? 0, Date.now());
  parts.at(-1).since = null;

  let [found, size] = [[], 0];
  for (const part of parts) {
    const older = [];
    for await (const { messages } of search({ vhost, log: log.name, topic }, part, downloaded.payload, signal)) {
      older.push(...messages);
      size += messages.reduce((sum, message) => sum + message.payload.length, 0);
      if (size > shown.bytes || older.length > shown.messages) return;
    }

    found = older.sort(byTime).concat(found);
    if (older.length) changed(found);
    if (found[0]?.timestamp <= time) return;
  }
}

/** Quotes a field (RFC 4180). A spreadsheet would run a text that begins like a formula, so that gets an apostrophe. */
function csvField(value) {
  const text = String(value);
  const isFormula = /^[=+\-@\t\r]/.test(text) && !Number.isFinite(Number(text));
  return isFormula || /[",\r\n]/.test(text) ? `"${isFormula ? "'" : ""}${text.replaceAll('"', '""')}"` : text;
}

const fileFormats = {
  csv: {
    type: "text/csv",
    head: "time,topic,payload,payload_encoding\r\n",
    line: (m, topic) =>
      [new Date(m.timestamp).toISOString(), topic, m.payload, m.payload_encoding].map(csvField).join(",") + "\r\n",
  },
  jsonl: {
    type: "application/x-ndjson",
    head: "",
    line: ({ timestamp, payload, payload_encoding, truncated, properties }, topic) =>
      JSON.stringify({
        time: new Date(timestamp).toISOString(),
        topic,
        payload,
        payload_encoding,
        truncated: truncated || undefined,
        properties,
      }) + "\n",
  },
};

/** Saves the whole range as "csv" or "jsonl", also if the page shows only a part. */
export async function downloadHistory(source, range, extension, signal) {
  const format = fileFormats[extension];
  const lines = [];
  let size = 0;
  for await (const { messages } of search(source, { since: Date.now() - range }, downloaded.payload, signal)) {
    for (const message of messages) {
      lines.push({ timestamp: message.timestamp, text: format.line(message, source.topic) });
      size += lines.at(-1).text.length;
    }
    if (size > downloaded.bytes)
      throw new Error("The range exceeds 256 MiB. Choose a shorter one, or use trivium topic search --mqtt-topic.");
  }

  const name = `${source.topic.replace(/[^\w.-]+/g, "-")}.${extension}`;
  saveFile(name, format.type, [format.head, ...lines.sort(byTime).map((line) => line.text)]);
}

/** Offers to keep a topic's later messages in a new Kafka topic. */
export function storeTopic(vhost, topic) {
  const [day, gib] = [86400e3, 2 ** 30];
  openForm({
    title: `Keep the history of ${topic}`,
    text: "Later messages are stored in a new Kafka topic. The oldest are deleted when it reaches either limit.",
    action: "Keep history",
    fields: [
      {
        name: "filter",
        label: "Topic filter",
        value: topic,
        required: true,
        help: ({ filter }) => html`<${TopicKey} value=${filter} />`,
      },
      { name: "name", label: "Kafka topic", value: `history.${topic.replace(/[^\w.-]+/g, ".")}`, required: true },
      {
        name: "age",
        label: "Maximum age",
        value: String(7 * day),
        options: { [day]: "1 day", [7 * day]: "7 days", [30 * day]: "30 days", [365 * day]: "1 year" },
      },
      {
        name: "size",
        label: "Maximum size",
        value: String(gib),
        options: { [gib / 8]: "128 MiB", [gib]: "1 GiB", [10 * gib]: "10 GiB", [100 * gib]: "100 GiB" },
      },
    ],
    async submit({ filter, name, age, size }) {
      const url = path`topics/${vhost}/${name}`;
      const body = { partitions: 1, retention_ms: Number(age), retention_bytes: Number(size) };
      await request("PUT", url, { body, headers: { "If-None-Match": "*" } }); // the limits of an existing topic must not change

      try {
        await request("POST", path`bindings/${vhost}/e/amq.topic/q/${name}`, { body: { routing_key: filter } });
      } catch (error) {
        await request("DELETE", url).catch(() => {}); // so that the form can be submitted again
        throw error;
      }
      return `${name} now stores ${filter}.`;
    },
  });
}

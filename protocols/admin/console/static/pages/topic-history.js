// The stored messages of an MQTT topic: which logs have them, and how they are read and downloaded.
//
// A search reads a log from a time to its end, oldest first. To show the newest part first, a range is searched in
// parts, of which each reaches four times as far back as the one before. Together they read the range 1.33 times.
import { useEffect, useRef, useState } from "../lib/preact-hooks.js";
import { path, request, usePolling, withQuery } from "../api.js";
import { now } from "../clock.js";
import { html } from "../components.js";
import { openForm } from "../dialogs.js";
import { bytes, plural } from "../format.js";
import { saveFile } from "../json.js";
import { birthTopicOf } from "../payload/decoding.js";
import { csvFile } from "./topic-csv.js";
import { TopicKey } from "./topic-key.js";
import { logNameOf, matchesFilter } from "./topic-names.js";

const maxLogs = 10;
const shortestPart = 10000; // ms
const growth = 4;
const pageSize = 500;
const busyDelay = 1000; // ms before a search is repeated that found all of the user's searches in use
const storeDelay = 1000; // ms after which a message that the watch has seen is in the log too
const maxClockError = 60000; // ms between the browser's clock and the broker's

// What the page holds of a range, and what it holds of a download.
const shown = { messages: 50000, bytes: 32 << 20, payload: 256 * 1024 };
const downloaded = { bytes: 256 << 20, payload: 8 << 20, overhead: 100 };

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
        timeout: 60000, // the log may be in an object store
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
function partsOf(range, end) {
  const reaches = [range];
  while (reaches[0] / growth >= shortestPart) reaches.unshift(reaches[0] / growth);
  return reaches.map((reach, i) => ({
    since: Math.round(end - reach),
    until: i > 0 ? Math.round(end - reaches[i - 1]) : null,
    reach,
  }));
}

const byTime = (a, b) => a.timestamp - b.timestamp;

/** Reads a range, and calls changed with the state of useHistory after each page. */
async function load(source, range, signal, changed) {
  let state = { messages: [], progress: 0, searchedAt: now() };
  let [size, reached] = [0, 0];
  for (const part of partsOf(range, now())) {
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
    state.joinedAt ??= now();
  }
  changed({ ...state, done: true });
}

/** Resolves to the state of useHistory with the messages that were stored after its last search. */
async function withNewer(source, state, signal) {
  const coveredUntil = now();
  await new Promise((resolve) => setTimeout(resolve, storeDelay));

  const since = Math.max(state.messages.at(-1)?.timestamp ?? 0, state.searchedAt - maxClockError);
  const idOf = (message) => `${message.partition} ${message.offset}`;
  const known = new Set(state.messages.filter((message) => message.timestamp >= since).map(idOf));
  const searchedAt = now();
  const found = [];
  for await (const { messages } of search(source, { since }, shown.payload, signal)) {
    found.push(
      ...messages
        .filter((message) => !known.has(idOf(message)))
        .map((message) => ({ ...message, topic: source.topic })),
    );
    if (found.length > shown.messages) throw new Error("The gap has too many messages to show.");
  }

  const all = state.messages.concat(found.sort(byTime));
  let size = 0;
  const lastTooOld = all.findLastIndex((message, i) => {
    size += message.payload.length;
    return size > shown.bytes || all.length - i > shown.messages;
  });
  const limited = state.limited || lastTooOld >= 0;
  return { ...state, messages: all.slice(lastTooOld + 1), limited, searchedAt, coveredUntil, joinedAt: now() };
}

/**
 * Reads the last `range` ms of source, which is {vhost, log, topic} or null, until the component is removed. Whenever
 * gaps grows, which counts the gaps in the live messages, it also reads what has been stored since.
 * Returns {messages, progress, done, limited, error, joinedAt, coveredUntil, filledGaps}. The messages are oldest first.
 * limited says that the range has more than the page can hold, and joinedAt is the time at which the newest part was
 * complete. The live messages up to the time coveredUntil, and those of the first filledGaps gaps, are among the messages.
 */
export function useHistory(source, range, gaps) {
  const [state, setState] = useState({ messages: [] });
  const [attempt, setAttempt] = useState(0);
  const reading = useRef({}); // the signal of the range, the gaps that were tried, and whether one is being filled
  useEffect(() => {
    const abort = new AbortController();
    const changed = (next) => abort.signal.aborted || setState(next);
    reading.current = { signal: abort.signal, triedGaps: 0 };
    changed({ messages: [], progress: 0 });
    if (source)
      load(source, range, abort.signal, changed).catch((error) => changed((last) => ({ ...last, error, done: true })));
    return () => abort.abort();
  }, [JSON.stringify(source), range, attempt]);

  useEffect(() => {
    const current = reading.current;
    if (!source || !state.done || current.isFilling || gaps <= current.triedGaps) return;

    current.triedGaps = gaps;
    if (state.error) {
      setAttempt(gaps); // the connection may be back
      return;
    }

    current.isFilling = true;
    withNewer(source, state, current.signal)
      .then((next) => ({ ...next, filledGaps: gaps }))
      .catch(() => ({ ...state })) // the page goes on showing the gap
      .then((next) => {
        current.isFilling = false;
        if (!current.signal.aborted) setState(next);
      });
  }, [gaps, state]);
  return state;
}

/**
 * Reads a topic's stored messages back to the last one before a time, as far as the page can hold them. It calls
 * changed with all of them, oldest first, whenever it has found more.
 */
export async function readBackTo(vhost, topic, time, signal, changed) {
  const log = (await findLogs(vhost, topic, signal)).find(({ readable }) => readable);
  if (!log) return;

  const parts = partsOf(log.oldest_record_age_ms ?? 0, now());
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

function jsonLine({ timestamp, topic, payload, payload_encoding, truncated, properties }) {
  const time = new Date(timestamp).toISOString();
  return `${JSON.stringify({ time, topic, payload, payload_encoding, truncated: truncated || undefined, properties })}\n`;
}

/**
 * Saves the whole range as "csv" or "jsonl", also if the page shows only a part, and resolves to warnings about what the
 * file leaves out. withBirth is a result of useBirths.
 */
export async function downloadHistory(source, range, extension, withBirth, signal) {
  const all = [];
  let size = 0;
  for await (const { messages } of search(source, { since: now() - range }, downloaded.payload, signal)) {
    for (const message of messages) {
      all.push({ ...message, topic: source.topic });
      size += message.payload.length + source.topic.length + downloaded.overhead;
    }
    if (size > downloaded.bytes)
      throw new Error("The range exceeds 256 MiB. Choose a shorter one, or use trivium topic search --mqtt-topic.");
  }
  all.sort(byTime);

  const name = `${source.topic.replace(/[^\p{L}\p{M}\p{N}_.-]+/gu, "-")}.${extension}`;
  const isCSV = extension === "csv";
  const { lines, warnings } = isCSV
    ? await csvFile(all, withBirth, signal)
    : { lines: all.map(jsonLine), warnings: [] };
  saveFile(name, isCSV ? "text/csv" : "application/x-ndjson", lines);

  const cut = all.filter((message) => message.truncated).length;
  return cut > 0
    ? [...warnings, `Payloads above ${bytes(downloaded.payload)} are cut off, in ${plural(cut, "message")}.`]
    : warnings;
}

/** Returns the filter of what a topic's history needs. For Sparkplug, that includes the device's birth messages. */
const historyFilterOf = (topic) => (birthTopicOf(topic) ? topic.split("/").with(2, "+").join("/") : topic);

/** Offers to keep a topic's later messages in a new Kafka topic. */
export function storeTopic(vhost, topic) {
  const [day, gib] = [86400e3, 2 ** 30];
  openForm({
    title: `Keep the history of ${topic}`,
    tenant: vhost,
    text: "Later messages are stored in a new Kafka topic. The oldest are deleted when it reaches either limit.",
    action: "Keep history",
    fields: [
      {
        name: "filter",
        label: "Topic filter",
        value: historyFilterOf(topic),
        required: true,
        help: ({ filter }) => html`<${TopicKey} value=${filter} topic=${topic} />`,
        check: (filter) =>
          !matchesFilter(filter, topic) && `This filter does not match ${topic}, so its history would stay empty.`,
      },
      { name: "name", label: "Kafka topic", type: "name", value: `history.${logNameOf(topic)}`, required: true },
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
        await request("DELETE", `${url}?max_discard=0`).catch(() => {}); // so that the form can be submitted again
        throw error;
      }
      return `${name} now stores ${filter}.`;
    },
  });
}

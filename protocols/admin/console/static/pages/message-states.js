// The states of messages in a queue: their names, and how a list keeps them current.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { request, useChanges, withQuery } from "../api.js";

export const states = {
  ready: { text: "Ready", tone: "accent", title: "Waiting for a consumer" },
  delayed: { text: "Delayed", tone: "warn", title: "Waiting for its retry" },
  unacked: {
    text: "Unacked",
    tone: "warn",
    title: "Delivered and not yet acknowledged, or a dead letter that waits for its target",
  },
  settled: {
    text: "Settled",
    tone: "neutral",
    title:
      "No longer in the queue: acknowledged, rejected, expired, dropped or purged. The log keeps it until its retention ends.",
  },
};

/** A queue does not remember how a message has left it. */
export const settledOrDead = {
  text: "Settled or dead-lettered",
  tone: "neutral",
  title:
    "No longer in the queue, which has a dead-letter exchange. Find a message shows its dead letter, if you may read that.",
};

/** The positions of one request, which then stays below the URL length that proxies commonly allow. */
const positionsAtOnce = 250;

const positionOf = (m) => `${m.partition}:${m.offset}`;

/** Resolves to the states of the messages at some positions, by position. */
async function readStates(url, positions, signal) {
  const read = {};
  for (let at = 0; at < positions.length; at += positionsAtOnce) {
    const part = positions.slice(at, at + positionsAtOnce).join();
    Object.assign(read, await request("GET", withQuery(url, { at: part }), { signal }));
  }
  return read;
}

/**
 * Returns messages with their current states, which it reads again whenever progress changes. Only the user's own change,
 * such as a rewind, can bring a settled message back.
 * @param {string} url the API path of the log's states
 * @param {object[]} messages
 * @param {string} progress
 * @returns {object[]}
 */
export function useCurrentStates(url, messages, progress) {
  const changes = useChanges();
  // A message that has been read again since is another object, and has a newer state of its own.
  const [known, setKnown] = useState({ changes, states: new WeakMap() });
  const stateOf = (m) => known.states.get(m) ?? m.state;

  useEffect(() => {
    const open = messages.filter((m) => m.state && (known.changes !== changes || stateOf(m) !== "settled"));
    if (open.length === 0) return;

    const abort = new AbortController();
    const keep = (read) =>
      setKnown({ changes, states: new WeakMap(messages.map((m) => [m, read[positionOf(m)] ?? stateOf(m)])) });
    readStates(url, open.map(positionOf), abort.signal).then(keep, () => {}); // the page reports a broker that fails
    return () => abort.abort();
  }, [url, progress, changes]);
  return messages.map((m) => ({ ...m, state: stateOf(m) }));
}

// The messages of one MQTT topic as they arrive, with the gaps among them.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { path, request, withQuery } from "../api.js";
import { now } from "../clock.js";
import { useShortcoming } from "../freshness.js";

const maxLive = { messages: 10000, bytes: 32 << 20 };
const retryDelay = 3000;
const maxPause = 5000; // ms between two watches, above which the page says that it has missed messages

// The watch reports a message up to this many ms after the search has found it.
const watchDelay = 3000;

/**
 * @typedef {object} Live
 * @property {object[]} live the messages since the topic was opened, oldest first; one after a gap has its number in gap
 * @property {boolean} [started]
 * @property {Error & {status: number}} [error]
 * @property {number} gaps counts the moments at which messages may have been missed
 * @property {{gap: number, skipped: number}} [burst] the last gap in a burst, and the messages missed in all of those
 * @property {{gap: number, from: number, to: number}[]} outages the gaps without a connection, oldest first
 * @property {number} [openGap] the gap that the next message follows
 * @property {number} [failedAt] when the last line before the error arrived
 */

/** Returns the live messages with further ones, which have arrived evenly during the last interval ms. */
function withMessages(live, messages, interval) {
  const end = now();
  const added = messages.map((message, i) => ({
    ...message,
    timestamp: end - (interval * (messages.length - 1 - i)) / messages.length,
  }));
  const all = [...live, ...added].slice(-maxLive.messages);

  let size = 0;
  const lastTooOld = all.findLastIndex((message) => {
    size += message.payload.length;
    return size > maxLive.bytes;
  });
  return all.slice(lastTooOld + 1);
}

/**
 * Returns the state after a line of the watch.
 * @param {Live} last
 * @param {{topics: object[], interval_ms: number}} line
 * @param {{isResumed: boolean, pausedSince: number}} watch whether the line is the first of a later request, and since
 * when there was no line, if that was long
 * @returns {Live}
 */
function withLine(last, { topics, interval_ms }, { isResumed, pausedSince }) {
  const next = { ...last, started: true, error: undefined };
  if (isResumed || pausedSince) next.gaps++;
  if (pausedSince) {
    next.outages = [...last.outages, { gap: next.gaps, from: pausedSince, to: now() }];
    next.openGap = next.gaps;
  }

  const messages = topics.map((message) => {
    if (message.messages > 1) {
      next.gaps++;
      next.burst = { gap: next.gaps, skipped: (next.burst?.skipped ?? 0) + message.messages - 1 };
      next.openGap = next.gaps;
    }
    const gap = next.openGap;
    next.openGap = undefined;
    return { ...message, gap };
  });
  if (messages.length) next.live = withMessages(last.live, messages, interval_ms);
  return next;
}

/**
 * Watches a topic, which may be null, until the component is removed.
 * @param {string} vhost
 * @param {string | null} topic
 * @returns {Live}
 */
export function useLive(vhost, topic) {
  const [state, setState] = useState({ live: [], gaps: 0, outages: [] });
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    let heardAt = 0;
    let isFirstLine = true;
    let hasFailed = false;
    function onLine(line) {
      const hasPaused = isFirstLine && heardAt > 0 && (hasFailed || now() - heardAt > maxPause);
      const watch = { isResumed: isFirstLine && heardAt > 0, pausedSince: hasPaused ? heardAt : 0 };
      if (isFirstLine || line.topics.length) setState((last) => withLine(last, line, watch));
      heardAt = now();
      isFirstLine = false;
      hasFailed = false;
    }

    (async () => {
      while (topic && !signal.aborted) {
        try {
          isFirstLine = true;
          await request("GET", withQuery(path`mqtt/topics/${vhost}`, { topic, seconds: 45 }), { signal, onLine });
        } catch (error) {
          hasFailed = true;
          if (!signal.aborted) setState((last) => ({ ...last, started: true, error, failedAt: heardAt }));
          if (error.status === 400 || error.status === 401) return;
          await new Promise((resolve) => setTimeout(resolve, retryDelay));
        }
      }
    })();
    return () => abort.abort();
  }, []);

  useShortcoming({ error: state.error, since: state.failedAt });
  return state;
}

/**
 * Returns the stored messages followed by the live ones that are not among them. The watch begins before the search,
 * so no message falls between the two, but some are in both. Live messages have no offset, so the overlap is the longest
 * end of the stored messages that the live ones repeat at about the time of the search.
 * @param {{messages: object[], joinedAt?: number, coveredUntil?: number}} history a result of useHistory
 * @param {object[]} all the live messages
 * @returns {object[]}
 */
export function join({ messages: stored, joinedAt = Infinity, coveredUntil = 0 }, all) {
  const live = stored.length ? all.filter((message) => message.timestamp > coveredUntil) : all;
  const same = (a, b) => a.payload === b.payload;
  const mayRepeat = live.findLastIndex((message) => message.timestamp <= joinedAt + watchDelay) + 1;
  const repeatsEnd = (end) => {
    const length = Math.min(end, stored.length, 50);
    return Array.from({ length }, (_, i) => i + 1).every((back) => same(live[end - back], stored.at(-back)));
  };

  // The watch leaves out messages of a burst, so the last stored one alone may have to do.
  const ends = Array.from({ length: stored.length ? mayRepeat : 0 }, (_, i) => mayRepeat - i);
  const overlap = ends.find(repeatsEnd) ?? ends.find((end) => same(live[end - 1], stored.at(-1))) ?? 0;
  return stored.concat(live.slice(overlap));
}

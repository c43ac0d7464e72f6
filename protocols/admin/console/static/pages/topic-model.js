// What the topic tree knows: the names of all retained topics, and the messages that a watch has reported since.
// The values of retained topics are loaded only for the rows that are in sight.
import { useEffect, useMemo, useRef, useState } from "../lib/preact-hooks.js";
import { path, request, usePolling, withQuery } from "../api.js";
import { now } from "../clock.js";
import { isOutage, useShortcoming } from "../freshness.js";
import { bySortKey, retainedMessages, retainedTopics, sortKeyOf } from "./topic-names.js";

/** The levels that a tree keeps. Their rows are as many as a browser can scroll through. */
export const maxNodes = 420000;

const spareNodes = 20000; // further levels for the matches of searches
const maxTopicLength = 512;
const excerptBytes = 250;
const rateSeconds = 5; // time constant of the average
const retryDelay = 3000;
const redrawDelay = 100;
const scrollDelay = 50; // ms for which rows must be in sight before their values are loaded
const recheckInterval = 5000; // ms after which the retained values in sight are checked again, because they may expire
const maxPause = 5000; // ms between two watches, above which the page says that it has missed messages

/** A level of the tree. topics, messages and the rate include the levels below it. */
class Level {
  /** @type {Map<string, Level> | null} */
  children = null;
  /** @type {Level[] | null} */
  sorted = null;
  isSorted = true;
  /** Whether a message was published to this very name. */
  isTopic = false;
  hasRetained = false;
  /** The last message. It has retained: true if it is the topic's retained one. */
  last = null;
  topics = 0;
  messages = 0;
  lastRate = 0;
  lastRateAt = 0;

  /**
   * @param {string} name
   * @param {string} topic
   * @param {number} depth
   */
  constructor(name, topic, depth) {
    this.name = name;
    this.topic = topic;
    this.depth = depth;
    this.sortKey = sortKeyOf(name);
  }

  /** Returns the messages per second at a time. */
  rate(time) {
    const rate = this.lastRate * Math.exp(Math.min(this.lastRateAt + 1000 - time, 0) / 1000 / rateSeconds);
    return rate < 0.01 ? 0 : rate;
  }

  count(messages, time) {
    this.messages += messages;
    this.lastRate = this.lastRate * Math.exp((this.lastRateAt - time) / 1000 / rateSeconds) + messages / rateSeconds;
    this.lastRateAt = time;
  }

  /** @param {Level} child */
  adopt(child) {
    this.children ??= new Map();
    this.sorted ??= [];
    this.children.set(child.name, child);
    this.sorted.push(child);
    this.isSorted = false;
  }

  /** @returns {Level[]} */
  inOrder() {
    if (!this.isSorted) this.sorted.sort(bySortKey);
    this.isSorted = true;
    return this.sorted ?? [];
  }
}

class Tree {
  root = new Level("", "", -1);
  /** The number of levels. It only grows. */
  nodes = 0;
  /** The number of messages that are not in the tree. */
  omitted = 0;
  /** Whether a retained topic has not fitted. */
  isCut = false;
  /** Whether the first listing of retained topics has ended. */
  isListed = false;
  /** The last period in which the watch has not seen all messages, as {from, to}. */
  pause = null;
  /** When the watch last had news, and when it last had news of all topics. */
  heardAt = 0;
  watchedAt = 0;
  /** The failures of the watch and of the listing. */
  error = null;
  listError = null;

  /**
   * @param {string} topic
   * @returns {Level | undefined}
   */
  find(topic) {
    return topic.split("/").reduce((level, name) => level?.children?.get(name), this.root);
  }

  /**
   * Adds a topic unless it is known. Returns the levels from the root to it, or null if it does not fit.
   * @param {string} topic
   * @param {number} limit the number of levels that the tree may have
   * @returns {Level[] | null}
   */
  add(topic, limit) {
    if (topic.length > maxTopicLength) return null;

    const names = topic.split("/");
    const levels = [this.root];
    let end = -1;
    for (let depth = 0; depth < names.length; depth++) {
      const parent = levels[depth];
      end += names[depth].length + 1;
      let level = parent.children?.get(names[depth]);
      if (!level) {
        if (this.nodes + names.length - depth > limit) return null;
        level = new Level(names[depth], topic.slice(0, end), depth);
        parent.adopt(level);
        this.nodes++;
      }
      levels.push(level);
    }

    if (!levels.at(-1).isTopic) for (const level of levels) level.topics++;
    levels.at(-1).isTopic = true;
    return levels;
  }

  /** Adds a message of the watch. */
  record(message, limit, time) {
    const levels = this.add(message.topic, limit);
    if (!levels) {
      this.omitted += message.messages;
      return;
    }
    levels.at(-1).last = {
      ...message,
      timestamp: time,
      retained: Boolean(message.retain) && message.payload_bytes > 0,
    };
    for (const level of levels) level.count(message.messages, time);
  }

  /**
   * Notes that messages since a time may have passed unseen. Each last message gets that time as knownUntil. The retained
   * values are forgotten, and are loaded again when they are in sight.
   */
  notePause(since, level = this.root) {
    if (level.last) level.last = { knownUntil: since, ...level.last };
    if (level.last?.retained) {
      level.last = null;
      level.hasRetained = true;
    }
    for (const child of level.sorted ?? []) this.notePause(since, child);
  }

  /**
   * Lists the levels that have a row. With a pattern, those are the ones that match it, and what is above and below them.
   * @param {RegExp | null} pattern
   * @param {(level: Level) => boolean} isOpen
   * @returns {Level[]}
   */
  rows(pattern, isOpen) {
    const rows = [];
    function addChildren(parent, hasMatched) {
      for (const level of parent.inOrder()) {
        const matches = hasMatched || pattern.test(level.topic);
        const end = rows.push(level);
        if (level.children && (!matches || isOpen(level))) addChildren(level, matches);
        if (matches) continue;

        if (rows.length === end) rows.pop();
        else if (!isOpen(level)) rows.length = end;
      }
    }
    addChildren(this.root, !pattern);
    return rows;
  }
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

const whenVisible = (signal) =>
  new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));

/** Fills a tree until signal is aborted. With a text, only the topics that contain it are added. */
function fill(tree, vhost, search, signal, changed) {
  const limit = search.text ? maxNodes + spareNodes : maxNodes;

  async function list() {
    try {
      for await (const topics of retainedTopics(vhost, search, signal)) {
        for (const topic of topics) {
          const level = tree.add(topic, limit)?.at(-1);
          if (level) level.hasRetained = true;
          else tree.isCut = true;
        }
        changed();
        if (tree.isCut && tree.nodes > limit - maxTopicLength) break;
      }
      tree.listError = null;
    } catch (error) {
      if (signal.aborted) return;
      tree.listError = error;
      if (isOutage(error)) sleep(retryDelay).then(list);
    }
    tree.isListed = true;
    changed();
  }

  let hasListed = false;
  let isFirstLine = true; // of a request; a later one may be late, but leaves no gap
  function onLine({ topics, omitted }) {
    const heardAt = now();
    const hasPaused = isFirstLine && !search.text && tree.watchedAt > 0 && heardAt - tree.watchedAt > maxPause;
    if (hasPaused) {
      tree.pause = { from: tree.watchedAt, to: heardAt };
      tree.notePause(tree.watchedAt);
    }
    if (hasPaused || !hasListed) list(); // after the watch has begun, so that no topic falls between the two
    hasListed = true;
    isFirstLine = false;

    for (const message of topics) tree.record(message, limit, heardAt);
    tree.omitted += omitted;
    tree.error = null;
    tree.heardAt = heardAt;
    if (!search.text) tree.watchedAt = heardAt;
    changed();
  }

  async function watch() {
    // A Sparkplug birth message has the names for its device's later messages, so all of it is needed.
    const query = { filter: search.filter, search: search.text, whole: "BIRTH/", seconds: 45 };
    while (!signal.aborted) {
      if (document.hidden) await whenVisible(signal);
      try {
        isFirstLine = true;
        await request("GET", withQuery(path`mqtt/topics/${vhost}`, query), { signal, onLine });
      } catch (error) {
        if (signal.aborted) return;
        tree.error = error;
        changed();
        if ([400, 401, 404].includes(error.status)) return;
        await sleep(retryDelay);
      }
    }
  }
  watch();
}

/**
 * Returns the tree of a filter, and renders the component again as that changes. A text is normally looked for in the
 * browser. Once topics have been left out, the broker looks for it, so that every topic can be found.
 * @param {string} vhost
 * @param {{filter: string, text: string}} search
 * @returns {Tree}
 */
export function useTree(vhost, { filter, text }) {
  const tree = useMemo(() => new Tree(), [vhost, filter]);
  const [, redraw] = useState();
  const narrowedTo = tree.isCut || tree.omitted > 0 ? text : "";
  useEffect(() => {
    const abort = new AbortController();
    let isDue = false;
    function changed() {
      if (isDue) return;
      isDue = true;
      setTimeout(() => {
        isDue = false;
        redraw({});
      }, redrawDelay);
    }

    fill(tree, vhost, { filter, text: narrowedTo }, abort.signal, changed);
    return () => abort.abort();
  }, [tree, narrowedTo]);

  useShortcoming({ error: tree.error, since: tree.heardAt });
  return tree;
}

/**
 * Loads the retained messages of the levels that have no value yet, and then renders the component again.
 * @param {string} vhost
 * @param {Level[]} levels
 */
export function useRetainedValues(vhost, levels) {
  const [attempt, setAttempt] = useState(0);
  const wanted = levels.filter((level) => level.hasRetained && !level.last);
  const topics = wanted.map((level) => level.topic);
  useEffect(() => {
    if (!wanted.length) return;

    const abort = new AbortController();
    async function load() {
      try {
        const found = await retainedMessages(vhost, topics, excerptBytes, abort.signal);
        for (const level of wanted) {
          level.hasRetained = found.has(level.topic);
          if (level.hasRetained) level.last ??= { ...found.get(level.topic), retained: true };
        }
      } catch {
        await sleep(retryDelay); // the watch reports a broker that does not answer
      }
      if (!abort.signal.aborted) setAttempt(attempt + 1);
    }

    const timer = setTimeout(load, scrollDelay);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [topics.join("\0"), attempt]);

  useExpiry(vhost, levels);
}

/**
 * Removes the mark "retained" from the values that the broker no longer retains. No message announces that one has expired.
 * @param {string} vhost
 * @param {Level[]} levels
 */
function useExpiry(vhost, levels) {
  const marked = useRef();
  marked.current = levels.filter((level) => level.last?.retained);
  async function check(signal) {
    const checked = marked.current.map((level) => [level, level.last]);
    const found = await retainedMessages(
      vhost,
      checked.map(([level]) => level.topic),
      0,
      signal,
    );
    for (const [level, last] of checked) {
      const mayNotBeStoredYet = now() - last.timestamp < recheckInterval / 2;
      if (level.last === last && !found.has(level.topic) && !mayNotBeStoredYet)
        level.last = { ...last, retained: false };
    }
  }
  usePolling((signal) => check(signal).catch(() => {}), [], recheckInterval); // the watch reports a broker that does not answer
}

// MQTT topic names: searching, ordering and listing them, and deriving other names from them.
import { path, request, withQuery } from "../api.js";

const maxNamedTopics = 100; // of one request
const maxQueryLength = 6000; // proxies commonly refuse longer URLs

/**
 * Reports whether a text is a valid MQTT filter with a wildcard.
 * @param {string} text
 * @returns {boolean}
 */
function isWildcardFilter(text) {
  const levels = text.split("/");
  const isValid = (level, i) => level === "+" || (level === "#" && i === levels.length - 1) || !/[+#]/.test(level);
  return /[+#]/.test(text) && levels.every(isValid);
}

/**
 * Reports whether an MQTT filter matches a topic (MQTT 5.0, section 4.7).
 * @param {string} filter
 * @param {string} topic
 * @returns {boolean}
 */
export function matchesFilter(filter, topic) {
  if (!isWildcardFilter(filter)) return filter === topic;
  if (topic.startsWith("$") && /^[+#]/.test(filter)) return false;

  const [wanted, levels] = [filter.split("/"), topic.split("/")];
  const isOpenEnded = wanted.at(-1) === "#";
  const fixed = isOpenEnded ? wanted.slice(0, -1) : wanted;
  const hasLength = isOpenEnded ? levels.length >= fixed.length : levels.length === fixed.length;
  return hasLength && fixed.every((level, i) => level === "+" || level === levels[i]);
}

/**
 * Interprets what the user has typed: an MQTT filter with wildcards, or else a part of a name, in which *, + and # stand
 * for any characters. filter and text are for the broker, and select at least the topics that pattern matches.
 * @param {string} [typed]
 * @returns {{filter: string, text: string, pattern: RegExp | null}}
 */
export function parseSearch(typed = "") {
  const search = typed.trim();
  if (!search || isWildcardFilter(search)) return { filter: search || "#", text: "", pattern: null };

  const parts = search.split(/[*+#]+/);
  const escaped = parts.map((part) => part.replace(/[.?^${}()|[\]\\]/g, "\\$&"));
  const systemLevel = search.match(/^\$[^/*+#]+/)?.[0]; // the filter # leaves such topics out
  return {
    filter: systemLevel ? `${systemLevel}/#` : "#",
    text: parts.toSorted((a, b) => b.length - a.length)[0],
    pattern: new RegExp(escaped.filter(Boolean).join(".*"), "i"),
  };
}

/**
 * Returns a text whose plain order is that of compareNames, with 2 before 10. A collator is too slow for a large fleet.
 * @param {string} name
 * @returns {string}
 */
export const sortKeyOf = (name) =>
  name.toLowerCase().replace(/\d+/g, (digits) => `0${String.fromCharCode(digits.length)}${digits}`);

/** Compares two objects by their sortKey. */
export const bySortKey = (a, b) => (a.sortKey < b.sortKey ? -1 : Number(a.sortKey > b.sortKey));

/**
 * Yields the names of the topics with a retained message, in large parts.
 * @param {string} vhost
 * @param {{filter: string, text: string}} search
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<string[]>}
 */
export async function* retainedTopics(vhost, { filter, text }, signal) {
  let after = "";
  do {
    const url = withQuery(path`mqtt/retained-topics/${vhost}`, { filter, search: text, after });
    const page = await request("GET", url, { signal });
    yield page.topics;
    after = page.after;
  } while (after);
}

/**
 * Resolves to the retained messages of some topics, by topic. Payloads are cut off after truncate bytes.
 * @param {string} vhost
 * @param {string[]} topics
 * @param {number} truncate
 * @param {AbortSignal} signal
 * @returns {Promise<Map<string, object>>}
 */
export async function retainedMessages(vhost, topics, truncate, signal) {
  const batches = [];
  for (const topic of topics) {
    const last = batches.at(-1);
    const parameter = `&topic=${encodeURIComponent(topic)}`;
    if (last && last.length < maxNamedTopics && last.join("").length + parameter.length <= maxQueryLength)
      last.push(parameter);
    else batches.push([parameter]);
  }

  const url = withQuery(path`mqtt/retained/${vhost}`, { count: maxNamedTopics, truncate });
  const pages = await Promise.all(batches.map((batch) => request("GET", url + batch.join(""), { signal })));
  return new Map(pages.flatMap((page) => page.messages).map((message) => [message.topic, message]));
}

/**
 * Proposes a name for a queue or Kafka topic. Those allow only some ASCII characters, so a topic in another script
 * gets a checksum, which keeps it apart from the others.
 * @param {string} topic
 * @returns {string}
 */
export function logNameOf(topic) {
  const words = topic.split(/[^\w.-]+/).filter(Boolean);
  if (/[^ -~]/.test(topic) || !words.length) {
    const checksum = [...topic].reduce((sum, character) => (Math.imul(sum, 65599) + character.codePointAt(0)) >>> 0, 0);
    words.push(checksum.toString(16).padStart(8, "0"));
  }
  return words.join(".");
}

/**
 * Fails if a binding key has a wildcard that would not act as one, unless a known topic shows that it is part of a name.
 * @param {string} key
 * @param {string} topic
 */
export async function checkTopicKey(key, topic) {
  if (matchesFilter(key, topic)) return;

  const { warning } = await request("GET", withQuery("topic-key", { key }));
  if (warning) throw new Error("The topic filter is not valid: a wildcard must fill a whole level.");
}

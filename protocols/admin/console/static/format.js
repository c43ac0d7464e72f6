// Conversion of numbers, times and payloads to text.
import { now } from "./clock.js";

const integers = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const decimals = new Intl.NumberFormat("en-US", { maximumFractionDigits: 1 });
const abbreviated = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const unknown = "–";

export const count = (n) => (n == null ? unknown : integers.format(n));
export const compact = (n) => abbreviated.format(n);
export const rate = (n) => (n == null ? unknown : `${(n >= 100 ? integers : decimals).format(n)}/s`);
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
/** Orders names as people do, with 2 before 10. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;
export const sum = (list, value) => list.reduce((total, item) => total + value(item), 0);

export function bytes(n) {
  if (n == null) return unknown;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), units.length - 1);
  return `${decimals.format(n / 1024 ** power)} ${units[power]}`;
}

/** Formats milliseconds with the two largest units, such as "3h 20m". */
export function duration(ms) {
  if (ms == null) return unknown;
  const s = Math.max(Math.floor(ms / 1000), 0);
  const parts = [
    `${Math.floor(s / 86400)}d`,
    `${Math.floor(s / 3600) % 24}h`,
    `${Math.floor(s / 60) % 60}m`,
    `${s % 60}s`,
  ];
  const first = parts.findIndex((part) => part[0] !== "0");
  return first < 0
    ? "0s"
    : parts
        .slice(first, first + 2)
        .filter((part) => part[0] !== "0")
        .join(" ");
}

/** Says how long ago a time in Unix milliseconds was. */
export const age = (ms) => (ms > 0 ? `${duration(now() - ms)} ago` : unknown);

/** Formats Unix milliseconds in local time, in ISO order. */
export function dateTime(ms) {
  const date = new Date(ms);
  if (!(ms > 0) || isNaN(date)) return unknown;
  return `${date.toLocaleString("sv-SE")}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}

/**
 * Says that the history does not reach back as far as a replay or a rewind asks for.
 * @param {string} oldest an RFC 3339 time
 */
export const describeOldest = (oldest) =>
  `The oldest stored message is from ${dateTime(Date.parse(oldest)).slice(0, 19)}, so the time before that is not covered.`;

/** Describes how long a topic from the API keeps its messages. */
export function retention({ retention_ms: ms, compacted }) {
  if (compacted) return ms < 0 ? "Compacted" : `${retention({ retention_ms: ms })}, compacted`;
  if (ms === 0) return "Until acknowledged";
  return ms < 0 ? "Unlimited" : duration(ms);
}

export const protocolNames = {
  amqp: "AMQP",
  amqp10: "AMQP 1.0",
  mqtt: "MQTT",
  kafka: "Kafka",
  stomp: "STOMP",
  http: "HTTP",
};

/** Returns the bytes of a message from the API. */
export function payloadBytes({ payload, payload_encoding }) {
  return payload_encoding === "base64"
    ? Uint8Array.from(atob(payload), (c) => c.charCodeAt(0))
    : new TextEncoder().encode(payload);
}

export const hex = (data) => Array.from(data, (b) => b.toString(16).padStart(2, "0")).join(" ");

/** Formats bytes like hexdump -C. */
export function hexDump(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = data.subarray(at, at + 16);
    const text = Array.from(row, (b) => (b >= 32 && b < 127 ? String.fromCharCode(b) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(row).padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/**
 * Indents JSON and returns it as [{text, type}] tokens, or null if the text is not JSON. It works on the text,
 * because parsing would round large numbers and drop duplicate keys.
 */
export function jsonTokens(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const words = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g);
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, 40));
  return words.map((word, i) => {
    if (word === "{" || word === "[") {
      depth++;
      return { text: word + newline() };
    }
    if (word === "}" || word === "]") {
      depth--;
      return { text: newline() + word };
    }
    if (word === ",") return { text: word + newline() };
    if (word === ":") return { text: ": " };
    if (word[0] === '"') return { text: word, type: words[i + 1] === ":" ? "key" : "string" };
    return { text: word, type: "literal" };
  });
}

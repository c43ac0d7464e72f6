// Decodes payloads. This runs in a worker, which the page ends if a payload takes too long.
import { CBORTag, decodeCBOR, decodeMessagePack } from "../lib/decoders.js";
import { LongNumber, parseIfJSON, samplesOf } from "./numbers.js";
import { decodeProtobuf, messageTypes, shortestFloat } from "./protobuf.js";
import { decodeSparkplug, sparkplugMoments, sparkplugValues } from "./sparkplug.js";
import { cutText, decodeText } from "./text.js";

const maxUncompressed = 8 << 20; // bytes
const maxValues = 100000; // of one payload
const maxDepth = 64;
const summaryLength = 80;

async function gunzip(data) {
  const reader = new Blob([data]).stream().pipeThrough(new DecompressionStream("gzip")).getReader();
  const chunks = [];
  for (let size = 0; ; ) {
    const { value, done } = await reader.read().catch(() => Promise.reject(new Error("It is not valid gzip.")));
    if (done) return new Uint8Array(await new Blob(chunks).arrayBuffer());

    size += value.length;
    if (size > maxUncompressed) throw new Error("It expands to more than 8 MiB.");
    chunks.push(value);
  }
}

// The byte before a 32-bit float, in the formats whose decoders do not tell it from a 64-bit one.
const floatMarkers = { cbor: 0xfa, msgpack: 0xca };

/** Returns a set that has the 32-bit floats of a payload. */
function floatsOf(data, marker) {
  const floats = new Set();
  const view = new DataView(data.buffer, data.byteOffset, data.length);
  for (let at = data.indexOf(marker); at >= 0 && at + 4 < data.length; at = data.indexOf(marker, at + 1)) {
    floats.add(view.getFloat32(at + 1));
  }
  return floats;
}

/**
 * Returns a decoded value with only the types of JSON. Bytes become hexadecimal text, large integers a LongNumber, and
 * the numbers among floats lose the digits that were never sent.
 */
function plain(value, floats, budget = { left: maxValues }, depth = 0) {
  if (--budget.left < 0 || depth > maxDepth) throw new Error("It has too many values, or they are nested too deeply.");
  const inner = (item) => plain(item, floats, budget, depth + 1);
  const name = (key) => (typeof key === "string" ? key : JSON.stringify(inner(key)));

  if (typeof value === "bigint")
    return Number.isSafeInteger(Number(value)) ? Number(value) : new LongNumber(String(value));
  if (typeof value === "number" && !Number.isFinite(value)) return String(value);
  if (typeof value === "number")
    return floats.has(value) && !Number.isSafeInteger(value) ? shortestFloat(value) : value;
  if (value === null || typeof value !== "object") return value ?? null;
  if (value instanceof Uint8Array) return "0x" + Array.from(value, (b) => b.toString(16).padStart(2, "0")).join("");
  if (value instanceof Date) return value.toJSON();
  if (value instanceof CBORTag) return { tag: inner(value.tag), value: inner(value.contents) };
  if (Array.isArray(value) || ArrayBuffer.isView(value) || value instanceof Set) return Array.from(value, inner);

  const entries = value instanceof Map ? [...value] : Object.entries(value);
  return Object.fromEntries(entries.map(([key, item]) => [name(key), inner(item)]));
}

const decoders = {
  cbor: (data) => decodeCBOR(data),
  msgpack: (data) =>
    decodeMessagePack(data, { useBigInt64: true, maxArrayLength: data.length, maxMapLength: data.length }),
  sparkplug: decodeSparkplug,
  protobuf: (data, { schema, type }) => decodeProtobuf(schema, type, data),
};

/** Returns why a decoder has failed. One that reads past the end of its input only names its own buffer. */
function describeFailure(error) {
  const isCutOff =
    error instanceof RangeError && /bounds|out of range|insufficient data|typed array length/i.test(error.message);
  return isCutOff ? "It ends in the middle of a value." : String(error?.message ?? error).slice(0, 300);
}

/** Returns {data, json, samples, isCut, summary} or {error}; see decode in decoding.js. */
async function decodeOne({ data, birth, decoding }, { schemas, brief }) {
  try {
    if (decoding.gzip) data = await gunzip(data);

    let value, json, text, moments;
    if (decoding.format) {
      const decoded = decoders[decoding.format](data, { schema: schemas[decoding.schema], birth, type: decoding.type });
      value = plain(decoded, floatsOf(data, floatMarkers[decoding.format]));
      json = JSON.stringify(value);
      const isSparkplug = decoding.format === "sparkplug";
      text = isSparkplug ? JSON.stringify(sparkplugValues(value)) : json;
      moments = isSparkplug && sparkplugMoments(value);
    } else {
      text = decodeText(data, decoding.charset);
      value = parseIfJSON(text);
    }

    const digest = { ...samplesOf(moments || [{ value }]), summary: cutText(text, summaryLength) };
    return brief ? digest : { ...digest, data, json };
  } catch (error) {
    return { error: describeFailure(error) };
  }
}

const tasks = {
  types: ({ schema }) => messageTypes(schema),
  async decode({ items, ...options }) {
    const results = [];
    for (const item of items) results.push(await decodeOne(item, options));
    return results;
  },
};

addEventListener("message", async ({ data: { task, ...request } }) => {
  try {
    postMessage({ result: await tasks[task](request) });
  } catch (error) {
    postMessage({ error: String(error?.message ?? error) });
  }
});

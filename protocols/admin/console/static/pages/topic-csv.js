// The CSV file of an MQTT topic's history.
import { byteOrderMark, csvLine } from "../csv.js";
import { count, payloadBytes, plural } from "../format.js";
import { decode, decodingOf } from "../payload/decoding.js";
import { numberLimits } from "../payload/numbers.js";
import { decodeText } from "../payload/text.js";

const decodedAtOnce = 500;
const maxColumns = 200; // for the fields of the payloads

const isoTime = (ms) => new Date(ms).toISOString();

/** Returns the cells payload and payload_encoding. A text in another character set becomes readable. */
function payloadCells(message) {
  const { charset, gzip } = decodingOf(message);
  if (charset && !gzip) return [decodeText(payloadBytes(message), charset), "string"];
  return [message.payload, message.payload_encoding];
}

/** Returns the headers of the fields' columns. None repeats another, or one of the fixed headers. */
function headersOf(fields, fixed) {
  const taken = new Set([...fixed, ...fields]);
  return fields.map((field) => {
    if (!fixed.includes(field)) return field;

    let header = field;
    while (taken.has(header)) header = `payload.${header}`;
    taken.add(header);
    return header;
  });
}

/** Returns a sentence for each thing that the columns lack. */
function omissions(digests, fields) {
  const cut = digests.filter((digest) => digest.isCut).length;
  const undecoded = digests.filter((digest) => digest.error).length;
  return [
    fields > maxColumns && `Only the first ${count(maxColumns)} of ${count(fields)} fields have a column.`,
    cut > 0 &&
      `In ${plural(cut, "message")}, the columns lack the numbers beyond ${numberLimits.fields} fields, ${numberLimits.levels} levels or ${count(numberLimits.numbers)} samples.`,
    undecoded > 0 && `${plural(undecoded, "message")} could not be decoded, so the columns lack their fields.`,
  ].filter(Boolean);
}

/**
 * Resolves to the lines of a file, and to warnings about what it leaves out. Each field that can be charted has a column,
 * and each sample a line. The payload is in the first line of its message.
 * @param {object[]} messages
 * @param {(message: object) => object} withBirth
 * @param {AbortSignal} signal
 * @returns {Promise<{lines: string[], warnings: string[]}>}
 */
export async function csvFile(messages, withBirth, signal) {
  const digests = [];
  for (let at = 0; at < messages.length; at += decodedAtOnce) {
    digests.push(...(await decode(messages.slice(at, at + decodedAtOnce).map(withBirth), { brief: true, signal })));
    signal.throwIfAborted();
  }

  const names = new Set();
  let hasOwnTimes = false;
  for (const { timestamp, numbers } of digests.flatMap((digest) => digest.samples ?? [])) {
    hasOwnTimes ||= timestamp !== undefined;
    for (const [name] of numbers) names.add(name);
  }
  const fields = [...names].slice(0, maxColumns);
  const fixed = ["time", "topic", "payload", "payload_encoding", ...(hasOwnTimes ? ["arrived"] : [])];

  function lineOf(message, { timestamp = message.timestamp, numbers }, isFirst) {
    const values = new Map(numbers.map(([name, value, state, digits]) => [name, state ?? digits ?? value]));
    return csvLine([
      isoTime(timestamp),
      message.topic,
      ...(isFirst ? payloadCells(message) : ["", ""]),
      ...(hasOwnTimes ? [isoTime(message.timestamp)] : []),
      ...fields.map((name) => values.get(name)),
    ]);
  }
  const lines = messages.flatMap((message, i) => {
    const samples = digests[i].samples?.length ? digests[i].samples : [{ numbers: [] }];
    return samples.map((sample, k) => lineOf(message, sample, k === 0));
  });

  const header = csvLine([...fixed, ...headersOf(fields, fixed)]);
  return { lines: [byteOrderMark, header, ...lines], warnings: omissions(digests, names.size) };
}

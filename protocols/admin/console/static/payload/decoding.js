// How a payload is decoded, and the page's side of the worker that does it.
//
// A decoding is {gzip, format, schema, type, charset}: whether the payload is compressed, its format or "", the index
// of a Protobuf schema and the name of a message in it, and the character set of a text that is not UTF-8. It comes from
// the user's choice for the topic, or else from the content type and the topic. Neither the bytes nor the choice for
// another topic are taken as a hint, because a wrong guess would show values that were never sent.
import { payloadBytes } from "../format.js";
import { createStore } from "../state.js";
import { charsetOf } from "./text.js";

export const formatNames = { cbor: "CBOR", msgpack: "MessagePack", sparkplug: "Sparkplug B", protobuf: "Protobuf" };

const formatsOfTypes = [
  [/^application\/(.+\+)?cbor$/, "cbor"],
  [/^application\/(x-|vnd\.|.+\+)?(msgpack|messagepack)$/, "msgpack"],
  [/^application\/(x-|vnd\.google\.|.+\+)?protobuf$/, "protobuf"],
];

const timeLimit = 10000; // ms for one request to the worker

/** The user's decodings, by the topic or routing key of the messages. */
export const choices = createStore(new Map());

/** Each set of .proto files that the user has picked, as {name, texts, types}, oldest first. They never leave the browser. */
export const schemas = createStore([]);

const scopeOf = (message) => message.topic ?? message.routing_key ?? "";

/** Returns the decoding that a message states. */
function statedDecoding(message) {
  const properties = message.properties ?? message;
  const header = (name) => Object.entries(properties.headers ?? {}).find(([key]) => key.toLowerCase() === name)?.[1];
  const stated = (name) => String(properties[name] ?? header(name.replace("_", "-")) ?? "");
  const mediaType = stated("content_type").split(";")[0].trim().toLowerCase();
  const isSparkplug = /^spBv1\.0\/[^/]+\/[ND](BIRTH|DEATH|DATA|CMD)\//.test(message.topic ?? message.key ?? "");
  return {
    gzip: /^(x-)?gzip$/i.test(stated("content_encoding").trim()) || /^application\/(x-)?gzip$/.test(mediaType),
    format: isSparkplug ? "sparkplug" : (formatsOfTypes.find(([pattern]) => pattern.test(mediaType))?.[1] ?? ""),
    type: stated("content_type").match(/;\s*(?:proto|messagetype)="?([\w.]+)/i)?.[1],
    charset: charsetOf(stated("content_type")),
  };
}

/** Returns the topic of the birth messages that describe a Sparkplug topic of data or commands, or else null. */
export function birthTopicOf(topic) {
  const birthTopic = topic.replace(/^(spBv1\.0\/[^/]+\/[ND])(DATA|CMD)\//, "$1BIRTH/");
  return birthTopic === topic ? null : birthTopic;
}

export function decodingOf(message) {
  const decoding = { ...statedDecoding(message), ...choices.get().get(scopeOf(message)) };
  decoding.schema ??= schemas.get().findLastIndex(({ types }) => types.includes(decoding.type));
  if (!schemas.get()[decoding.schema]?.types.includes(decoding.type)) decoding.type = undefined;
  return decoding;
}

/** Changes some fields of the decoding of all messages with the same topic or routing key. */
export function choose(message, changes) {
  const all = choices.get();
  choices.set(new Map(all).set(scopeOf(message), { ...all.get(scopeOf(message)), ...changes }));
}

// Trusted Types require a policy for a worker's URL. This one knows only that of the decoder.
const workerURL = new URL("worker.js", import.meta.url).href;
const policy = globalThis.trustedTypes?.createPolicy("payload-worker", { createScriptURL: () => workerURL });

let worker = null;
let previous = Promise.resolve(); // the worker gets one request at a time, so that each has the whole time limit

function send(request) {
  return new Promise((resolve, reject) => {
    function fail(reason) {
      clearTimeout(timer);
      worker.terminate();
      worker = null;
      reject(new Error(reason));
    }

    worker ??= new Worker(policy?.createScriptURL("") ?? workerURL, { type: "module" });
    const timer = setTimeout(fail, timeLimit, "Decoding it takes too long.");
    worker.onerror = () => fail("The decoder failed.");
    worker.onmessage = ({ data: { result, error } }) => {
      clearTimeout(timer);
      if (error) reject(new Error(error));
      else resolve(result);
    };
    worker.postMessage(request);
  });
}

function ask(request, signal) {
  const answer = previous.then(() => (signal?.aborted ? Promise.reject(signal.reason) : send(request)));
  previous = answer.catch(() => {});
  return answer;
}

/** Parses .proto files, and makes them the schema of a message's topic or routing key. It fails with the parser's error. */
export async function pickSchema(message, files) {
  const name = [...files].map((file) => file.name).join(", ");
  const texts = await Promise.all([...files].map((file) => file.text()));
  const types = await ask({ task: "types", schema: texts });
  schemas.set([...schemas.get(), { name, texts, types }]);

  const isTypeOpen = types.length === 1 && !statedDecoding(message).type;
  choose(message, { schema: schemas.get().length - 1, ...(isTypeOpen && { type: types[0] }) });
}

/**
 * Resolves to {samples, isCut, summary, data, json} or {error} for each message. The first two are those of samplesOf in
 * numbers.js, summary is the start of the content as text, data is the payload without compression, and json is the
 * value of a binary format. brief leaves out the last two.
 * A Sparkplug message may have its birth message in the field birth.
 */
export async function decode(messages, { brief = false, signal } = {}) {
  const births = new Set(messages.map((message) => message.birth));
  const birthData = new Map([...births].map((birth) => [birth, birth && payloadBytes(birth)]));
  const items = messages.map((message) => ({
    data: payloadBytes(message),
    birth: birthData.get(message.birth),
    decoding: decodingOf(message),
  }));
  try {
    return await ask({ task: "decode", items, brief, schemas: schemas.get().map(({ texts }) => texts) }, signal);
  } catch (error) {
    return messages.map(() => ({ error: error.message }));
  }
}

// The viewer of a payload, which all pages share.
import { useEffect, useMemo, useState } from "../lib/preact-hooks.js";
import { Alert, Choice, Muted, html } from "../components.js";
import { bytes, hex, hexDump, jsonTokens, payloadBytes } from "../format.js";
import { choices, choose, decode, decodingOf, formatNames, pickSchema, schemas } from "./decoding.js";
import { cutText, decodeText, unescapeUnicode } from "./text.js";

// A small payload can expand to more than a page can draw.
const maxShown = 256 * 1024;
const maxHighlighted = 20000; // tokens

/** Returns the start of a payload as it was sent, as text or in hex. */
export function preview(message) {
  const { charset, gzip } = decodingOf(message);
  if (charset && !gzip) return cutText(decodeText(payloadBytes(message).subarray(0, 400), charset), 200);
  if (message.payload_encoding === "string") {
    const start = message.payload.slice(0, 1200);
    return cutText(/^\s*[{["]/.test(start) ? unescapeUnicode(start) : start, 200);
  }
  return hex(payloadBytes(message).subarray(0, 48));
}

/** Returns why a message cannot be decoded yet, or null. */
function obstacle(message, { format, type }) {
  if (format === "protobuf" && !type)
    return schemas.get().length
      ? "Select the type of the message."
      : "Pick its .proto file, with the files that it imports.";
  return message.truncated ? "Only the start of this payload is loaded. Search for the message and download it." : null;
}

/** Returns the result of decode for a message, {hint} if it cannot be decoded, or null while there is nothing to show. */
function useDecoded(message, decoding, brief = false) {
  const [decoded, setDecoded] = useState(null);
  const needed = decoding.gzip || decoding.format;
  const hint = needed && obstacle(message, decoding);
  useEffect(() => {
    if (!needed || hint) return setDecoded(null);

    const abort = new AbortController();
    decode([message], { brief, signal: abort.signal }).then(([result]) => abort.signal.aborted || setDecoded(result));
    return () => abort.abort();
  }, [message.payload, message.birth, JSON.stringify(decoding), hint]);
  return hint ? { hint } : needed ? decoded : null;
}

const rightToLeft = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

/**
 * Returns a text in which each quoted string has a direction of its own. One that is written from right to left would
 * otherwise take the punctuation and the numbers of JSON along, so that -5.5 reads 5.5-.
 * @param {string} text
 */
export function isolated(text) {
  if (!rightToLeft.test(text)) return text;
  return text
    .split(/("(?:[^"\\]|\\.)*"?)/)
    .map((part) => (part[0] === '"' && rightToLeft.test(part) ? html`<bdi dir="ltr">${part}</bdi>` : part));
}

/** The start of a payload in a list. It is decoded if its format is known, and if all of it is loaded. */
export function Preview({ message }) {
  choices.use();
  const decoding = decodingOf(message);
  const hasNames = decoding.format !== "sparkplug"; // those are in its birth message, which only an open topic has
  const decoded = useDecoded(message, hasNames ? decoding : {}, true);
  return isolated(decoded?.summary ?? preview(message));
}

function SchemaPicker({ message, decoding }) {
  const [error, setError] = useState(null);
  const onPick = (event) => pickSchema(message, event.target.files).then(() => setError(null), setError);
  function onSelect(event) {
    const [schema, type] = event.target.value.split(" ");
    choose(message, { schema: Number(schema), type });
  }
  const typesOf = ({ name, types }, schema) =>
    html`<optgroup label=${name}>${types.map((type) => html`<option value="${schema} ${type}">${type}</option>`)}</optgroup>`;
  return html`
    <div class="actions">
      <input type="file" class="form-control form-control-sm" accept=".proto" multiple aria-label="Protobuf schema" onChange=${onPick} />
      ${
        schemas.get().length > 0 &&
        html`
        <select class="form-select form-select-sm" aria-label="Message type" value=${decoding.type ? `${decoding.schema} ${decoding.type}` : ""}
          onChange=${onSelect}>
          <option value="">Message type</option>
          ${schemas.get().map(typesOf)}
        </select>`
      }
    </div>
    ${error && html`<${Alert}>The schema is not valid: ${error.message}<//>`}`;
}

function DecodingChoice({ message, decoding }) {
  return html`
    <select class="form-select form-select-sm" aria-label="Decode as" value=${decoding.format}
      onChange=${(event) => choose(message, { format: event.target.value })}>
      <option value="">As sent</option>
      ${Object.entries(formatNames).map(([format, name]) => html`<option value=${format}>${name}</option>`)}
    </select>
    <label class="form-check-label">
      <input type="checkbox" class="form-check-input" checked=${decoding.gzip} onChange=${(event) => choose(message, { gzip: event.target.checked })} /> gzip
    </label>`;
}

/** Returns bytes as text, or null if they are not UTF-8. */
function textOf(data) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(data, { stream: true }); // the last character may be cut off
  } catch {
    return null;
  }
}

function highlighted(tokens) {
  if (tokens.length > maxHighlighted) return isolated(tokens.map((token) => token.text).join(""));
  return tokens.map((token) => (token.type ? html`<span class="json-${token.type}">${token.text}</span>` : token.text));
}

/** Returns the views of a payload by name, and the name of the one that suits it. */
function viewsOf(message, decoded, charset) {
  const data = decoded?.data?.subarray(0, maxShown) ?? payloadBytes(message);
  const isUTF8 = decoded?.data ? textOf(data) !== null : message.payload_encoding === "string";
  const isText = isUTF8 || Boolean(charset);
  const text = () => decodeText(data, charset);
  const json = decoded?.json?.slice(0, maxShown) ?? (isText && text());
  const tokens = json && jsonTokens(unescapeUnicode(json));

  const views = {
    ...((tokens || decoded?.json) && { json: () => (tokens ? highlighted(tokens) : isolated(json)) }),
    text: () => isolated(text()),
    hex: () => hexDump(data),
  };
  return { views, suited: views.json ? "json" : isText ? "text" : "hex" };
}

function describeSize(message, decoded) {
  const size = `${message.truncated ? `first ${bytes(payloadBytes(message).length)} of ` : ""}${bytes(message.payload_bytes)}`;
  const expanded =
    decoded?.data && decoded.data.length !== message.payload_bytes
      ? `, ${bytes(decoded.data.length)} uncompressed`
      : "";
  const isCut = Math.max(decoded?.data?.length ?? 0, decoded?.json?.length ?? 0) > maxShown;
  return `${size}${expanded}${isCut ? `; the first ${bytes(maxShown)} are shown` : ""}`;
}

export function Payload({ message }) {
  choices.use();
  schemas.use();
  const decoding = decodingOf(message);
  const decoded = useDecoded(message, decoding);
  const { views, suited } = useMemo(
    () => viewsOf(message, decoded, decoding.charset),
    [message.payload, decoded?.data, decoding.charset],
  );
  const [chosen, setView] = useState(null);
  const view = views[chosen] ? chosen : suited;
  const options = { ...(views.json && { json: decoded?.json ? "Decoded" : "JSON" }), text: "Text", hex: "Hex" };

  return html`
    <div class="payload">
      <div class="actions">
        <${Choice} label="Payload format" options=${options} value=${view} onChange=${setView} />
        <${DecodingChoice} message=${message} decoding=${decoding} />
        <${Muted}>${describeSize(message, decoded)}<//>
      </div>
      ${decoding.format === "protobuf" && html`<${SchemaPicker} message=${message} decoding=${decoding} />`}
      ${decoded?.hint && html`<p><${Muted}>${decoded.hint}<//></p>`}
      ${decoded?.error && html`<${Alert} tone="warning">The payload cannot be decoded. ${decoded.error}<//>`}
      <pre tabindex="0">${views[view]()}</pre>
    </div>`;
}

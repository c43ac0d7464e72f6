// Payloads as text.

/**
 * Returns the character set that a content type declares, or "" for UTF-8 and for one that the browser lacks.
 * @param {string} contentType
 * @returns {string}
 */
export function charsetOf(contentType) {
  const label = contentType.match(/;\s*charset="?([\w:.-]+)/i)?.[1].toLowerCase();
  try {
    return label && new TextDecoder(label).encoding !== "utf-8" ? label : "";
  } catch {
    return "";
  }
}

/**
 * Decodes bytes. The charset utf-16 leaves the byte order to a mark at the start (RFC 2781).
 * @param {Uint8Array} data
 * @param {string} [charset]
 * @returns {string}
 */
export function decodeText(data, charset) {
  const isBigEndian = charset === "utf-16" && data[0] === 0xfe && data[1] === 0xff;
  return new TextDecoder(isBigEndian ? "utf-16be" : charset || "utf-8").decode(data);
}

/**
 * Replaces the \u escapes of a JSON text with their characters. Those that cannot be seen, or that are part of JSON's
 * syntax, stay escaped.
 * @param {string} json
 * @returns {string}
 */
export function unescapeUnicode(json) {
  return json.replace(/\\\\|\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|\\u[0-9a-f]{4}/gi, (sequence) => {
    const character = JSON.parse(`"${sequence.toLowerCase()}"`);
    return /["\\\p{C}\p{Zl}\p{Zp}]/u.test(character) ? sequence : character;
  });
}

/**
 * Returns at most the first length UTF-16 units of a text, without half a character at the end.
 * @param {string} text
 * @param {number} length
 * @returns {string}
 */
export const cutText = (text, length) => text.slice(0, length).replace(/[\ud800-\udbff]$/, "");

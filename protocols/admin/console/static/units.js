// Durations and sizes as people type them, such as "1h 30m" and "10 MiB".

const millisecondsIn = { d: 86400000, h: 3600000, m: 60000, s: 1000, ms: 1 };
const durationWords = [
  [/^(ms|millisecs?|milliseconds?)$/, millisecondsIn.ms],
  [/^(s|secs?|seconds?)$/, millisecondsIn.s],
  [/^(m|mins?|minutes?)$/, millisecondsIn.m],
  [/^(h|hrs?|hours?)$/, millisecondsIn.h],
  [/^(d|days?)$/, millisecondsIn.d],
  [/^(w|weeks?)$/, 7 * millisecondsIn.d],
];

/** The units of sizes, the largest first. */
const bytesIn = { TiB: 2 ** 40, TB: 1e12, GiB: 2 ** 30, GB: 1e9, MiB: 2 ** 20, MB: 1e6, KiB: 2 ** 10, kB: 1e3, B: 1 };

/** Rounds an amount. It returns null for one that is too large, or that rounding would turn into none at all. */
function whole(amount) {
  const rounded = Math.round(amount);
  const vanishes = amount > 0 && rounded === 0;
  return Number.isSafeInteger(rounded) && !vanishes ? rounded : null;
}

/**
 * Returns the milliseconds of a duration, or null if the text is none. Only 0 needs no unit.
 * @param {string} text
 * @returns {number | null}
 */
export function parseDuration(text) {
  const lower = text.trim().toLowerCase();
  if (lower === "0") return 0;
  if (!/^(\d+(\.\d+)?\s*[a-z]+\s*)+$/.test(lower)) return null;

  let total = 0;
  for (const [, number, word] of lower.matchAll(/([\d.]+)\s*([a-z]+)/g)) {
    const unit = durationWords.find(([pattern]) => pattern.test(word));
    if (!unit) return null;
    total += Number(number) * unit[1];
  }
  return whole(total);
}

/**
 * Returns the bytes of a size, or null if the text is none. A number without a unit is in bytes.
 * @param {string} text
 * @returns {number | null}
 */
export function parseSize(text) {
  const match = text.trim().match(/^(\d+(?:\.\d+)?)\s*([a-z]*)$/i);
  if (!match) return null;

  const word = match[2].toLowerCase().replace(/^(bytes?)?$/, "b");
  const unit = Object.keys(bytesIn).find((name) => name.toLowerCase() === word);
  return unit ? whole(Number(match[1]) * bytesIn[unit]) : null;
}

/**
 * Returns the text that parseDuration turns into exactly these milliseconds.
 * @param {number} milliseconds
 * @returns {string}
 */
export function durationText(milliseconds) {
  const parts = [];
  let rest = milliseconds;
  for (const [unit, size] of Object.entries(millisecondsIn)) {
    if (rest >= size) parts.push(`${Math.floor(rest / size)}${unit}`);
    rest %= size;
  }
  return parts.join(" ") || "0";
}

/**
 * Returns the text that parseSize turns into exactly these bytes.
 * @param {number} bytes
 * @returns {string}
 */
export function sizeText(bytes) {
  const unit = Object.keys(bytesIn).find((name) => bytes % bytesIn[name] === 0);
  return bytes === 0 ? "0" : `${bytes / bytesIn[unit]} ${unit}`;
}

// The numbers of a decoded payload, for charts and CSV files.

/** The fields of one sample, the levels of a field, and the numbers of one message that are looked at. */
export const numberLimits = { fields: 200, levels: 8, numbers: 10000 };

/**
 * A field's path, its value, its text if that is one of two states, and its digits if the value is only the nearest float.
 * @typedef {[path: string, value: number, state?: string, digits?: string]} NumberField
 */

/**
 * The numbers of one moment. Without a timestamp, that is the arrival of their message.
 * @typedef {{timestamp?: number, numbers: NumberField[]}} Sample
 */

/** A number with more digits than a float can hold. */
export class LongNumber {
  /** @param {string} digits */
  constructor(digits) {
    this.digits = digits;
  }

  toJSON() {
    return this.digits;
  }
}

/**
 * Returns the value of a JSON text, with a LongNumber for each number that would be rounded, or else the text itself.
 * @param {string} text
 */
export function parseIfJSON(text) {
  const keepDigits = (_, value, { source } = {}) =>
    typeof value === "number" && source?.length > 15 && source !== String(value) ? new LongNumber(source) : value;
  try {
    return JSON.parse(text, /[\d.]{16}/.test(text) ? keepDigits : undefined);
  } catch {
    return text;
  }
}

// In a string, digits with a leading zero, or more than a float can hold, are an identifier.
const decimal = /^[+-]?(0|[1-9]\d{0,14})(\.\d+)?(e[+-]?\d{1,2})?$/i;
const states = new Map(Object.entries({ true: 1, false: 0, on: 1, off: 0, online: 1, offline: 0 }));

/** Returns a NumberField without its path for a number, also in a string, and for a value with two states. Otherwise null. */
function numberOf(value) {
  if (Number.isFinite(value)) return [value];
  if (value instanceof LongNumber) {
    return Number.isFinite(Number(value.digits)) ? [Number(value.digits), undefined, value.digits] : null;
  }
  if (typeof value !== "string" && typeof value !== "boolean") return null;

  const text = String(value).trim();
  if (decimal.test(text)) return [Number(text)];
  return states.has(text.toLowerCase()) ? [states.get(text.toLowerCase()), text] : null;
}

/**
 * Returns the samples of one payload. isCut says that it has numbers beyond numberLimits. A value that is itself a number
 * has the path "value".
 * @param {{timestamp?: number, value: *}[]} moments
 * @returns {{samples: Sample[], isCut: boolean}}
 */
export function samplesOf(moments) {
  let isCut = false;
  let left = numberLimits.numbers;
  function collect(value, path, found) {
    const number = numberOf(value);
    const isContainer = !number && value !== null && typeof value === "object" && !(value instanceof LongNumber);
    const isFull = left === 0 || found.length === numberLimits.fields;
    if ((number && isFull) || (isContainer && path.length === numberLimits.levels)) {
      isCut = true;
    } else if (number) {
      found.push([path.join(".") || "value", ...number]);
      left--;
    } else if (isContainer) {
      for (const [name, field] of Object.entries(value)) collect(field, [...path, name], found);
    }
    return found;
  }

  const samples = moments.map(({ timestamp, value }) => ({ timestamp, numbers: collect(value, [], []) }));
  return { samples: samples.filter((sample) => sample.numbers.length > 0), isCut };
}

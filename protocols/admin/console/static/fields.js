// The fields of a form: how each type is shown and read, and how an error finds its field.
import { useId, useLayoutEffect, useRef } from "./lib/preact-hooks.js";
import { html } from "./components.js";
import { parseJSON } from "./json.js";
import { durationText, parseDuration, parseSize, sizeText } from "./units.js";

/**
 * @typedef {object} FieldSpec
 * @property {string} name
 * @property {string} label
 * @property {string} [type] An input type, "textarea", or a key of fieldTypes.
 * @property {*} [value] The first value, in the form in which it is submitted. That of "json" is its text.
 * @property {Object<string, string>} [options] Makes it a list to choose from. It maps values to their labels.
 * @property {string | ((values: object) => string)} [help]
 * @property {boolean} [required]
 * @property {boolean} [unlimited] Lets a duration, size or count be "unlimited", which is submitted as -1.
 * @property {string} [section] Neighbours with the same section are shown under that heading.
 * @property {(values: object) => boolean} [when] Hides the field if it returns false for what has been typed.
 * @property {(value: *, values: object) => string | false | undefined} [check] Returns what is wrong with the value.
 * @property {(value: *) => void} [onChange]
 * @property {string | string[]} [apiName] What the broker's errors call the field, such as a JSON name or a flag.
 */

/** An error that is shown at the field with a name. */
export class FieldError extends Error {
  /**
   * @param {string} field
   * @param {string} message
   */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/** The tags that have a meaning. */
export const knownTags = ["management", "policymaker", "monitoring", "administrator"];

const splitList = (text) =>
  text
    .split(",")
    .map((item) => item.trim())
    .filter(Boolean);

/** Returns the type of a number that is read by parse, which returns null for a wrong text. */
function amountType(parse, format, expected) {
  return {
    show: (value, field) => (value < 0 && field.unlimited ? "unlimited" : format(Number(value))),
    read(text, field) {
      if (text.trim() === "") return null;
      if (field.unlimited && /^\s*(unlimited|forever|-1)\s*$/i.test(text)) return -1;

      const amount = parse(text);
      if (amount !== null) return amount;
      throw new Error(`${field.label} must be ${expected}${field.unlimited ? ", or “unlimited”" : ""}.`);
    },
  };
}

function readTags(text, field) {
  const old = field.value ?? []; // an imported user may have tags of another program
  const tags = splitList(text).flatMap((item) => (old.includes(item) ? [item] : item.split(/\s+/)));
  const unknown = tags.find((tag) => !knownTags.includes(tag) && !old.includes(tag));
  if (unknown) throw new Error(`There is no tag “${unknown}”. The tags are ${knownTags.join(", ")}.`);
  return [...new Set(tags)];
}

function readName(text, field) {
  if (text !== text.trim()) throw new Error(`${field.label} must not begin or end with a space.`);
  return text;
}

function readObject(text, field) {
  let value;
  try {
    value = parseJSON(text.trim() || "{}");
  } catch (error) {
    throw new Error(`${field.label} must be a JSON object. ${error.message}`);
  }
  if (value && Object.getPrototypeOf(value) === Object.prototype) return value;
  throw new Error(`${field.label} must be a JSON object.`);
}

const parseCount = (text) => (/^\s*\d{1,15}\s*$/.test(text) ? Number(text) : null);

/** The types whose value is not the plain text. read throws if the text is wrong. An empty amount is null. */
const fieldTypes = {
  name: { read: readName },
  json: { read: readObject },
  list: { read: splitList, show: (items) => items.join(", ") },
  tags: { read: readTags, show: (tags) => tags.join(", ") },
  count: amountType(parseCount, String, "a whole number"),
  duration: amountType(parseDuration, durationText, "a duration with a unit, such as 30s, 1h 30m or 7d"),
  size: amountType(parseSize, sizeText, "a size, such as 512, 10 MB or 1.5 GiB"),
};

/**
 * Returns what a field shows when its form opens.
 * @param {FieldSpec} field
 */
export function firstInput(field) {
  if (field.value === undefined || field.value === null) return Object.keys(field.options ?? {})[0] ?? "";
  return fieldTypes[field.type]?.show?.(field.value, field) ?? field.value;
}

/**
 * Returns the values to submit. It throws a FieldError for the first field that is wrong.
 * @param {FieldSpec[]} shown The fields that are not hidden. Only those are converted and checked.
 * @param {object} inputs What has been typed, by the names of the fields.
 */
export function readFields(shown, inputs) {
  const values = { ...inputs };
  for (const field of shown.filter((f) => fieldTypes[f.type])) {
    try {
      values[field.name] = fieldTypes[field.type].read(inputs[field.name], field);
    } catch (error) {
      throw new FieldError(field.name, error.message);
    }
  }

  for (const field of shown) {
    const problem = field.check?.(values[field.name], values);
    if (problem) throw new FieldError(field.name, problem);
  }
  return values;
}

/** Returns the pattern of a field's names in the broker's errors, or null if it has none. */
function apiNamePattern({ name, apiName = [] }) {
  const names = [/[_-]/.test(name) ? name : [], apiName].flat();
  const escaped = names.map((word) => word.replace(/[^\w-]/g, "\\$&"));
  return names.length ? new RegExp(`(?<![\\w.'-])('?)(${escaped.join("|")})\\1(?![\\w-])`, "g") : null;
}

/**
 * Returns the message of an error in the words of a form, and the name of the field that it is about, if any.
 * @param {Error & {field?: string}} error
 * @param {FieldSpec[]} shown
 * @returns {{message: string, field?: string}}
 */
export function explainError(error, shown) {
  if (error instanceof FieldError && shown.some((f) => f.name === error.field)) return error;
  if (error.message === "vhost_or_user_not_found") return { message: "The tenant or the user does not exist." };

  let message = error.message.replaceAll(/\bvhost '/g, "tenant '");
  let about;
  for (const field of shown) {
    const pattern = apiNamePattern(field);
    const reworded = pattern ? message.replace(pattern, () => `“${field.label}”`) : message;
    if (reworded !== message) about ??= field.name;
    message = reworded;
  }
  return { message, field: about };
}

/**
 * Shows one field. problem is the result of explainError if that is about this field, which then gets the focus.
 * @param {{field: FieldSpec, value: *, values: object, problem?: {message: string}, onChange: (value: *) => void}} props
 */
export function Field({ field, value, values, problem, onChange }) {
  const { label, type = "text", options, help, required, placeholder, readOnly, min } = field;
  const id = useId();
  const element = useRef();
  useLayoutEffect(() => {
    if (!problem) return;
    element.current.querySelector("input, select, textarea").focus();
    element.current.scrollIntoView({ block: "center" });
  }, [problem]);

  const describedBy = [problem && `${id}-problem`, help && `${id}-help`].filter(Boolean).join(" ");
  const common = {
    id,
    required,
    placeholder,
    readOnly,
    "aria-describedby": describedBy || null,
    "aria-invalid": problem ? "true" : null,
  };
  const notes = html`
    ${problem && html`<div class="field-problem" id="${id}-problem" role="alert">${problem.message}</div>`}
    ${help && html`<div class="form-text" id="${id}-help">${typeof help === "function" ? help(values) : help}</div>`}`;
  if (type === "checkbox") {
    return html`
      <div class="form-check" ref=${element}>
        <input class="form-check-input" type="checkbox" ...${common} checked=${value} onChange=${(event) => onChange(event.target.checked)} />
        <label class="form-check-label" for=${id}>${label}</label>${notes}
      </div>`;
  }

  const text = { ...common, value, spellcheck: false, onInput: (event) => onChange(event.target.value) };
  let input = html`<input class="form-control" type=${fieldTypes[type] ? "text" : type} min=${min} step=${type === "datetime-local" ? 1 : null}
    autocomplete=${type === "password" ? "new-password" : "off"} ...${text} />`;
  if (options) {
    input = html`<select class="form-select" ...${text}>${Object.entries(options).map(([key, name]) => html`<option value=${key}>${name}</option>`)}</select>`;
  } else if (type === "textarea" || type === "json") {
    input = html`<textarea class="form-control font-monospace" rows=${type === "json" ? 2 : 5} ...${text} />`;
  }
  return html`<div ref=${element}><label class="form-label" for=${id}>${label}</label>${input}${notes}</div>`;
}

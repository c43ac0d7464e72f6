// Modal forms, confirmations and notifications.
import { useId, useLayoutEffect, useRef, useState } from "./lib/preact-hooks.js";
import { changeWarnings, withQuery } from "./api.js";
import { Alert, Button, html } from "./components.js";
import { parseJSON } from "./json.js";
import { createStore, defaultVhost, vhosts } from "./state.js";

const dialog = createStore(null);
const toast = createStore(null);
let toastTimer;

const isLong = (note) => Boolean(note?.warnings?.length || note?.details?.length);

addEventListener("hashchange", () => {
  dialog.set(null);
  if (isLong(toast.get())) toast.set(null);
});

/** Shows a text for some seconds, or {text, warnings, details} until it is dismissed or the page changes. */
export function notify(note) {
  const { text, warnings = [], details = [] } = note?.text ? note : { text: note };
  toast.set(text && { text, warnings: [...changeWarnings, ...warnings], details });
  changeWarnings.clear();
  clearTimeout(toastTimer);
  if (!isLong(toast.get())) toastTimer = setTimeout(() => toast.set(null), 5000);
}

/**
 * Opens a form: {title, text, fields, action, danger, submit}. Each field is {name, label, type, value, options, help,
 * required, min, section, when(values)}, where type is an input type, "textarea" or "json", and help may be a function of the values.
 * Neighbours with the same section are shown under that heading. submit(values) returns the
 * notification to show. If it throws, the form stays open and shows the error. text may be a function that returns a
 * promise of the text; the action is disabled until it has settled.
 *
 * A request that can discard messages as a side effect passes its URL through guard, the second argument of submit.
 * If the broker then refuses it, the form says what would be lost. Once the user agrees, it calls submit again with a
 * guard that has no effect.
 */
export function openForm(form) {
  if (isLong(toast.get())) toast.set(null);
  dialog.set(form);
}

/** Asks before a destructive action. run gets the guard of openForm. */
export function confirm({ title, text, action, done, run }) {
  openForm({ title, text, action, danger: true, submit: (_, guard) => run(guard).then(() => done) });
}

export function vhostField() {
  const options = Object.fromEntries(vhosts.get().map((name) => [name, name]));
  return { name: "vhost", label: "Tenant", options, value: defaultVhost() };
}

function parseObject(field, text) {
  try {
    const value = parseJSON(text.trim() || "{}");
    if (value && Object.getPrototypeOf(value) === Object.prototype) return value;
  } catch {
    // reported below
  }
  throw new Error(`${field.label} must be a JSON object.`);
}

function Field({
  field: { label, type = "text", options, help, required, placeholder, readOnly, min },
  value,
  values,
  onChange,
}) {
  const id = useId();
  const common = { id, required, placeholder, readOnly, "aria-describedby": help && id + "-help" };
  const text = { ...common, value, spellcheck: false, onInput: (event) => onChange(event.target.value) };
  const note =
    help && html`<div class="form-text" id="${id}-help">${typeof help === "function" ? help(values) : help}</div>`;
  if (type === "checkbox") {
    return html`
      <div class="form-check">
        <input class="form-check-input" type="checkbox" ...${common} checked=${value} onChange=${(event) => onChange(event.target.checked)} />
        <label class="form-check-label" for=${id}>${label}</label>${note}
      </div>`;
  }
  let input = html`<input class="form-control" type=${type} min=${min} step=${type === "datetime-local" ? 1 : null}
    autocomplete=${type === "password" ? "new-password" : "off"} ...${text} />`;
  if (options) {
    input = html`<select class="form-select" ...${text}>${Object.entries(options).map(([key, name]) => html`<option value=${key}>${name}</option>`)}</select>`;
  } else if (type === "textarea" || type === "json") {
    input = html`<textarea class="form-control font-monospace" rows=${type === "json" ? 2 : 5} ...${text} />`;
  }
  return html`<div><label class="form-label" for=${id}>${label}</label>${input}${note}</div>`;
}

/** Joins neighbouring fields of the same section. A field without one stands alone. */
function sectionsOf(fields) {
  const sections = [];
  for (const field of fields) {
    if (field.section && field.section === sections.at(-1)?.title) sections.at(-1).members.push(field);
    else sections.push({ title: field.section, members: [field] });
  }
  return sections;
}

function FormDialog({ form: { title, text, fields = [], action, danger, submit } }) {
  fields = fields.filter(Boolean);
  const element = useRef();
  const [values, setValues] = useState(() =>
    Object.fromEntries(fields.map((f) => [f.name, f.value ?? Object.keys(f.options ?? {})[0] ?? ""])),
  );
  const [status, setStatus] = useState({});
  useLayoutEffect(() => element.current.showModal(), []);
  const [loaded, setLoaded] = useState(null);
  const loads = typeof text === "function";
  useLayoutEffect(() => {
    if (loads) text().then(setLoaded, (error) => setLoaded(`Failed to find out what would be lost: ${error.message}`));
  }, []);
  const shown = fields.filter((field) => field.when?.(values) ?? true);

  async function send(keepMessages) {
    const guard = (url) => withQuery(url, { keep_messages: keepMessages });
    setStatus({ busy: true });
    try {
      const objects = shown.filter((f) => f.type === "json").map((f) => [f.name, parseObject(f, values[f.name])]);
      notify(await submit({ ...values, ...Object.fromEntries(objects) }, guard));
      element.current?.close();
    } catch (error) {
      if (error.kind === "would_discard")
        setStatus({ losses: error.message.replaceAll(" in vhost '", " in tenant '"), values });
      else setStatus({ error });
    }
  }

  function onSubmit(event) {
    event.preventDefault();
    send(true);
  }

  // The question is about the values that were sent. Neither Enter in a field nor a double click answers it.
  const asks = status.losses && status.values === values;
  const agree = (event) => event.detail < 2 && send(false);

  const input = (field) => html`
    <${Field} key=${field.name} field=${field} value=${values[field.name]} values=${values} onChange=${(value) => setValues((all) => ({ ...all, [field.name]: value }))} />`;

  // Cancel precedes the action, so that it has the focus in a confirmation.
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" onClose=${() => dialog.set(null)}>
      <form class="stack" onSubmit=${onSubmit}>
        <h2 id="dialog-title">${title}</h2>
        ${text && html`<p>${loads ? (loaded ?? "Checking what would be lost…") : text}</p>`}
        ${sectionsOf(shown).map(({ title, members }) =>
          title
            ? html`<fieldset key=${title}><legend>${title}</legend>${members.map(input)}</fieldset>`
            : input(members[0]),
        )}
        ${status.error && html`<${Alert}>${status.error.message}<//>`}
        ${asks && html`<${Alert} tone="warning">With this change, ${status.losses}. Continue?<//>`}
        <div class="actions">
          <${Button} onClick=${() => element.current.close()}>Cancel<//>
          ${
            asks
              ? html`<${Button} key="agree" variant="danger" onClick=${agree}>${action} anyway<//>`
              : html`<${Button} key="submit" type="submit" variant=${danger ? "danger" : "primary"} disabled=${status.busy || (loads && !loaded)}>${action}<//>`
          }
        </div>
      </form>
    </dialog>`;
}

function Notification({ note }) {
  if (!isLong(note)) return html`<div>${note.text}</div>`;
  return html`
    <div class="stack report" tabindex="0">
      <strong>${note.text}</strong>
      ${note.warnings.map((line) => html`<p><strong>Warning:</strong> ${line}</p>`)}
      ${note.details.map((line) => html`<p>${line}</p>`)}
      <div><${Button} onClick=${() => toast.set(null)}>Dismiss<//></div>
    </div>`;
}

export function Dialogs() {
  const form = dialog.use();
  const note = toast.use();
  return html`
    ${form && html`<${FormDialog} key=${form} form=${form} />`}
    <div class="notifications" role="status">${note && html`<${Notification} note=${note} />`}</div>`;
}

// Modal forms, confirmations and notifications.
import { useLayoutEffect, useRef, useState } from "./lib/preact-hooks.js";
import { changeWarnings, session, withQuery } from "./api.js";
import { Alert, Button, html } from "./components.js";
import { Field, explainError, firstInput, readFields } from "./fields.js";
import { createStore, defaultVhost, route, vhosts } from "./state.js";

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
 * Opens a form: {title, tenant, text, fields, action, danger, submit}. fields.js describes the fields. submit(values) returns
 * the notification to show. If it throws, the form stays open and shows the error, with its lines if it has any.
 * action may be a function of what has been typed. text may be a function that returns a promise of the text; until that
 * has settled, the form shows the text of waiting, and the action is disabled.
 *
 * The form names its tenant, which is by default that of the object whose page is open. null means that it has none.
 *
 * The form cannot be closed while submit runs, unless it is cancellable. Cancel then aborts the signal that is the third
 * argument of submit. reload opens the form again with the current values; it is offered after a failed precondition.
 *
 * A request that can discard messages as a side effect passes its URL through guard, the second argument of submit.
 * If the broker then refuses it, the form says what would be lost. Once the user agrees, it calls submit again with a
 * guard that has no effect.
 */
export function openForm(form) {
  if (isLong(toast.get())) toast.set(null);
  dialog.set(form);
}

export const closeForm = () => dialog.set(null);

/** Resolves when a question that follows a click may be answered. A double click thus does not agree to it. */
export const secondThoughts = () => new Promise((resolve) => setTimeout(resolve, 600));

/** Asks before a destructive action. run gets the guard of openForm. */
export function confirm({ done, run, ...form }) {
  openForm({ ...form, danger: true, submit: (_, guard) => run(guard).then(() => done) });
}

export function vhostField() {
  const options = Object.fromEntries(vhosts.get().map((name) => [name, name]));
  return { name: "vhost", label: "Tenant", options, value: defaultVhost() };
}

/** Returns the tenant of a page whose address has the form #/KIND/TENANT/NAME. */
function tenantOfPage() {
  const [kind, vhost, name] = route.get().segments;
  return name === undefined || kind === "connections" ? null : vhost;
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

/** Shows an error, or a question, and scrolls it into sight together with the buttons below it. */
function InSight({ tone, children }) {
  const element = useRef();
  useLayoutEffect(() => {
    element.current.parentElement.lastElementChild.scrollIntoView({ block: "nearest" });
    element.current.scrollIntoView({ block: "nearest" });
  }, []);
  return html`<div ref=${element}><${Alert} tone=${tone}>${children}<//></div>`;
}

function FormDialog({ form }) {
  const { title, text, waiting = "Checking what would be lost…", danger, submit, cancellable, reload } = form;
  const fields = (form.fields ?? []).filter(Boolean);
  const { tenant = fields.some((f) => f.name === "vhost") ? null : tenantOfPage() } = form;
  const element = useRef();
  const [values, setValues] = useState(() => Object.fromEntries(fields.map((f) => [f.name, firstInput(f)])));
  const [status, setStatus] = useState({});
  const [abort] = useState(() => new AbortController());
  useLayoutEffect(() => element.current.showModal(), []);
  const [loaded, setLoaded] = useState(null);
  const loads = typeof text === "function";
  useLayoutEffect(() => {
    if (loads) text().then(setLoaded, (error) => setLoaded(`Failed to find out what this would do: ${error.message}`));
  }, []);
  const action = typeof form.action === "function" ? form.action(values) : form.action;
  const shownText = loads ? (loaded ?? waiting) : text;
  const shown = fields.filter((field) => field.when?.(values) ?? true);

  function close() {
    abort.abort();
    if (dialog.get() === form) closeForm(); // submit may have opened another
  }

  async function send(keepMessages) {
    const guard = (url) => withQuery(url, { keep_messages: keepMessages });
    setStatus({ busy: true });
    try {
      notify(await submit(readFields(shown, values), guard, abort.signal));
      if (dialog.get() === form) element.current.close();
    } catch (error) {
      const problem = explainError(error, shown);
      if (abort.signal.aborted && cancellable) notify("Canceled.");
      else if (dialog.get() !== form) notify({ text: `“${title}” has failed.`, details: [problem.message] });
      else if (error.kind === "would_discard") setStatus({ losses: problem.message, values });
      else setStatus({ problem, lines: error.lines, isOutdated: error.status === 412 });
    }
  }

  function onSubmit(event) {
    event.preventDefault();
    send(true);
  }

  // The question is about the values that were sent. Neither Enter in a field nor a double click answers it.
  const asks = status.losses && status.values === values;
  const agree = (event) => event.detail < 2 && send(false);
  const { problem } = status;
  const isLocked = status.busy && !cancellable;
  const offersReload = status.isOutdated && reload;

  function change(field, value) {
    setValues((all) => ({ ...all, [field.name]: value }));
    if (problem?.field === field.name) setStatus({});
    field.onChange?.(value);
  }
  const input = (field) => html`
    <${Field} key=${field.name} field=${field} value=${values[field.name]} values=${values}
      problem=${problem?.field === field.name ? problem : null} onChange=${(value) => change(field, value)} />`;

  // Cancel precedes the action, so that it has the focus in a confirmation.
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" closedby=${isLocked ? "none" : "closerequest"} onClose=${close}
      onCancel=${(event) => isLocked && event.preventDefault()}>
      <form class="stack" onSubmit=${onSubmit}>
        <div>
          <h2 id="dialog-title">${title}</h2>
          ${tenant && html`<p class="dialog-tenant">Tenant <strong>${tenant}</strong></p>`}
        </div>
        ${text && html`<div class="stack">${typeof shownText === "string" ? html`<p>${shownText}</p>` : shownText}</div>`}
        ${sectionsOf(shown).map(({ title, members }) =>
          title
            ? html`<fieldset key=${title}><legend>${title}</legend>${members.map(input)}</fieldset>`
            : input(members[0]),
        )}
        ${
          problem &&
          !problem.field &&
          html`
          <${InSight} key=${problem}>
            ${problem.message}${offersReload && " Nothing was saved."}
            ${status.lines && html`<ul>${status.lines.map((line) => html`<li>${line}</li>`)}</ul>`}
          <//>`
        }
        ${asks && html`<${InSight} tone="warning">With this change, ${status.losses}. Continue?<//>`}
        <div class="actions">
          ${status.busy && html`<span class="spinner-border spinner-border-sm" role="img" aria-label="Working" />`}
          <${Button} disabled=${isLocked} onClick=${() => element.current.close()}>Cancel<//>
          ${offersReload && html`<${Button} onClick=${reload}>Load the current values<//>`}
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
  const user = session.use();
  useLayoutEffect(() => {
    if (!user) closeForm(); // it would hide the login
  }, [user]);
  return html`
    ${form && html`<${FormDialog} key=${form} form=${form} />`}
    <div class="notifications" role="status">${note && html`<${Notification} note=${note} />`}</div>`;
}

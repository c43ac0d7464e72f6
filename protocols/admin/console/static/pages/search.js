// Search of a queue or topic. The broker does the work in short requests, each of which continues at the cursor of the last.
import { useEffect, useLayoutEffect, useRef, useState } from "../lib/preact-hooks.js";
import { request, useChanges, withQuery } from "../api.js";
import { Alert, Button, Card, Empty, html } from "../components.js";
import { notify } from "../dialogs.js";
import { count, dateTime, plural } from "../format.js";
import { route, setQuery } from "../state.js";
import { exampleCondition } from "./message-filter.js";
import { useCurrentStates } from "./message-states.js";
import { Messages } from "./messages.js";
import { replayMessages } from "./replay.js";
import { downloadMatches } from "./search-download.js";

/** A search pauses after this many further matches. */
const matchesPerRun = 200;

export const whereInput = { name: "where", label: "Condition", placeholder: exampleCondition, isWide: true };

const inputs = [
  { name: "key", label: "Key", placeholder: "Record or routing key" },
  { name: "topic", label: "MQTT topic", placeholder: "dev/7/#" },
  { name: "header", label: "Header", placeholder: "name=value" },
  { name: "field", label: "JSON field", placeholder: "order.id=1042" },
  { name: "since", label: "From", type: "datetime-local" },
  { name: "until", label: "Until", type: "datetime-local" },
  { name: "by_arrival", label: "Times refer to", options: { "": "First publish", true: "Arrival here" } },
  whereInput,
];

/** A queue's messages may have been moved or dead-lettered into it, and people ask when they came there. */
const queueInputs = inputs.map((input) => (input.name === "by_arrival" ? { ...input, initial: "true" } : input));

const isTime = (input) => input.type === "datetime-local";

/** Returns the value of a datetime-local input for an RFC 3339 time, or "" if that is invalid. */
function localTime(text) {
  const time = new Date(text);
  return Number.isNaN(time.getTime()) ? "" : time.toLocaleString("sv-SE").replace(" ", "T");
}

/** Returns the conditions of the search in the address, as the API takes them, or null if it has none. */
function useConditions(inputs) {
  const { query } = route.use();
  if (!query.searched) return null;
  const given = ["text", ...inputs.map((input) => input.name)].map((name) => [name, query[name]]);
  return { ...Object.fromEntries(given), ignore_case: !query.match_case };
}

/**
 * Returns the conditions of a search of one log for people, each with its label.
 * @param {object} conditions a result of useConditions
 * @returns {[string, string][]}
 */
function describeConditions(conditions) {
  const hasPeriod = Boolean(conditions.since || conditions.until);
  function textOf({ name, options, ...input }) {
    const value = conditions[name] ?? "";
    if (options) return hasPeriod ? options[value] : "";
    return isTime(input) && value ? dateTime(Date.parse(value)).slice(0, 19) : value;
  }

  const text = { name: "text", label: conditions.ignore_case ? "Text" : "Text in this case" };
  return [text, ...inputs].map((input) => [input.label, textOf(input)]).filter(([, value]) => value);
}

/**
 * Runs the search that the address holds, and returns {search, restart, resume, stop}. search is null, or
 * {conditions, messages, skipped, denied, cursor, position, total, scanned, running, done, error}.
 */
export function useSearch(url, inputs) {
  const [search, setSearch] = useState(null);
  const [starts, setStarts] = useState(0);
  const conditions = useConditions(inputs);
  const changes = useChanges(); // a purge or a move changes the states of the matches
  const current = useRef();
  useEffect(() => {
    if (conditions) run({ conditions, messages: [], skipped: [], denied: 0, scanned: 0 });
    else setSearch(null);
    return () => current.current?.abort();
  }, [url, JSON.stringify(conditions), starts, changes]);

  async function run(from) {
    current.current?.abort();
    const { signal } = (current.current = new AbortController());
    const limit = from.messages.length + matchesPerRun;
    let state = { ...from, running: true, error: null };
    setSearch(state);
    while (state.running) {
      try {
        const query = { ...state.conditions, cursor: state.cursor, count: limit - state.messages.length };
        const {
          messages: found,
          skipped = [],
          denied = 0,
          cursor,
          position,
          total,
          scanned,
          undecoded,
          behind_transaction = 0,
        } = await request("GET", withQuery(url, query), { signal, timeout: 60000 });
        const messages = [...state.messages, ...found];
        state = { ...state, skipped: [...state.skipped, ...skipped], scanned: state.scanned + scanned };
        state = {
          ...state,
          messages,
          cursor,
          position,
          total,
          denied: state.denied + denied,
          undecoded: (state.undecoded ?? 0) + undecoded,
          behindTransaction: (state.behindTransaction ?? 0) + behind_transaction,
          done: !cursor,
          running: Boolean(cursor) && messages.length < limit,
        };
      } catch (error) {
        state = { ...state, error, running: false };
      }
      if (signal.aborted) return;
      setSearch(state);
    }
  }
  function stop() {
    current.current.abort();
    setSearch((last) => ({ ...last, running: false }));
  }
  return { search, restart: () => setStarts(starts + 1), resume: () => run(search), stop };
}

function Progress({ search: { messages, position = 0, total, undecoded, running, done } }) {
  const found = `${count(messages.length)} found`;
  const unread = undecoded > 0 && `; ${plural(undecoded, "payload")} could not be decoded`;
  if (done) return html`<span role="status">${found} in ${plural(total, "message")}${unread}</span>`;
  return html`
    <div class="actions">
      <progress aria-label="Search progress" max=${total || 1} value=${position} />
      <span role="status">${running ? "Searching" : "Stopped"}${total != null && ` at ${count(position)} of ${plural(total, "message")}`}, ${found}${unread}</span>
    </div>`;
}

/**
 * The control of one condition.
 * @param {{name: string, type?: string, placeholder?: string, options?: Record<string, string>}} input
 */
function Condition({ type = "text", options, ...attributes }) {
  if (options) {
    const choices = Object.entries(options).map(([value, text]) => html`<option value=${value}>${text}</option>`);
    return html`<select class="form-select form-select-sm" ...${attributes}>${choices}</select>`;
  }
  return html`<input class="form-control form-control-sm" type=${type} step=${type === "text" ? null : 1} spellcheck=${false} autocomplete="off" ...${attributes} />`;
}

/**
 * The conditions of a search: a text, and the given inputs. It writes them into the address, and then calls onSearch.
 * onEdit, if there is one, is told whether the fields differ from the address.
 */
export function SearchForm({ inputs, onSearch, onEdit }) {
  const { query } = route.use();
  const form = useRef();
  const all = [{ name: "text" }, ...inputs];
  const given = (input) => query[input.name] ?? (query.searched ? "" : (input.initial ?? ""));
  const inAddress = all.map((input) => (isTime(input) ? localTime(given(input)) : given(input)));
  const typed = () => JSON.stringify([...new FormData(form.current)]);
  const searched = useRef();
  function markAsSearched() {
    searched.current = typed();
    onEdit?.(false);
  }
  useLayoutEffect(() => {
    for (const [i, { name }] of all.entries()) form.current.elements[name].value = inAddress[i];
    form.current.elements.match_case.checked = Boolean(query.match_case);
    markAsSearched();
  }, [JSON.stringify(all.map(({ name }) => query[name])), query.searched, query.match_case]);

  // An initial value can become known after the form is shown, which must not clear what the user has typed.
  useLayoutEffect(() => {
    for (const input of inputs.filter((input) => input.initial)) form.current.elements[input.name].value = given(input);
  }, [JSON.stringify(inputs.map((input) => input.initial))]);

  function onSubmit(event) {
    event.preventDefault();
    const { elements } = form.current;
    const read = (input) => {
      const text = elements[input.name].value.trim(); // a pasted ID often has spaces around it
      return [input.name, isTime(input) && text ? new Date(text).toISOString() : text];
    };
    setQuery({ ...Object.fromEntries(all.map(read)), match_case: elements.match_case.checked, searched: true });
    markAsSearched();
    onSearch();
  }
  return html`
    <form class="message-search" ref=${form} onSubmit=${onSubmit} onInput=${() => onEdit?.(typed() !== searched.current)}>
      <div class="actions">
        <input type="search" name="text" class="form-control form-control-sm" aria-label="Text" aria-keyshortcuts="/"
          placeholder="Text in the payload, key or headers, such as an order ID" />
        <label class="form-check-label"><input type="checkbox" name="match_case" class="form-check-input" /> Match case</label>
        <${Button} type="submit" variant="primary" icon="search">Search<//>
      </div>
      <div class="conditions">
        ${inputs.map(({ label, initial, isWide, ...input }) => html`<label class=${isWide ? "wide" : null}>${label}<${Condition} ...${input} /></label>`)}
      </div>
    </form>`;
}

/** Shows the error of a search, in the words of its form. */
export function SearchError({ error }) {
  const message = error.message
    .replace(/^give at least one of .*/, "Fill in at least one field.")
    .replace("--where (in the API: where)", "“Condition”")
    .replace(/^the time range is empty.*/, "The end of the time range must be later than its start.");
  return html`<${Alert}>${message}<//>`;
}

/** Downloads all matches of the search at url. While that runs, the button cancels it. */
function DownloadButton({ name, url, disabled }) {
  const [running, setRunning] = useState(null);
  useEffect(() => () => running?.abort(), [running, url]);

  async function download() {
    const abort = new AbortController();
    setRunning(abort);
    try {
      notify(await downloadMatches(name, url, abort.signal));
    } catch (error) {
      notify(abort.signal.aborted ? "Canceled the download." : `The download failed. ${error.message}`);
    }
    setRunning(null);
  }
  return running
    ? html`<${Button} onClick=${() => running.abort()}><span class="spinner-border spinner-border-sm" />Cancel the download<//>`
    : html`<${Button} icon="download" disabled=${disabled} onClick=${download}>Download<//>`;
}

/** url is the API path of a log. statesUrl and progress are those of useCurrentStates. */
export function MessageSearch({ name, url, kind, partitions, isQueue, statesUrl, progress, hasDeadLetters }) {
  const { search, restart, resume, stop } = useSearch(withQuery(`${url}/search`, { kind }), inputs);
  const withConditions = (verb) => withQuery(`${url}/${verb}`, { kind, ...search.conditions });
  const replay = () =>
    replayMessages({ name, url: withConditions("replay"), conditions: describeConditions(search.conditions) });
  const messages = useCurrentStates(statesUrl, search?.messages ?? [], progress);
  const [isEdited, setEdited] = useState(false);
  return html`
    <${Card}>
      <${SearchForm} inputs=${isQueue ? queueInputs : inputs} onSearch=${restart} onEdit=${setEdited} />
      ${search?.error && html`<${SearchError} error=${search.error} />`}
      ${search?.behindTransaction > 0 && html`<${Alert} tone="warning">The search has left out up to ${plural(search.behindTransaction, "message")} in or behind an open Kafka transaction.<//>`}
      ${
        search &&
        html`
        <div class="card-footer">
          <${Progress} search=${search} />
          <div class="actions">
            ${isEdited && "The fields have changed since this search."}
            ${search.running && html`<${Button} icon="pause" onClick=${stop}>Cancel<//>`}
            ${!search.running && !search.done && html`<${Button} icon="play" onClick=${resume}>Continue<//>`}
            ${search.messages.length > 0 && html`<${DownloadButton} name=${name} url=${withConditions("search")} disabled=${isEdited} />`}
            ${search.messages.length > 0 && html`<${Button} icon="rewind" disabled=${isEdited} onClick=${replay}>Replay these<//>`}
          </div>
        </div>`
      }
      ${search?.messages.length > 0 && html`<${Messages} messages=${messages} showPartition=${partitions > 1} hasDeadLetters=${hasDeadLetters} />`}
      ${search?.done && search.messages.length === 0 && html`<${Empty} icon="search" title="No message matches">Messages that retention has deleted cannot be found.<//>`}
      ${!search && html`<${Empty} icon="search" title="Find messages in the log">A message must meet all conditions. Searching does not consume messages.<//>`}
    <//>`;
}

// Access to the HTTP API: the login session, requests and polling.
import { useEffect, useMemo, useState } from "./lib/preact-hooks.js";
import { adjustClock, now } from "./clock.js";
import { isOutage, useShortcoming } from "./freshness.js";
import { parseJSON } from "./json.js";
import { createStore } from "./state.js";

const csrfKey = "trivium.csrf";
const providerKey = "trivium.sso.provider";

// How long a request waits for the next byte of its answer, in ms. A change may have to wait for an election.
const readTimeout = 10000;
const changeTimeout = 60000;

const retryInterval = 5000; // ms after which a poll that the broker has not answered is repeated at the latest

/** The logged-in user, null when logged out, or undefined until that is known. */
export const session = createStore(undefined);

/** Counts successful changes, so that everything on the page reloads after one. */
const changes = createStore(0);

/** Reloads everything on the page. */
export const refresh = () => changes.set(changes.get() + 1);

/** Returns a number that grows with each change that the user makes. */
export const useChanges = () => changes.use();

/** For the signal of each poll, the set of the nodes and tenants that the answers to its requests have left out. */
const missingOfPoll = new WeakMap();

/** The broker's warnings about the changes since the last notification. */
export const changeWarnings = new Set();

export class ApiError extends Error {
  constructor(status, body) {
    super(body?.reason || `The request failed with status ${status}.`);
    this.status = status;
    this.kind = body?.error;
    this.body = body;
  }
}

/** Builds a path from a template, percent-encoding each value. */
export function path(strings, ...values) {
  return strings.reduce((out, text, i) => out + encodeURIComponent(values[i - 1]) + text);
}

/** Appends the parameters that have a value. */
export function withQuery(url, parameters) {
  const present = Object.entries(parameters).filter(([, value]) => value != null && value !== "" && value !== false);
  return present.length ? url + (url.includes("?") ? "&" : "?") + new URLSearchParams(present) : url;
}

/** Reads a stream, which may be null, and calls onPart with each part as it arrives. */
async function readStream(stream, onPart) {
  const reader = stream?.getReader();
  while (reader) {
    const { value, done } = await reader.read();
    if (done) return;
    onPart(value);
  }
}

/** Returns the error of a request that has got no answer. */
function unanswered(method, kind) {
  const reasons = {
    aborted: "The request was cancelled.",
    timeout: "The broker cannot be reached: it does not answer.",
    unreachable: "The broker cannot be reached.",
  };
  const outcome = method !== "GET" && kind === "timeout" ? " The change may still take effect." : "";
  return new ApiError(0, { error: kind, reason: reasons[kind] + outcome });
}

/** Records for a poll which nodes and tenants a response leaves out. */
function noteMissing(signal, headers) {
  const named = (header) => headers.get(header)?.split(", ") ?? [];
  const tenants = named("X-Missing-Vhosts").map((name) => `a data group of tenant ${decodeURIComponent(name)}`);
  for (const name of [...named("X-Missing-Nodes"), ...tenants]) missingOfPoll.get(signal)?.add(name);
}

/**
 * Sends a request below base and returns the decoded response. A body that is a string or a Blob is sent as it is.
 * With raw, the response is returned as text, and with blob as a Blob.
 * With onLine, the response is a stream of JSON lines, which are passed to it as they arrive.
 * The request fails if the broker sends nothing for timeout ms; 0 waits without a limit.
 */
export async function request(method, url, options = {}) {
  const { body, headers, signal, raw, blob, onLine, onHeaders, base = "api/" } = options;
  const { timeout = method === "GET" ? readTimeout : changeTimeout } = options;
  // Browsers resolve these segments even when encoded, which would address another object.
  if (/(^|\/)\.\.?(\/|$)/.test(url.split("?")[0])) {
    throw new ApiError(400, { reason: 'Browsers cannot address objects named "." or "..". Use the command line.' });
  }

  const silence = new AbortController();
  let timer;
  function restartTimer() {
    clearTimeout(timer);
    if (timeout) timer = setTimeout(() => silence.abort(), timeout);
  }

  let response;
  let text = "";
  const parts = [];
  try {
    restartTimer();
    const sentAt = performance.now();
    response = await fetch(base + url, {
      method,
      signal: signal ? AbortSignal.any([signal, silence.signal]) : silence.signal,
      body: body === undefined || typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body),
      headers: {
        "Content-Type": "application/json",
        "X-CSRF-Token": localStorage.getItem(csrfKey) ?? "none",
        ...headers,
      },
    });
    adjustClock(response.headers.get("Date"), performance.now() - sentAt);
    const isBinary = blob && response.ok;
    await readStream(isBinary ? response.body : response.body?.pipeThrough(new TextDecoderStream()), (part) => {
      restartTimer();
      if (isBinary) {
        parts.push(part);
        return;
      }

      text += part;
      if (!onLine || !response.ok) return;

      const lines = text.split("\n");
      text = lines.pop();
      for (const line of lines) onLine(JSON.parse(line));
    });
  } catch {
    throw unanswered(method, signal?.aborted ? "aborted" : silence.signal.aborted ? "timeout" : "unreachable");
  } finally {
    clearTimeout(timer);
  }
  if (onLine && response.ok) return null;

  const isJSON = text && response.headers.get("Content-Type")?.includes("json");
  if (!response.ok) {
    const error = new ApiError(response.status, isJSON ? JSON.parse(text) : null);
    if (error.kind === "login_required") session.set(null);
    throw error;
  }

  const isDryRun = url.includes("dry_run") || body?.dry_run;
  if (method !== "GET" && !isDryRun) refresh();
  noteMissing(signal, response.headers);
  onHeaders?.(response.headers);
  const warning = response.headers.get("X-Warning");
  if (warning && !isDryRun) changeWarnings.add(decodeURIComponent(warning));
  if (blob) return new Blob(parts);
  if (raw) return text;
  if (!isJSON) return null;
  return text.includes('unknown":true') ? withoutUnknownRates(parseJSON(text)) : parseJSON(text);
}

/** Replaces each rate that the broker has not measured yet with null. The API has 0 there, as RabbitMQ's tools expect. */
function withoutUnknownRates(value) {
  for (const [name, part] of Object.entries(value)) {
    if (name === "publish_rate_unknown") value.publish_rate = null;
    else if (name.endsWith("_details") && part?.unknown) part.rate = null;
    else if (part && typeof part === "object" && !/^(arguments|properties)$/.test(name)) withoutUnknownRates(part);
  }
  return value;
}

export async function restoreSession() {
  session.set(localStorage.getItem(csrfKey) ? await request("GET", "session").catch(() => null) : null);
}

export async function logIn(name, password) {
  const credentials = btoa(String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`)));
  startSession(await request("POST", "session", { headers: { Authorization: "Basic " + credentials } }));
}

/** Keeps the response to a login. provider is the name of the identity provider, if there is one. */
export function startSession({ csrf_token, ...user }, provider = "") {
  localStorage.setItem(csrfKey, csrf_token);
  localStorage.setItem(providerKey, JSON.stringify({ provider, started: Date.now() }));
  session.set(user);
}

/**
 * Returns the identity provider of a session that has ended without a logout, once.
 * A session that ended within 30 seconds has none, so that a login that does not hold is not repeated forever.
 */
export function takeProvider() {
  const { provider, started } = JSON.parse(localStorage.getItem(providerKey)) ?? {};
  localStorage.removeItem(providerKey);
  return Date.now() - started > 30000 ? provider : "";
}

/** Logs out of this browser even if the broker cannot be told. */
export async function logOut() {
  localStorage.removeItem(providerKey);
  try {
    await request("DELETE", "session");
  } finally {
    localStorage.removeItem(csrfKey);
    session.set(null);
  }
}

/** Reports whether the user has a tag. Administrators count as having all. This only hides controls; the API decides. */
export function hasRole(tag) {
  return session.get()?.tags.some((t) => t === tag || t === "administrator") ?? false;
}

/**
 * Calls load(signal) now, after every change and every `interval` ms (0 for never) while the tab is visible.
 * interval may be a function that returns the next one.
 * Returns {data, error, loadedAt}. The last data stays available while it is reloaded. It also stays after an error,
 * unless it belongs to other dependencies or the broker says that the user can no longer have it. The shell tells
 * the user about data that is old, or that lacks the part of a node.
 */
export function usePolling(load, dependencies, interval = 5000) {
  const [state, setState] = useState({});
  const version = changes.use();
  const subject = useMemo(() => ({ hasLoaded: false }), dependencies);
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    let timer;
    async function poll() {
      let failure;
      try {
        const missing = new Set();
        missingOfPoll.set(signal, missing);
        const data = await load(signal);
        if (signal.aborted) return;

        subject.hasLoaded = true;
        setState({ data, loadedAt: now(), missing: [...missing] });
      } catch (error) {
        if (signal.aborted) return;

        failure = error;
        const keepsData = subject.hasLoaded && ![401, 403, 404].includes(error.status);
        setState((last) => (keepsData ? { data: last.data, loadedAt: last.loadedAt, error } : { error }));
      }

      let delay = (typeof interval === "function" ? interval() : interval) || Infinity;
      if (isOutage(failure) && (interval || subject.hasLoaded)) delay = Math.min(delay, retryInterval);
      if (delay < Infinity) timer = setTimeout(pollWhenVisible, delay);
    }
    function pollWhenVisible() {
      if (document.hidden) document.addEventListener("visibilitychange", poll, { once: true, signal });
      else poll();
    }
    poll();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [subject, typeof interval === "function" || interval, version]);

  useShortcoming({ error: state.error, since: state.loadedAt, missing: state.missing });
  return state;
}

/** Polls a path below api/, with further options of request. With a null path the data is null. */
export function useApi(url, interval, options) {
  return usePolling((signal) => (url ? request("GET", url, { ...options, signal }) : null), [url], url ? interval : 0);
}

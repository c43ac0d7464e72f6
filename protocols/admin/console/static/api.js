// Access to the HTTP API: the login session, requests and polling.
import { useEffect, useState } from "./lib/preact-hooks.js";
import { parseJSON } from "./json.js";
import { createStore } from "./state.js";

const csrfKey = "trivium.csrf";
const providerKey = "trivium.sso.provider";

/** The logged-in user, null when logged out, or undefined until that is known. */
export const session = createStore(undefined);

/** Counts successful changes, so that everything on the page reloads after one. */
const changes = createStore(0);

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

async function readLines(response, onLine) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await reader.read();
    if (done) return null;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    lines.forEach((line) => onLine(JSON.parse(line)));
  }
}

/**
 * Sends a request below base and returns the decoded response. A string body is sent as it is.
 * With onLine, the response is a stream of JSON lines, which are passed to it as they arrive.
 */
export async function request(method, url, { body, headers, signal, raw, onLine, onHeaders, base = "api/" } = {}) {
  // Browsers resolve these segments even when encoded, which would address another object.
  if (/(^|\/)\.\.?(\/|$)/.test(url.split("?")[0])) {
    throw new ApiError(400, { reason: 'Browsers cannot address objects named "." or "..". Use the command line.' });
  }
  let response, text;
  try {
    response = await fetch(base + url, {
      method,
      signal,
      body: body === undefined || typeof body === "string" ? body : JSON.stringify(body),
      headers: {
        "Content-Type": "application/json",
        "X-CSRF-Token": localStorage.getItem(csrfKey) ?? "none",
        ...headers,
      },
    });
    if (onLine && response.ok) return await readLines(response, onLine);
    text = await response.text();
  } catch {
    throw new ApiError(0, { reason: "The broker cannot be reached." });
  }
  const isJSON = text && response.headers.get("Content-Type")?.includes("json");
  if (!response.ok) {
    const error = new ApiError(response.status, isJSON ? JSON.parse(text) : null);
    if (error.kind === "login_required") session.set(null);
    throw error;
  }
  if (method !== "GET") changes.set(changes.get() + 1);
  onHeaders?.(response.headers);
  const warning = response.headers.get("X-Warning");
  if (warning && !url.includes("dry_run")) changeWarnings.add(decodeURIComponent(warning));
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
 * Returns {data, error}. The last data stays available while it is reloaded, and after an error.
 */
export function usePolling(load, dependencies, interval = 5000) {
  const [state, setState] = useState({});
  const version = changes.use();
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    let timer;
    async function poll() {
      try {
        const data = await load(signal);
        if (!signal.aborted) setState({ data });
      } catch (error) {
        if (!signal.aborted) setState((last) => ({ data: last.data, error }));
      }
      if (interval && !signal.aborted)
        timer = setTimeout(pollWhenVisible, typeof interval === "function" ? interval() : interval);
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
  }, [...dependencies, typeof interval === "function" || interval, version]);
  return state;
}

/** Polls a path below api/. With a null path the data is null. */
export function useApi(url, interval) {
  return usePolling((signal) => (url ? request("GET", url, { signal }) : null), [url], url ? interval : 0);
}

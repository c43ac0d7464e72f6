// State that outlives a page: the route, the selected tenant and the theme.
import { useLayoutEffect, useState } from "./lib/preact-hooks.js";

/** Returns a value holder. Components that call use() render again when it is set. */
export function createStore(value) {
  const listeners = new Set();
  return {
    get: () => value,
    set(next) {
      value = next;
      listeners.forEach((notify) => notify({}));
    },
    use() {
      const [, notify] = useState();
      useLayoutEffect(() => {
        listeners.add(notify);
        return () => listeners.delete(notify);
      }, []);
      return value;
    },
  };
}

function parseLocation() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  try {
    return {
      path,
      segments: path.split("/").map(decodeURIComponent),
      query: Object.fromEntries(new URLSearchParams(query)),
    };
  } catch {
    return { path, segments: [path], query: {} }; // malformed percent-encoding matches no page
  }
}

/** The current location, of the form #/segment/segment?query. */
export const route = createStore(parseLocation());
addEventListener("hashchange", () => route.set(parseLocation()));

/** Returns the link to a page. */
export const href = (...segments) => "#/" + segments.map(encodeURIComponent).join("/");

export function navigate(...segments) {
  location.hash = href(...segments);
}

/** Changes query parameters without adding to the browser's history. Empty values are removed. */
export function setQuery(changes) {
  const query = new URLSearchParams(Object.entries({ ...route.get().query, ...changes }).filter(([, value]) => value));
  history.replaceState(null, "", `#/${route.get().path}${query.size ? "?" + query : ""}`);
  route.set(parseLocation());
}

/** The names of the tenants that the user can see. */
export const vhosts = createStore([]);

/** The tenant that lists are restricted to, or "" for all. */
export const selectedVhost = createStore("");

/** Returns the selected tenant, or the first if all are selected. */
export const defaultVhost = () => selectedVhost.get() || vhosts.get()[0];

/** Restricts the path of a list to the selected tenant. */
export const inSelectedVhost = (url) =>
  selectedVhost.get() ? `${url}/${encodeURIComponent(selectedVhost.get())}` : url;

const themeKey = "trivium.theme";
const systemDark = matchMedia("(prefers-color-scheme: dark)");

/** "light" or "dark". It follows the system until the user chooses. */
export const theme = createStore("light");

function applyTheme() {
  const name = localStorage.getItem(themeKey) ?? (systemDark.matches ? "dark" : "light");
  document.documentElement.dataset.bsTheme = name;
  theme.set(name);
}
applyTheme();
systemDark.addEventListener("change", applyTheme);

export function toggleTheme() {
  localStorage.setItem(themeKey, theme.get() === "dark" ? "light" : "dark");
  applyTheme();
}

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
  const [path, query] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/);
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

/** Returns the link to a page. It keeps the selected tenant. */
export function href(...segments) {
  const tenant = selectedVhost.get();
  return `#/${segments.map(encodeURIComponent).join("/")}${tenant ? `?${new URLSearchParams({ tenant })}` : ""}`;
}

export function navigate(...segments) {
  location.hash = href(...segments);
}

/** Returns the link to the current page with some query parameters changed. Empty values are removed. */
export function hrefWith(changes) {
  const query = new URLSearchParams(Object.entries({ ...route.get().query, ...changes }).filter(([, value]) => value));
  return `#/${route.get().path}${query.size ? "?" + query : ""}`;
}

/** Changes query parameters as hrefWith does, without adding to the browser's history. */
export function setQuery(changes) {
  if (parseLocation().path !== route.get().path) return; // the user has just left the page
  history.replaceState(null, "", hrefWith(changes));
  route.set(parseLocation());
}

/** The names of the tenants that the user can see. */
export const vhosts = createStore([]);

/** The tenant that lists are restricted to, or "" for all. It is the parameter tenant of the address. */
export const selectedVhost = {
  get: () => route.get().query.tenant ?? "",
  use: () => route.use().query.tenant ?? "",
};

/** Returns the tenant that the address names for this page, or else the selected one, or else the first. */
export const defaultVhost = () => route.get().query.vhost || selectedVhost.get() || vhosts.get()[0];

/**
 * Returns the tenant of a page that shows only one, and writes it into the address. Otherwise the same address would
 * lead to another tenant for another user, or after a tenant has been created.
 * @returns {string}
 */
export function usePageTenant() {
  const { query } = route.use();
  const vhost = defaultVhost();
  useLayoutEffect(() => {
    if (vhost && !query.vhost && !query.tenant) setQuery({ vhost });
  }, [vhost, query]);
  return vhost;
}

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

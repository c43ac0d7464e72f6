// Hiding of the actions that the user may not take. The broker answers from the user's permissions, and checks again when
// an action is taken.
import { hasRole, request, session, usePolling } from "./api.js";
import { selectedVhost, vhosts } from "./state.js";

const refreshInterval = 30000;
const maxChecks = 100; // of one request
const maxQueryLength = 6000; // proxies commonly refuse longer URLs

/** The request that collects the checks of the controls that are being rendered. */
let batch = null;

function newBatch() {
  const created = { parameters: [], length: 0 };
  created.answers = new Promise((resolve) => setTimeout(resolve)).then(() => {
    if (batch === created) batch = null;
    return request("GET", "allowed?" + created.parameters.join("&"));
  });
  return created;
}

/** Resolves to whether [vhost, permission, kind, name] is allowed. */
async function ask(check) {
  const parameter = "check=" + encodeURIComponent(JSON.stringify(check));
  if (!batch || batch.parameters.length === maxChecks || batch.length + parameter.length > maxQueryLength)
    batch = newBatch();
  const { parameters, answers } = batch;
  if (!parameters.includes(parameter)) {
    parameters.push(parameter);
    batch.length += parameter.length;
  }
  return (await answers)[parameters.indexOf(parameter)];
}

/** Returns the answers to checks, or undefined until they are known. */
function useAnswers(checks) {
  return usePolling(() => Promise.all(checks.map(ask)), [JSON.stringify(checks)], refreshInterval).data;
}

/**
 * Reports whether the user has all of some permissions in a tenant. configure, write and read each map kinds (queue,
 * exchange, topic, group or mqtt) to a name, as in {vhost, read: {queue: "orders"}}. The kind vhost stands for any name.
 */
export const useAllowed = (needs) => useVerdict(needs) === true;

/** Is the opposite of useAllowed, except that it is false too until the broker has answered. */
export const useDenied = (needs) => useVerdict(needs) === false;

function useVerdict({ vhost, configure, write, read }) {
  const checks = Object.entries({ configure, write, read }).flatMap(([permission, names]) =>
    Object.entries(names || {}).map(([kind, name]) => [vhost, permission, kind, name]),
  );
  return useAnswers(checks)?.every(Boolean);
}

/** Shows its children if useAllowed is true for its other properties. */
export function Allowed({ children, ...needs }) {
  return useAllowed(needs) ? children : null;
}

/** Shows its children if the user may configure some name in the selected tenants. */
export function AllowedToCreate({ children }) {
  const names = selectedVhost.get() ? [selectedVhost.get()] : vhosts.get();
  const answers = useAnswers(names.slice(0, maxChecks).map((vhost) => [vhost, "configure", "vhost", ""]));
  return names.length > maxChecks || answers?.some(Boolean) ? children : null;
}

/** Reports whether the user may close a connection or delete a session that belongs to the given user. */
export const mayManageClientOf = (user) => hasRole("administrator") || session.get()?.name === user;

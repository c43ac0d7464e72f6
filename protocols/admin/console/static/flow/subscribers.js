// The MQTT subscriptions that are not shared, in few enough groups for the flow map.
import { path, request, withQuery } from "../api.js";

const pageSize = 500;
const maxPages = 4;
const minAlike = 4; // fewer filters are drawn one by one
const maxGroups = 8;

/** Resolves to {sessions, partial}: the first sessions of a tenant with their filters, and whether it has others. */
export async function loadSubscribers(vhost, signal) {
  const query = { filters: true, page_size: pageSize, columns: "connected,filters" };
  const url = withQuery(path`mqtt/sessions/${vhost}`, query);
  const sessions = [];
  let page = { cursor: "" };
  for (let n = 0; n === 0 || (n < maxPages && page.cursor); n++) {
    page = await request("GET", `${url}&cursor=${page.cursor}`, { signal });
    sessions.push(...page.items);
  }
  return { sessions, partial: Boolean(page.cursor || page.partial) };
}

/** Returns a filter that matches all that some filters match. */
function covering(filters) {
  const all = filters.map((filter) => filter.split("/"));
  const levels = [];
  for (let i = 0; all.some((other) => i < other.length); i++) {
    const found = new Set(all.map((other) => other[i]));
    if (found.has(undefined) || found.has("#")) return [...levels, "#"].join("/");
    levels.push(found.size === 1 ? all[0][i] : "+");
  }
  return levels.join("/");
}

const withoutIDs = (filter) => filter.split("/").map((level) => (/\d/.test(level) ? "*" : level));

// What makes filters alike, from the strictest to the loosest.
const likenesses = [
  (filter) => withoutIDs(filter).join("/"),
  (filter) => `${withoutIDs(filter)[0]} ${withoutIDs(filter).length}`,
  (filter) => withoutIDs(filter)[0],
  (filter) => withoutIDs(filter).length,
  () => "",
];

/** Returns a list of {filter, filters, sessions}. filter covers a list of filters, to which the sessions subscribe. */
export function groupSubscribers(sessions) {
  const subscriptions = sessions.flatMap((session) => (session.filters ?? []).map((filter) => ({ filter, session })));
  const byFilter = Map.groupBy(subscriptions, ({ filter }) => filter);

  let groups;
  for (const likeness of likenesses) {
    const alike = [...Map.groupBy(byFilter.keys(), likeness).values()];
    groups = alike.flatMap((filters) => (filters.length < minAlike ? filters.map((filter) => [filter]) : [filters]));
    if (groups.length <= maxGroups) break;
  }

  return [...Map.groupBy(groups, covering)].map(([filter, covered]) => {
    const members = covered.flat().flatMap((member) => byFilter.get(member));
    return { filter, filters: covered.flat(), sessions: [...new Set(members.map(({ session }) => session))] };
  });
}

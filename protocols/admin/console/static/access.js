// Changes of users, roles and permissions, which first ask the broker what they would stop.
import { request, session } from "./api.js";
import { plural } from "./format.js";

const shown = 10;

/** Returns a sentence for each of the first objects in a list of the broker. */
export function describeOwned(owned) {
  return [
    ...owned.slice(0, shown).map((o) => `The ${o.kind.replace("_", " ")} ${o.name} in ${o.vhost} ${o.effect}.`),
    owned.length > shown && `The command line with --dry-run lists ${plural(owned.length - shown, "more object")}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

const preview = (method, url, body, headers) =>
  request(method, `${url}?dry_run=true`, { body, headers }).then(describeOwned);

/** Returns the text and run of a confirmation. The text goes on with what the request would stop. */
export function accessChange(text, method, url, body) {
  return {
    text: async () => `${text} ${await preview(method, url, body)}`.trim(),
    run: () => request(method, url, { body }),
  };
}

/** Returns a function that sends the request of a form. If that would stop something, it first fails once with the list. */
export function accessSubmitter() {
  let accepted = "";
  return async (method, url, body, headers) => {
    const stops = await preview(method, url, body, headers);
    if (stops && stops !== accepted) {
      accepted = stops;
      throw new Error(`${stops} Nothing is changed yet. Submit again to go ahead.`);
    }
    await request(method, url, { body, headers });
  };
}

/** Reads the user's own tags again after a change. The session ends only if the broker refuses it. */
export const reloadSession = () =>
  request("GET", "session").then(session.set, (error) => error.status === 401 && session.set(null));

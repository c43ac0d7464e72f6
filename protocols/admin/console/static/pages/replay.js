// The replay of the messages that a search finds.
import { request } from "../api.js";
import { openForm } from "../dialogs.js";
import { followMove } from "./moves.js";

/**
 * Asks for a target, and starts a replay. If the target has readers, or the period is not all stored, the form says so
 * first, and a second click goes on.
 * @param {string} name the queue or topic
 * @param {string} url the API path of the replay, with the conditions of the search
 */
export function replayMessages(name, url) {
  let warnedOf;
  async function submit({ to, target }, _, signal) {
    const body = { [to]: target };
    const { readers, oldest, warning } = await request("POST", url, { body: { ...body, dry_run: true } });
    const warnings = [
      readers.length > 0 && `The copies can reach ${readers.join(", ")}.`,
      oldest && `The oldest stored message is from ${oldest}, so the time before that is not covered.`,
      warning && `Note that ${warning}.`,
    ].filter(Boolean);

    if (warnings.length > 0 && warnedOf !== JSON.stringify(body)) {
      warnedOf = JSON.stringify(body);
      throw new Error(`${warnings.join(" ")} Choose Replay again to go on.`);
    }
    signal.throwIfAborted();
    return followMove(await request("POST", url, { body }), "Replayed", "out", signal);
  }

  openForm({
    title: `Replay messages of ${name}`,
    text: "All stored messages that meet the conditions are copied, also those that are not listed yet. The originals stay as they are.",
    action: "Replay",
    cancellable: true,
    fields: [
      { name: "to", label: "Target", options: { queue: "A queue or topic", exchange: "An exchange" } },
      { name: "target", label: "Target name", required: true },
    ],
    submit,
  });
}

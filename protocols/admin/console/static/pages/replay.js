// The replay of the messages that a search finds.
import { request, withQuery } from "../api.js";
import { openForm } from "../dialogs.js";
import { count, describeOldest } from "../format.js";
import { amountOf, confirmTransfer, transferStarter } from "./transfer.js";

/**
 * @typedef {object} Replay
 * @property {string} name The queue or topic.
 * @property {string} url The API path of the replay, with the conditions of the search.
 * @property {[string, string][]} conditions The same conditions for people, each with its label.
 */

/**
 * Returns the field that leaves out the messages which the source has not settled, or false if there are none.
 * @param {string} name
 * @param {{waiting?: number, at_least?: boolean}} counted
 * @param {boolean} isIntoSource
 */
function waitingField(name, counted, isIntoSource) {
  const mayWait = counted.waiting > 0 || (counted.waiting === 0 && counted.at_least);
  const number = `${counted.at_least ? "At least " : ""}${count(counted.waiting)}`;
  return (
    mayWait && {
      name: "settled",
      label: "Leave out the messages that still wait",
      type: "checkbox",
      value: isIntoSource,
      help: `${number} of them ${counted.waiting === 1 ? "is" : "are"} still in ${name}, whose consumers get those anyway.`,
    }
  );
}

/**
 * Shows what a dry run has found, and starts the replay.
 * @param {Replay} replay
 * @param {{queue?: string, exchange?: string}} target
 * @param {object} planned the response of the dry run
 */
function askToReplay({ name, url, conditions }, target, { count: counted, readers, oldest, warning }) {
  const start = transferStarter({ done: "Replayed", left: "out" });
  confirmTransfer({
    title: `Replay messages of ${name}?`,
    summary: `The search finds ${amountOf(counted, counted.messages)}.`,
    facts: [
      ...(conditions.length ? conditions : [["Conditions", "None, so all stored messages"]]),
      target.queue ? ["Copied to", target.queue] : ["Copied to the exchange", target.exchange],
      ["The copies can reach", readers.join(", ") || "No reader at present"],
    ],
    warnings: [oldest && describeOldest(oldest), warning && `Note that ${warning}.`],
    fields: [waitingField(name, counted, target.queue === name)],
    action: ({ settled }) => `Replay ${amountOf(counted, counted.messages - (settled ? counted.waiting : 0))}`,
    submit: ({ settled }, _, signal) => start(withQuery(url, { settled }), target, signal),
  });
}

/**
 * Asks for a target, and then whether to start the replay.
 * @param {Replay} replay
 */
export function replayMessages(replay) {
  openForm({
    title: `Replay messages of ${replay.name}`,
    text: "All stored messages that meet the conditions of the search are copied, also those that are not listed yet. The originals stay as they are.",
    action: "Continue",
    cancellable: true,
    fields: [
      { name: "to", label: "Target", options: { queue: "A queue or topic", exchange: "An exchange" } },
      { name: "name", label: "Target name", required: true },
    ],
    async submit({ to, name }, _, signal) {
      const target = { [to]: name };
      const planned = await request("POST", replay.url, { body: { ...target, dry_run: true, count: true }, signal });
      askToReplay(replay, target, planned);
    },
  });
}

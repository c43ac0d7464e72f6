// Moves, redrives and replays. Each is a shovel that ends by itself, and the dialog that starts one also follows it.
import { request } from "../api.js";
import { Alert, Facts, html } from "../components.js";
import { openForm, secondThoughts } from "../dialogs.js";
import { plural } from "../format.js";
import { isOutage } from "../freshness.js";
import { statusUrl } from "./shovels.js";

/** How long a dialog waits for a transfer before it leaves the rest to the list of shovels, in ms. */
const followTime = 10000;
const pollInterval = 250;

/**
 * @typedef {object} Wording
 * @property {string} done A verb, such as "Moved".
 * @property {string} left Says where the refused messages are.
 */

/**
 * Ends a transfer where it is, and returns its notification.
 * @param {string} url the path of the shovel's status
 * @param {Wording} wording
 */
async function cancel(url, { done }) {
  const refusal = await request("POST", `${url}/stop`).then(
    () => null,
    (error) => error,
  );
  const { state, forwarded } = await request("GET", url);
  const moved = `${done} ${plural(forwarded, "message")}`;
  if (state === "finished") return `It was too late to cancel. ${moved}.`;
  if (refusal) return { text: "Failed to cancel. You can stop it under Shovels.", details: [refusal.message] };

  await request("DELETE", url);
  return `Canceled. ${moved} before that, and the others stay where they were.`;
}

/**
 * Returns the notification for the status of a finished shovel.
 * @param {object} status
 * @param {Wording} wording
 */
function describeResult({ forwarded, refused, last_error, target_dropped, warning }, { done, left }) {
  const warnings = [
    refused > 0 && `It left ${plural(refused, "message")} ${left}. The last: ${last_error}.`,
    target_dropped > 0 && `The target dropped ${plural(target_dropped, "message")} at its length limit.`,
    warning && `Note that ${warning}.`,
  ];
  return { text: `${done} ${plural(forwarded, "message")}.`, warnings: warnings.filter(Boolean) };
}

/**
 * Waits for a shovel, and returns its notification. It never throws: the transfer has started, so its form must not
 * offer it again.
 * @param {{vhost: string, name: string}} started
 * @param {Wording} wording
 * @param {AbortSignal} signal that of a cancellable form; it stops the shovel
 */
async function follow(started, wording, signal) {
  const url = statusUrl(started);
  let failure;
  for (const deadline = Date.now() + followTime; Date.now() < deadline; ) {
    await new Promise((resolve) => setTimeout(resolve, pollInterval));
    const status = await request("GET", url).catch((error) => ({ error }));
    if (signal.aborted) {
      return cancel(url, wording).catch((error) => ({
        text: "Failed to cancel. See Shovels.",
        details: [error.message],
      }));
    }

    failure = status.error;
    if (status.state === "finished") return describeResult(status, wording);
    if (status.state === "blocked") {
      return `${wording.done} ${plural(status.forwarded, "message")}. The rest waits: ${status.reason}. See Shovels.`;
    }
  }

  const where = `See ${started.name} under Shovels for the progress, or to stop it.`;
  if (!failure) return { text: "The messages are on their way.", details: [where] };
  return {
    text: "It has started, but its progress is unknown. Do not start it again.",
    details: [failure.message, where],
  };
}

/**
 * Returns the function with which one dialog starts its transfer and follows it. The broker starts nothing if that
 * function repeats a request, so the user can try again after an answer was lost.
 * @param {Wording} wording
 * @returns {(url: string, body: object, signal: AbortSignal) => Promise<*>}
 */
export function transferStarter(wording) {
  const headers = { "Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") };
  return async (url, body, signal) => {
    const started = await request("POST", url, { body, headers }).catch((error) => {
      if (isOutage(error))
        error.message += " It may have started. Trying again in this dialog does not start it twice.";
      throw error;
    });
    return follow(started, wording, signal);
  };
}

/**
 * Formats a number of a TransferCount of the API, which may be a lower bound.
 * @param {{at_least?: boolean}} counted
 * @param {number} messages
 * @param {string} [noun]
 */
export const amountOf = (counted, messages, noun = "message") =>
  `${counted.at_least ? "at least " : ""}${plural(messages, noun)}`;

/**
 * Replaces a form with the question whether to start what a dry run has described.
 * @param {object} question The options of openForm, and the following.
 * @param {string} question.summary A sentence with the number.
 * @param {[string, *][]} question.facts The conditions and the readers, as items of Facts.
 * @param {(string | false | undefined)[]} question.warnings
 */
export function confirmTransfer({ summary, facts, warnings, ...form }) {
  const content = html`
    <p class="loss">${summary}</p>
    <${Facts} items=${facts} />
    ${warnings.filter(Boolean).map((warning) => html`<${Alert} tone="warning">${warning}<//>`)}`;
  openForm({
    ...form,
    cancellable: true,
    waiting: "Counting the messages…",
    text: () => secondThoughts().then(() => content),
  });
}

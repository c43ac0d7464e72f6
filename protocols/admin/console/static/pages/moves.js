// The actions that move the messages of a queue, each by a shovel that ends by itself.
import { path, request, useApi } from "../api.js";
import { Button, html } from "../components.js";
import { openForm, vhostField } from "../dialogs.js";
import { plural } from "../format.js";
import { Allowed } from "../permissions.js";
import { filterFields, filterOf } from "./message-filter.js";
import { statusUrl } from "./shovels.js";

/** How long a dialog waits for a move before it leaves the rest to the list of shovels, in ms. */
const moveWait = 10000;

/**
 * Ends a move where it is, and returns its notification.
 * @param {string} url the path of the shovel's status
 * @param {string} done
 */
async function cancelMove(url, done) {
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
 * Waits for a shovel that ends by itself, and returns its notification. It throws if messages were left behind.
 * @param {{vhost: string, name: string}} started
 * @param {string} done a verb, such as "Moved"
 * @param {string} left says where the refused messages are
 * @param {AbortSignal} signal that of a cancellable form; it stops the shovel
 */
export async function followMove(started, done, left, signal) {
  const url = statusUrl(started);
  for (const deadline = Date.now() + moveWait; Date.now() < deadline; ) {
    await new Promise((resolve) => setTimeout(resolve, 250));
    const { state, reason, forwarded, refused, last_error, target_dropped, warning } = await request("GET", url);
    if (signal.aborted) {
      const failure = (error) => ({ text: "Failed to cancel. See Shovels.", details: [error.message] });
      return cancelMove(url, done).catch(failure);
    }

    const moved = `${done} ${plural(forwarded, "message")}`;
    if (state === "blocked") return `${moved}. The rest waits: ${reason}. See Shovels.`;
    if (state !== "finished") continue;
    const dropped =
      target_dropped > 0 ? ` The target dropped ${plural(target_dropped, "message")} at its length limit.` : "";
    if (refused > 0)
      throw new Error(`${moved}, and left ${plural(refused, "message")} ${left}. The last: ${last_error}.${dropped}`);
    if (dropped) throw new Error(`${moved}.${dropped}`);
    return warning ? { text: `${moved}.`, warnings: [`Note that ${warning}.`] } : `${moved}.`;
  }
  return "The messages are on their way. See Shovels for the progress, or to stop them.";
}

/** Starts a move or a redrive, and returns its notification. */
async function runMove({ vhost, name }, verb, body, done, signal) {
  const started = await request("POST", path`queues/${vhost}/${name}/${verb}`, { body });
  return followMove(started, done, "in the queue", signal);
}

function moveMessages(queue) {
  openForm({
    title: `Move messages from ${queue.name}`,
    tenant: queue.vhost,
    text: "They keep their order, exchange and routing key. Messages that a consumer holds stay.",
    action: "Move",
    cancellable: true,
    fields: [
      { name: "target", label: "To queue", required: true },
      { ...vhostField(), value: queue.vhost },
      ...filterFields,
    ],
    submit: (v, _, signal) =>
      runMove(queue, "move", { queue: v.target, vhost: v.vhost, filter: filterOf(v) }, "Moved", signal),
  });
}

function redriveMessages(queue) {
  openForm({
    title: `Send the dead letters in ${queue.name} back`,
    text: "Each one returns only to the queue that it last came from, with its original routing key. Other messages stay.",
    action: "Send back",
    cancellable: true,
    fields: filterFields,
    submit: (v, _, signal) => runMove(queue, "redrive", { filter: filterOf(v) }, "Sent back", signal),
  });
}

function RedriveButton({ queue }) {
  const applies = useApi(path`queues/${queue.vhost}/${queue.name}/redrive`, 15000).data?.dead_letters;
  return applies && html`<${Button} icon="rewind" onClick=${() => redriveMessages(queue)}>Send dead letters back<//>`;
}

/** The buttons of a queue's page. */
export function MoveActions({ queue }) {
  return html`
    <${Allowed} vhost=${queue.vhost} read=${{ queue: queue.name }} write=${{ vhost: "" }}>
      <${RedriveButton} queue=${queue} />
      <${Button} icon="upload" onClick=${() => moveMessages(queue)}>Move<//>
    <//>`;
}

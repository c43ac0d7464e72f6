// Shovels, and the actions that move the messages of a queue.
import { hasRole, path, request, session, useApi } from "../api.js";
import { Badge, Button, Link, List, Muted, Page, html, numberColumn, vhostColumn } from "../components.js";
import { openForm, vhostField } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { count, plural } from "../format.js";
import { Allowed } from "../permissions.js";
import { inSelectedVhost, navigate, route } from "../state.js";
import { filterFields, filterOf } from "./message-filter.js";
import { createShovel, editShovel } from "./shovel-form.js";

export const statusUrl = ({ vhost, name }) => path`shovels/vhost/${vhost}/${name}`;

/** How long a dialog waits for a move before it leaves the rest to the list of shovels, in ms. */
const moveWait = 10000;

/** Starts a move or a redrive, and returns its notification. It throws if messages were left behind. */
async function runMove({ vhost, name }, verb, body, done) {
  return await followMove(await request("POST", path`queues/${vhost}/${name}/${verb}`, { body }), done, "in the queue");
}

/** Waits for a shovel that ends by itself, and returns its notification. left says where its refused messages are. */
export async function followMove(started, done, left) {
  for (const deadline = Date.now() + moveWait; Date.now() < deadline; ) {
    await new Promise((resolve) => setTimeout(resolve, 250));
    const { state, reason, forwarded, refused, last_error } = await request("GET", statusUrl(started));
    const moved = `${done} ${plural(forwarded, "message")}`;
    if (state === "blocked") return `${moved}. The rest waits: ${reason}. See Shovels.`;
    if (state !== "finished") continue;
    if (refused > 0)
      throw new Error(`${moved}, and left ${plural(refused, "message")} ${left}. The last: ${last_error}.`);
    return `${moved}.`;
  }
  return "The messages are on their way. See Shovels for the progress.";
}

function moveMessages(queue) {
  openForm({
    title: `Move messages from ${queue.name}`,
    text: "They keep their order, exchange and routing key. Messages that a consumer holds stay.",
    action: "Move",
    fields: [
      { name: "target", label: "To queue", required: true },
      { ...vhostField(), value: queue.vhost },
      ...filterFields,
    ],
    submit: (v) => runMove(queue, "move", { queue: v.target, vhost: v.vhost, filter: filterOf(v) }, "Moved"),
  });
}

function redriveMessages(queue) {
  openForm({
    title: `Send the dead letters in ${queue.name} back`,
    text: "Each one returns only to the queue that it last came from, with its original routing key. Other messages stay.",
    action: "Send back",
    fields: filterFields,
    submit: (v) => runMove(queue, "redrive", { filter: filterOf(v) }, "Sent back"),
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

function deleteShovel(s) {
  confirmDiscard({
    title: `Delete ${s.name}?`,
    vhost: s.vhost,
    action: "Delete",
    url: statusUrl(s),
    done: `Deleted ${s.name}`,
    after: () => route.get().segments.length > 1 && navigate("shovels"),
  });
}

function switchShovel(s, verb) {
  const starts = verb === "start";
  openForm({
    title: `${starts ? "Start" : "Stop"} ${s.name}?`,
    tenant: s.vhost,
    text: starts ? "It continues where it stopped." : "Its messages wait at the source.",
    action: starts ? "Start" : "Stop",
    submit: () => request("POST", `${statusUrl(s)}/${verb}`).then(() => `${starts ? "Started" : "Stopped"} ${s.name}.`),
  });
}

export function Endpoint({ shovel: s, side }) {
  const [uri, queue, exchange, topic] = ["uri", "queue", "exchange", "topic"].map((field) => s[`${side}_${field}`]);
  if (side === "dest" && s.type === "redrive") return html`<${Muted}>Where each came from<//>`;
  const [, host, vhost] = uri.match(/^\w+:\/\/([^/]*)\/?(.*)$/);
  const unnamed = s[side + "_protocol"] === "http" ? "Webhook" : "Original address";
  const name =
    s.type === "migration"
      ? "Migrated topics"
      : (queue ?? topic ?? (exchange === "" ? "Default exchange" : exchange) ?? unnamed);
  if (host)
    return html`<span class="name">${name}</span><div><${Muted}>${uri
      .replace(/\/\/.*@/, "//")
      .replace(/\?.*/, "")
      .replace(/\/REDACTED$/, "/…")}<//></div>`;
  return queue
    ? html`<${Link} to=${["queues", vhost || "/", queue]}>${queue}<//>`
    : html`<span class="name">${name}</span>`;
}

const tones = { running: "good", blocked: "bad", down: "bad", stopped: "warn" };

export function State({ shovel: s }) {
  const note = s.reason ?? (s.refused > 0 && `${plural(s.refused, "message")} left behind: ${s.last_error}`);
  return html`<${Badge} tone=${tones[s.state]}>${s.state}<//>${note && html`<div><${Muted}>${note}<//></div>`}`;
}

function DeadLetters({ shovel: s }) {
  return html`<${Link} to=${["queues", s.dead_letter_vhost, s.dead_letter_queue]}>${plural(s.dead_lettered, "dead letter")}<//>`;
}

/** The messages that did not reach the target. */
function Undelivered({ shovel: s }) {
  return html`
    ${s.dead_lettered > 0 && html`<div><${DeadLetters} shovel=${s} /></div>`}
    ${s.filtered > 0 && html`<div><${Muted}>${plural(s.filtered, "message")} filtered out<//></div>`}
    ${s.expired > 0 && html`<div><${Muted}>${plural(s.expired, "message")} expired<//></div>`}
    ${s.unroutable > 0 && html`<div><${Muted}>${plural(s.unroutable, "unroutable message")}<//></div>`}`;
}

export function Actions({ shovel: s }) {
  const own = s.user === session.get()?.name;
  if (!hasRole("administrator") && (s.remote || !(s.type === "dynamic" ? hasRole("policymaker") : own))) return null;
  return html`
    ${s.type === "dynamic" && s.state !== "finished" && html`<${Button} variant="quiet" onClick=${() => editShovel(s)}>Edit<//>`}
    ${s.state === "stopped" && (own || hasRole("administrator")) && html`<${Button} variant="quiet" icon="play" label="Start ${s.name}" onClick=${() => switchShovel(s, "start")} />`}
    ${!["stopped", "finished"].includes(s.state) && html`<${Button} variant="quiet" icon="pause" label="Stop ${s.name}" onClick=${() => switchShovel(s, "stop")} />`}
    ${s.type !== "migration" && html`<${Button} variant="quiet" icon="trash" label="Delete ${s.name}" onClick=${() => deleteShovel(s)} />`}`;
}

/** Returns how many messages wait for a shovel, or null if that is unknown. A stopped one only has those that it has collected. */
export const waiting = (s) => s.lag ?? (s.collected >= 0 ? s.collected : null);

export function Shovels() {
  const columns = [
    { title: "Name", sort: "name", cell: (s) => html`<${Link} to=${["shovels", s.vhost, s.name]}>${s.name}<//>` },
    vhostColumn(),
    { title: "From", cell: (s) => html`<${Endpoint} shovel=${s} side="src" />` },
    { title: "To", cell: (s) => html`<${Endpoint} shovel=${s} side="dest" />` },
    { title: "State", sort: "state", cell: (s) => html`<${State} shovel=${s} /><${Undelivered} shovel=${s} />` },
    numberColumn("Moved", "forwarded"),
    { ...numberColumn("Lag", "lag"), cell: (s) => count(waiting(s)) },
    { cell: (s) => html`<${Actions} shovel=${s} />` },
  ];
  return html`
    <${Page} title="Shovels" description="A shovel moves messages within the cluster, to and from another broker, or to a webhook.">
      <${List} url=${inSelectedVhost("shovels")} noun="shovels" icon="upload" columns=${columns} hint="Moves that you start on a queue's page appear here too."
        actions=${hasRole("policymaker") && html`<${Button} variant="primary" icon="plus" onClick=${createShovel}>Create shovel<//>`} />
    <//>`;
}

// The list of shovels, and the actions on one of them.
import { hasRole, path, request, session } from "../api.js";
import { Badge, Button, Link, List, Muted, Page, html, numberColumn, vhostColumn } from "../components.js";
import { openForm } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { count, plural } from "../format.js";
import { inSelectedVhost, navigate, route } from "../state.js";
import { createShovel, editShovel } from "./shovel-form.js";

export const statusUrl = ({ vhost, name }) => path`shovels/vhost/${vhost}/${name}`;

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
  const tenant = vhost || "/";
  return html`
    ${queue ? html`<${Link} to=${["queues", tenant, queue]}>${queue}<//>` : html`<span class="name">${name}</span>`}
    ${tenant !== s.vhost && html`<div><${Muted}>in the tenant ${tenant}<//></div>`}`;
}

const tones = { running: "good", blocked: "bad", down: "bad", stopped: "warn" };

export function State({ shovel: s }) {
  const losses = [
    s.target_dropped > 0 && `${plural(s.target_dropped, "message")} dropped by the target at its length limit`,
    s.refused > 0 && `${plural(s.refused, "message")} left behind: ${s.last_error}`,
  ];
  const note = s.reason ?? losses.filter(Boolean).join("; ");
  return html`<${Badge} tone=${tones[s.state]}>${s.state}<//>${note && html`<div><${Muted}>${note}<//></div>`}`;
}

function DeadLetters({ shovel: s }) {
  return html`<${Link} to=${["queues", s.dead_letter_vhost, s.dead_letter_queue]}>${plural(s.dead_lettered, "dead letter")}<//>`;
}

/** Links to the queue for the messages that a shovel does not select. */
export function OtherwiseQueue({ shovel: s, children }) {
  return html`<${Link} to=${["queues", s.dead_letter_vhost, s.otherwise_queue]}>${children}<//>`;
}

function Filtered({ shovel: s }) {
  const messages = plural(s.filtered, "message");
  return s.otherwise_queue
    ? html`<${OtherwiseQueue} shovel=${s}>${messages} sent to ${s.otherwise_queue}<//>`
    : html`<${Muted}>${messages} filtered out<//>`;
}

/** The messages that did not reach the target. */
function Undelivered({ shovel: s }) {
  return html`
    ${s.dead_lettered > 0 && html`<div><${DeadLetters} shovel=${s} /></div>`}
    ${s.filtered > 0 && html`<div><${Filtered} shovel=${s} /></div>`}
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
      <div class="shovels"><${List} url=${inSelectedVhost("shovels")} noun="shovels" icon="upload" columns=${columns} hint="Moves that you start on a queue's page appear here too."
        actions=${hasRole("policymaker") && html`<${Button} variant="primary" icon="plus" onClick=${createShovel}>Create shovel<//>`} /></div>
    <//>`;
}

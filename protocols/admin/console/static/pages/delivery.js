// The parts of a queue's page that concern pausing and the settings of delivery.
import { path, request } from "../api.js";
import { Badge, Button, Muted, html } from "../components.js";
import { openForm } from "../dialogs.js";
import { bytes, count, duration } from "../format.js";

/** Formats a duration without dropping a fraction of a second. */
const milliseconds = (ms) => (ms % 1000 === 0 ? duration(ms) : `${count(ms)} ms`);

function togglePause({ vhost, name, paused }) {
  openForm({
    title: `${paused ? "Resume" : "Pause"} ${name}?`,
    text: paused
      ? "Its consumers receive messages again."
      : "Its consumers stay connected but receive nothing until it is resumed. Publishes, acknowledgements, TTLs and length limits continue.",
    action: paused ? "Resume" : "Pause",
    async submit() {
      await request("POST", path`queues/${vhost}/${name}/${paused ? "resume" : "pause"}`);
      return `${paused ? "Resumed" : "Paused"} ${name}.`;
    },
  });
}

export function PauseButton({ queue }) {
  return html`<${Button} icon=${queue.paused ? "play" : "pause"} onClick=${() => togglePause(queue)}>${queue.paused ? "Resume" : "Pause"}<//>`;
}

const limitIgnored = "Does not apply: only the queue that owns the topic may refuse publishes";

export function DeliveryBadges({ queue }) {
  return html`
    ${queue.state === "blocked" && html`<${Badge} tone="bad" title="Some of its messages are lost; see the Cluster page">blocked<//>`}
    ${queue.full && html`<${Badge} tone="warn" title="Its length limit refuses publishes">full<//>`}
    ${queue.paused && html`<${Badge} tone="warn" title="Delivery is paused">paused<//>`}
    ${queue.length_limit_ignored && html`<${Badge} tone="warn" title=${limitIgnored}>limit ignored<//>`}
    ${queue.order_by && html`<${Badge} title="Ordered by ${queue.order_by}">ordered<//>`}
    ${queue.delayed_retry && html`<${Badge} title="Retries wait at least ${milliseconds(queue.delayed_retry.min)}">delayed retry<//>`}`;
}

/** Returns the item of Stats for delayed messages, if the queue can have any. */
export function delayedStat({ delayed_retry, messages_delayed }) {
  return (delayed_retry || messages_delayed > 0) && ["Delayed", count(messages_delayed), "waiting for a retry"];
}

/** Returns the item of Stats for the dead letters that wait for their target, if there are any. */
export function deadLetterStat({ messages_dead_lettering: waiting }) {
  return waiting > 0 && ["Dead letters", count(waiting), "wait for their target, and count as unacknowledged"];
}

/** Formats the value of an element of effective_settings. */
function settingText({ value, unit }) {
  if (typeof value === "boolean") return value ? "Yes" : "No";
  if (typeof value !== "number") return value || '""';
  if (value < 0) return "Unlimited";
  if (unit === "ms") return milliseconds(value);
  return unit === "bytes" ? bytes(value) : count(value);
}

/** Returns the items of Facts for a queue's effective settings. */
export function deliveryFacts(queue) {
  return [
    queue.length_limit_ignored && ["Length limit", limitIgnored],
    ...queue.effective_settings.map((s) => [s.title, html`${settingText(s)} <${Muted}>${s.source}<//>`]),
  ];
}

// The parts of a queue's page that concern pausing, delayed retry and order by key.
import { path, request } from "../api.js";
import { Badge, Button, html } from "../components.js";
import { openForm } from "../dialogs.js";
import { count } from "../format.js";

const retried = { all: "Returned and failed messages", returned: "Returned messages", failed: "Failed messages" };

const orderedBy = ({ order_by }) => (order_by === "key" ? "key" : `header ${order_by.slice("header:".length)}`);
const retryDelay = ({ min, max, multiplier }) =>
  min === max || multiplier === 1
    ? `${count(min)} ms`
    : `${count(min)} to ${count(max)} ms${multiplier ? `, multiplied by ${multiplier}` : ""}`;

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
    ${queue.order_by && html`<${Badge} title="Ordered by ${orderedBy(queue)}">ordered<//>`}
    ${queue.delayed_retry && html`<${Badge} title="Retries wait ${retryDelay(queue.delayed_retry)}">delayed retry<//>`}`;
}

/** Returns the item of Stats for delayed messages, if the queue can have any. */
export function delayedStat({ delayed_retry, messages_delayed }) {
  return (delayed_retry || messages_delayed > 0) && ["Delayed", count(messages_delayed), "waiting for a retry"];
}

/** Returns the items of Facts for a queue's delivery settings. */
export function deliveryFacts(queue) {
  const retry = queue.delayed_retry;
  return [
    queue.length_limit_ignored && ["Length limit", limitIgnored],
    queue.order_by && ["Ordered by", orderedBy(queue)],
    retry && ["Delayed retry", `${retried[retry.type]} wait ${retryDelay(retry)}`],
  ];
}

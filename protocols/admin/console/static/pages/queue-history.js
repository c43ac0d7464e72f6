// The last hour of a queue, as its leader keeps it.
import { useApi } from "../api.js";
import { Chart } from "../chart.js";
import { html } from "../components.js";
import { bytes, duration, rate } from "../format.js";

const depths = [
  { label: "Ready", color: "accent", value: (p) => p.messages_ready },
  { label: "Unacknowledged", color: "warn", value: (p) => p.messages_unacknowledged },
];
const rates = [
  { label: "Published", color: "accent", value: (p) => p.publish_rate },
  { label: "Delivered", color: "amqp", value: (p) => p.deliver_rate },
  { label: "Acknowledged", color: "good", value: (p) => p.ack_rate },
  { label: "Rejected", color: "bad", value: (p) => p.reject_rate },
];

/** Returns the item of Stats with the age and size of a queue's backlog. */
export function backlogStat(queue) {
  return [
    "Oldest message",
    duration(queue.head_message_timestamp ? queue.oldest_message_age_ms : null),
    `${bytes(queue.message_bytes)} queued`,
  ];
}

export function QueueHistory({ url }) {
  const points = useApi(url + "/history").data ?? [];
  const seconds = Math.max((points.at(-1)?.timestamp - points[0]?.timestamp) / 1000 || 0, 60);
  return html`
    <div class="columns">
      <${Chart} title="Queued messages" points=${points} seconds=${seconds} series=${depths} />
      <${Chart} title="Message rates" points=${points} seconds=${seconds} series=${rates} format=${rate} />
    </div>`;
}

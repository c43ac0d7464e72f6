// The lists of queues and topics, and the actions on one of them.
import { path, withQuery } from "../api.js";
import { Badge, Button, Link, List, Page, html, numberColumn, vhostColumn, wide } from "../components.js";
import { openForm, vhostField } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { bytes, duration, rate, retention } from "../format.js";
import { create, createAll } from "../objects.js";
import { Allowed, AllowedToCreate } from "../permissions.js";
import { inSelectedVhost, navigate } from "../state.js";
import { DeliveryBadges } from "./delivery.js";

const isClassic = (values) => values.type === "classic";
const isQueue = (values) => values.type !== "stream";
const hasLimit = (values) => isQueue(values) && Boolean(values["x-max-length"] || values["x-max-length-bytes"]);
const hasRetryDelay = (values) => Boolean(values["x-delayed-retry-min"]);
const whole = { type: "number", min: 0 };

// The fields that stand for an argument of the same name.
const argumentFields = [
  { name: "x-max-length", label: "Maximum messages", section: "Limits", ...whole, when: isQueue },
  { name: "x-max-length-bytes", label: "Maximum size", section: "Limits", type: "size", placeholder: "100 MiB" },
  {
    name: "x-message-ttl",
    label: "Message lifetime",
    section: "Limits",
    type: "duration",
    placeholder: "30s, 5m or 1d",
    when: isQueue,
  },
  {
    name: "x-overflow",
    label: "When it is full",
    section: "Limits",
    options: { "": "Drop the oldest", "reject-publish": "Refuse publishes" },
    when: hasLimit,
  },
  {
    name: "deadLetters",
    label: "Send dead letters to",
    section: "Dead letters",
    options: { "": "Nowhere", queue: "A queue", exchange: "An exchange" },
    when: isQueue,
  },
  {
    name: "deadLetterQueue",
    label: "Dead-letter queue",
    section: "Dead letters",
    type: "name",
    required: true,
    help: "It is created if it is missing.",
    check: (value, v) => value === v.name && "A queue cannot be its own dead-letter queue.",
    when: (v) => isQueue(v) && v.deadLetters === "queue",
  },
  {
    name: "x-dead-letter-exchange",
    label: "Dead-letter exchange",
    section: "Dead letters",
    required: true,
    when: (v) => isQueue(v) && v.deadLetters === "exchange",
  },
  {
    name: "x-dead-letter-routing-key",
    label: "Dead-letter routing key",
    section: "Dead letters",
    placeholder: "That of the message",
    when: (v) => isQueue(v) && v.deadLetters === "exchange",
  },
  {
    name: "x-delayed-retry-min",
    label: "Retry delay",
    section: "Retries",
    type: "duration",
    placeholder: "30s, 5m or 1d",
    when: isQueue,
  },
  {
    name: "x-delayed-retry-max",
    label: "Longest delay",
    section: "Retries",
    type: "duration",
    placeholder: "30s, 5m or 1d",
    when: (v) => isQueue(v) && hasRetryDelay(v),
  },
  {
    name: "x-delivery-limit",
    label: "Retries before a dead letter",
    section: "Retries",
    ...whole,
    placeholder: "20",
    when: (v) => v.type === "quorum",
  },
];

/** Returns the queue arguments of the form's named fields. */
function argumentsOf(values) {
  const isGiven = ({ name, when }) => (when?.(values) ?? true) && (values[name] ?? "") !== "";
  const given = argumentFields.filter((field) => field.name.startsWith("x-") && isGiven(field));
  const args = Object.fromEntries(
    given.map(({ name, type }) => [name, type === "number" ? Number(values[name]) : values[name]]),
  );

  if (args["x-delayed-retry-min"] > 0) args["x-delayed-retry-type"] = "all";
  if (isQueue(values) && values.deadLetters === "queue")
    Object.assign(args, { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": values.deadLetterQueue });
  if (!isClassic(values)) args["x-queue-type"] = values.type;
  return args;
}

/** Returns the step of createAll for a queue. */
function queueStep(vhost, name, body) {
  const url = path`queues/${vhost}/${name}`;
  return { url, body, label: `The queue ${name}`, undo: `${url}?if-empty=true&if-unused=true` };
}

function createQueue() {
  openForm({
    title: "Create a queue",
    action: "Create",
    fields: [
      { name: "name", label: "Name", type: "name", required: true },
      vhostField(),
      {
        name: "type",
        label: "Type",
        options: { classic: "Classic", quorum: "Quorum", stream: "Stream" },
        help: (v) => isClassic(v) && "Only a quorum queue limits the number of retries.",
      },
      { name: "durable", label: "Durable", type: "checkbox", value: true, when: isClassic },
      { name: "auto_delete", label: "Delete after the last consumer leaves", type: "checkbox", when: isClassic },
      ...argumentFields,
      {
        name: "args",
        label: "Arguments",
        type: "json",
        placeholder: '{"x-single-active-consumer": true}',
        help: "Any others, as JSON.",
      },
    ],
    async submit(values) {
      const { name, vhost, durable, auto_delete, args } = values;
      const named = argumentsOf(values);
      const repeated = Object.keys(named).find((key) => key in args);
      if (repeated) throw new Error(`Arguments has ${repeated}, which another field sets too.`);

      const flags = isClassic(values) ? { durable, auto_delete: Boolean(auto_delete) } : { durable: true };
      const steps = [queueStep(vhost, name, { ...flags, arguments: { ...args, ...named } })];
      if (isQueue(values) && values.deadLetters === "queue")
        steps.unshift({ ...queueStep(vhost, values.deadLetterQueue, { durable: true }), reuse: true });
      await createAll(steps);
      return `Created queue ${name}.`;
    },
  });
}

/**
 * Reports whether a queue has messages that can be purged or moved; those of an exclusive one belong to its connection.
 * A busy queue counts, so that its buttons do not come and go.
 */
export const hasBacklog = (queue) =>
  !queue.exclusive &&
  queue.type !== "stream" &&
  (queue.messages_ready > 0 ||
    queue.messages_delayed > 0 ||
    queue.messages_dead_lettering > 0 ||
    queue.message_stats?.publish_details?.rate > 0);

export function purgeQueue({ vhost, name }) {
  confirmDiscard({
    title: `Purge ${name}?`,
    vhost,
    action: "Purge",
    url: path`queues/${vhost}/${name}/contents`,
    done: `Purged ${name}`,
  });
}

/** Deletes a queue or topic. list is "queues" or "topics". */
function deleteFrom(list, { vhost, name }, leavePage) {
  confirmDiscard({
    title: `Delete ${name}?`,
    vhost,
    text: "This cannot be undone.",
    action: "Delete",
    url: path`${list}/${vhost}/${name}`,
    done: `Deleted ${name}`,
    after: () => leavePage && navigate(list),
  });
}

export const deleteQueue = (queue, leavePage) => deleteFrom("queues", queue, leavePage);
export const deleteTopic = (topic, leavePage) => deleteFrom("topics", topic, leavePage);

export function QueueFeatures({ queue }) {
  return html`
    <span class="badges">
      <${Badge}>${queue.name.startsWith("$share/") ? "share group" : queue.type}<//>
      ${!queue.durable && html`<${Badge} tone="warn" title="Declared as non-durable">transient<//>`}
      ${queue.exclusive && html`<${Badge}>exclusive<//>`}
      ${queue.auto_delete && html`<${Badge}>auto-delete<//>`}
      <${DeliveryBadges} queue=${queue} />
      ${queue.policy && html`<${Badge} tone="accent" title="Policy">${queue.policy}<//>`}
    </span>`;
}

/** The node that leads a queue or topic. */
export function Leader({ of }) {
  if (of.state === "down") return html`<${Badge} tone="bad" title="Its leader is not available">down<//>`;
  if (of.placement) return html`<span title="Each partition has its own leader">${of.placement}</span>`;
  return html`<span class="text-nowrap">${of.leader}</span>`;
}

const leaderColumn = { title: "Leader", sort: "leader", cell: (row) => html`<${Leader} of=${row} />` };

export function Queues() {
  const columns = [
    { title: "Name", sort: "name", cell: (q) => html`<${Link} to=${["queues", q.vhost, q.name]}>${q.name}<//>` },
    vhostColumn(),
    { title: "Type", wide: true, cell: (q) => html`<${QueueFeatures} queue=${q} />` },
    wide(leaderColumn),
    numberColumn("Ready", "messages_ready"),
    numberColumn("Unacked", "messages_unacknowledged"),
    wide(numberColumn("On disk", "disk_bytes", bytes)),
    wide(numberColumn("Consumers", "consumers")),
    wide(numberColumn("Publish", "message_stats.publish_details.rate", rate)),
    wide(numberColumn("Deliver", "message_stats.deliver_get_details.rate", rate)),
    {
      cell: (q) => html`
        ${hasBacklog(q) && html`<${Allowed} vhost=${q.vhost} read=${{ queue: q.name }}><${Button} variant="quiet" icon="eraser" label="Purge ${q.name}" onClick=${() => purgeQueue(q)} /><//>`}
        ${!q.exclusive && html`<${Allowed} vhost=${q.vhost} configure=${{ queue: q.name }}><${Button} variant="quiet" icon="trash" label="Delete ${q.name}" onClick=${() => deleteQueue(q)} /><//>`}`,
    },
  ];
  return html`
    <${Page} title="Queues" description="Consumers of a queue share its messages, whichever protocol they use."
      actions=${html`<${AllowedToCreate}><${Button} variant="primary" icon="plus" onClick=${createQueue}>Create queue<//><//>`}>
      <${List} url=${inSelectedVhost("queues")} noun="queues" icon="layers" hint="Create one here, or declare one from a client." columns=${columns} />
    <//>`;
}

function createTopic() {
  const day = 86400e3;
  openForm({
    title: "Create a topic",
    action: "Create",
    fields: [
      { name: "name", label: "Name", type: "name", required: true },
      vhostField(),
      { name: "partitions", label: "Partitions", type: "number", value: "1", required: true },
      {
        name: "placement",
        label: "Placement",
        value: "",
        options: { "": "Default", single: "One leader", spread: "Spread over the nodes" },
      },
      {
        name: "keep",
        label: "Retention",
        value: String(7 * day),
        options: {
          [day / 24]: "1 hour",
          [day]: "1 day",
          [7 * day]: "7 days",
          [30 * day]: "30 days",
          "-1": "Unlimited",
        },
      },
    ],
    async submit({ name, vhost, partitions, placement, keep }) {
      const body = { partitions: Number(partitions), placement: placement || undefined, retention_ms: Number(keep) };
      await create(path`topics/${vhost}/${name}`, body);
      return `Created topic ${name}.`;
    },
  });
}

export function deleteSettled({ vhost, name }) {
  confirmDiscard({
    title: `Delete the acknowledged messages of ${name}?`,
    vhost,
    action: "Delete acknowledged",
    // Readers lose messages only after the dialog has named them.
    url: (shown) => withQuery(path`topics/${vhost}/${name}/settled`, { force: shown?.dependents.length > 0 }),
    done: `Freed space in ${name}`,
  });
}

/** The size of a log and the age of its oldest message, as an item of Stats. */
export function spaceStat({ disk_bytes, bucket_bytes, oldest_record_age_ms: age }) {
  const notes = [bucket_bytes > 0 && `${bytes(bucket_bytes)} in the bucket`, age > 0 && `oldest: ${duration(age)}`];
  return ["On disk", bytes(disk_bytes), notes.filter(Boolean).join(", ")];
}

export function TopicKind({ topic }) {
  if (topic.kind !== "plain")
    return html`<${Badge} tone="mqtt" title="Stores messages for MQTT subscribers">MQTT subscription<//>`;
  return topic.queue ? html`<${Badge} tone="amqp">queue<//>` : html`<${Badge} tone="kafka">topic<//>`;
}

export function Topics() {
  const columns = [
    {
      title: "Name",
      sort: "name",
      cell: (t) => html`<${Link} to=${["topics", t.vhost, t.name]} query=${{ kind: t.kind }}>${t.name}<//>`,
    },
    vhostColumn(),
    { title: "Created as", wide: true, cell: (t) => html`<${TopicKind} topic=${t} />` },
    wide(leaderColumn),
    { title: "Retention", wide: true, sort: "retention_ms", cell: (t) => retention(t) },
    wide(numberColumn("Partitions", "partitions")),
    numberColumn("Messages in log", "messages"),
    wide(numberColumn("On disk", "disk_bytes", bytes)),
    wide(numberColumn("Oldest", "oldest_record_age_ms", (ms) => (ms ? duration(ms) : ""))),
    wide(numberColumn("Publish", "publish_rate", rate)),
    {
      cell: (t) =>
        t.kind === "plain" &&
        !t.queue &&
        html`<${Allowed} vhost=${t.vhost} configure=${{ topic: t.name }}><${Button} variant="quiet" icon="trash" label="Delete ${t.name}" onClick=${() => deleteTopic(t)} /><//>`,
    },
  ];
  return html`
    <${Page} title="Topics" description="Every queue, Kafka topic and stored MQTT subscription is a log."
      actions=${html`<${AllowedToCreate}><${Button} variant="primary" icon="plus" onClick=${createTopic}>Create topic<//><//>`}>
      <${List} url=${inSelectedVhost("topics")} noun="topics" icon="scroll-text" hint="Create one here, or produce to one from a Kafka client."
        columns=${columns} rowKey=${(t) => t.id} />
    <//>`;
}

// The page of one queue or topic: its log, and the groups of all protocols that read it.
import { hasRole, path, request, useApi, withQuery } from "../api.js";
import { Chart, useSamples } from "../chart.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Facts,
  Link,
  Loaded,
  Muted,
  Page,
  Pairs,
  Protocol,
  Scroller,
  Stats,
  Table,
  Tabs,
  html,
  numberColumn,
} from "../components.js";
import { openForm } from "../dialogs.js";
import { filterID, logID } from "../flow/model.js";
import { bytes, count, plural, rate, retention, sum } from "../format.js";
import { Allowed, useAllowed } from "../permissions.js";
import { route } from "../state.js";
import { PauseButton, deadLetterStat, delayedStat, deliveryFacts } from "./delivery.js";
import { Bindings } from "./exchanges.js";
import { FlowLink } from "./flow.js";
import { MessageBrowser, publishMessage } from "./messages.js";
import { QueueHistory, backlogStat } from "./queue-history.js";
import {
  Leader,
  QueueFeatures,
  TopicKind,
  deleteQueue,
  deleteSettled,
  deleteTopic,
  hasBacklog,
  purgeQueue,
  spaceStat,
} from "./queues.js";
import { rewindGroup, rewindObstacle } from "./rewind.js";
import { TopicSettings } from "./topic-settings.js";
import { MoveActions } from "./moves.js";
import { WaitingForTransaction } from "./transactions.js";
import { MessageSearch } from "./search.js";

const refreshInterval = 2000;
const groupKinds = {
  queue: "Queue",
  share: "Share group",
  route: "Route",
  replay: "Stream consumer",
  kafka: "Kafka consumer group",
};
const seriesColors = { queue: "amqp", share: "accent", route: "good", replay: "amqp", kafka: "kafka" };

const groupKey = (group) =>
  [group.kind, group.topic_kind, group.name, group.kind === "replay" && group.consumers[0].connection_name].join("\0");
const logLength = (partitions) => sum(partitions, (p) => p.end_offset - p.start_offset);

/** Draws a log from its oldest to its newest message, divided at a group's position. */
export function PositionBar({ length, lag, unacked = 0 }) {
  const parts = [
    ["done", length - lag, "consumed"],
    ["unacked", unacked, "unacknowledged"],
    ["waiting", lag - unacked, "waiting"],
  ].filter(([, n]) => n > 0);
  const label = parts.map(([, n, text]) => `${count(n)} ${text}`).join(", ") || "empty";
  return html`<div class="position" role="img" aria-label=${label} title=${label}>${parts.map(([name, n]) => html`<i key=${name} class=${name} style=${{ flexGrow: n }} />`)}</div>`;
}

function ConsumerRow({ consumer: c }) {
  const details = [
    c.user_provided_name,
    c.user,
    c.peer_host,
    c.prefetch_count && `prefetch ${count(c.prefetch_count)}`,
    c.partitions && `partition ${c.partitions.join(", ")}`,
    c.waiting && "waiting",
  ];
  return html`
    <tr class="consumer">
      <td><${Protocol} name=${c.protocol} />${c.connection_name ? html`<${Link} to=${["connections", c.connection_name]}>${c.name}<//>` : c.name}</td>
      <td class="wide" colspan="3"><${Muted}>${details.filter(Boolean).join(" · ")}<//></td>
      <td class="text-end wide"><${Muted}>${count(c.messages_unacknowledged)}<//></td>
      <td />
    </tr>`;
}

/** Formats the position of a group in one partition. */
export const committedOffset = (partition) => (partition?.no_commit ? "No commit" : count(partition?.committed_offset));

/** Says in how many partitions a Kafka group has no offset, if there are any. All their messages are in its lag. */
export const withoutCommit = (partitions) => partitions > 0 && `${plural(partitions, "partition")} without a commit`;

/** Says how many messages were deleted before a Kafka group had read them, if there are any. They are not in its lag. */
export function missedMessages(partitions) {
  const missed = sum(partitions, (p) => p.missed ?? 0);
  return missed > 0 && `${plural(missed, "message")} deleted unread`;
}

function GroupRows({ log, group, exclusive }) {
  const { partitions, kind } = group;
  const page = {
    kafka: ["groups", log.vhost, group.name],
    share: ["queues", log.vhost, group.name],
    route: ["routes"],
  }[kind];
  const hasPosition = kind === "kafka" || kind === "queue" || kind === "share";
  const obstacle = rewindObstacle({
    exclusive,
    members: kind === "kafka" ? group.members : 0,
    isEmpty: logLength(partitions) === 0,
  });
  const hidden = group.members - group.consumers.length;
  const uncommitted = withoutCommit(partitions.filter((p) => p.no_commit).length);
  return html`
    <tbody>
      <tr class="group">
        <td>
          <strong>${page ? html`<${Link} to=${page}>${group.name}<//>` : group.name}</strong>
          <small>
            ${groupKinds[kind]} · ${group.members ? plural(group.members, "consumer") : "no consumers"}${hidden > 0 && ` (${count(hidden)} not shown)`}
            ${group.topic_kind !== log.kind && html`<span title="Shared MQTT subscriptions to this name read a copy of the messages, with its own offsets."> · own log</span>`}
          </small>
          ${[uncommitted, missedMessages(partitions)].filter(Boolean).map((note) => html`<small>${note}</small>`)}
        </td>
        <td class="w-25 wide"><${PositionBar} length=${logLength(partitions)} lag=${group.lag} unacked=${group.messages_unacknowledged} /></td>
        <td class="text-end wide" title=${partitions.map((p) => `partition ${p.partition}: ${committedOffset(p)}`).join("\n")}>
          ${partitions.length > 1 ? html`<${Muted}>${plural(partitions.length, "partition")}<//>` : committedOffset(partitions[0])}
        </td>
        <td class="text-end lag"><strong>${count(partitions.length ? group.lag : null)}</strong></td>
        <td class="text-end wide">${count(kind === "kafka" || kind === "replay" ? null : group.messages_unacknowledged)}</td>
        <td class="text-end">
          ${
            hasPosition &&
            html`
            <${Allowed} vhost=${log.vhost} ...${kind === "kafka" ? { read: { group: group.name, topic: log.name } } : { read: { queue: group.name }, configure: { queue: group.name } }}>
              <${Button} icon="rewind" label="Rewind ${group.name}" disabled=${Boolean(obstacle)}
                onClick=${() => rewindGroup({ vhost: log.vhost, name: group.name, kafka: kind === "kafka", topic: kind === "kafka" ? log.name : undefined, consumers: group.members })}>Rewind<//>
              ${obstacle && html`<small>${obstacle}</small>`}
            <//>`
          }
        </td>
      </tr>
      ${group.consumers.map((consumer) => html`<${ConsumerRow} consumer=${consumer} />`)}
    </tbody>`;
}

function Groups({ log, exclusive }) {
  const legend = html`
    <ul class="legend p-0">
      <li><i class="done" />Consumed</li><li><i class="unacked" />Unacknowledged</li><li><i class="waiting" />Waiting</li>
    </ul>`;
  const groups = log.group_details.toSorted(
    (a, b) => Object.keys(groupKinds).indexOf(a.kind) - Object.keys(groupKinds).indexOf(b.kind),
  );
  return html`
    <${Card} title="Consumers of this log" note="Each group has its own position. Consumers within a group share its messages." actions=${legend}>
      ${
        log.state === "down"
          ? html`<${Empty} title="The leader is not available" />`
          : groups.length === 0
            ? html`<${Empty} icon="users-round" title="No consumers">The consumers of all protocols appear here.<//>`
            : html`
        <${Scroller}>
          <table class="table groups">
            <thead>
              <tr>
                <th>Group and consumers</th><th class="wide">Oldest to newest</th><th class="text-end wide">Position</th><th class="text-end">Lag</th>
                <th class="text-end wide">Unacked</th><th><span class="visually-hidden">Actions</span></th>
              </tr>
            </thead>
            ${groups.map((group) => html`<${GroupRows} key=${groupKey(group)} log=${log} group=${group} exclusive=${exclusive} />`)}
          </table>
        <//>`
      }
      ${log.omitted_groups > 0 && html`<div class="card-footer">${plural(log.omitted_groups, "more group")} not shown</div>`}
    <//>`;
}

function sampleLog(log) {
  return {
    rate: log.publish_rate,
    lag: Object.fromEntries(log.group_details.map((group) => [groupKey(group), group.lag])),
  };
}

/** The charts that start when the page is opened. A queue's history has the publish rate already. */
function Charts({ log, points, isQueue }) {
  const spare = ["accent", "good", "warn", "bad", "muted"];
  const used = new Set();
  const lag = log.group_details.slice(0, 5).map((group) => {
    const color = [seriesColors[group.kind], ...spare].find((name) => !used.has(name));
    used.add(color);
    return { label: group.name, color, value: (point) => point.lag[groupKey(group)] };
  });
  const seconds = Math.max((points.at(-1)?.timestamp - points[0]?.timestamp) / 1000 || 0, 60);
  return html`
    <div class="columns">
      <${Chart} title="Lag by group" points=${points} seconds=${seconds} series=${lag} />
      ${!isQueue && html`<${Chart} title="Publish rate" points=${points} seconds=${seconds} format=${rate} series=${[{ label: "Published", color: "accent", value: (p) => p.rate }]} />`}
    </div>`;
}

function Settings({ log, queue }) {
  const partitions = [
    { title: "Partition", cell: (p) => p.partition },
    numberColumn("First offset", "start_offset"),
    numberColumn("Next offset", "end_offset"),
    { title: "Messages", numeric: true, cell: (p) => count(p.end_offset - p.start_offset) },
  ];
  if (log.placement)
    partitions.push({ title: "Leader", cell: (p) => p.leader }, numberColumn("Data group", "data_group"));
  const group = !log.placement && log.data_group;
  const { names } = queue ?? log;
  const name = (text) => text && html`<code>${text}</code>`;
  return html`
    <div class="columns">
      <${Card} title="Settings">
        <${Facts} items=${[
          ["Tenant", log.vhost],
          ["AMQP name", name(names.amqp)],
          [
            "MQTT topic",
            names.mqtt &&
              html`${name(names.mqtt)} <${Muted}>${log.receives_mqtt ? "is received" : "is not received"}<//>`,
          ],
          ["MQTT subscription", name(names.mqtt_subscription)],
          ["Kafka topic", name(names.kafka)],
          ["Storage", log.durable ? "Durable" : "Memory only"],
          ["Leader", html`<${Leader} of=${log} />`],
          group && ["Data group", group],
          group && [
            "Replicas",
            log.members.map((name) => (log.online.includes(name) ? name : `${name} (down)`)).join(", "),
          ],
          ["Retention", html`${retention(log)} <${Muted}>${log.retention_ms_source} ${log.retention_ms_policy}<//>`],
          [
            "Retention size",
            html`${log.retention_bytes < 0 ? "Unlimited" : bytes(log.retention_bytes)} <${Muted}>${log.retention_bytes_source} ${log.retention_bytes_policy}<//>`,
          ],
          ...(queue ? deliveryFacts(queue) : []),
          queue && ["Arguments", html`<${Pairs} of=${queue.arguments} />`],
          queue && ["Policy", queue.policy],
          queue && ["Operator policy", queue.operator_policy],
          queue && ["Effective policy", html`<${Pairs} of=${queue.effective_policy_definition} />`],
          queue && ["Owner", queue.owner_pid_details?.name],
          ["Topic ID", html`<code>${log.id}</code>`],
        ]} />
      <//>
      <${Card} title="Partitions"><${Table} columns=${partitions} rows=${log.partition_details} /><//>
    </div>`;
}

/** Says that MQTT publishes to the log's name do not reach it, and lets an administrator change that. */
function NotReceivingMQTT({ log }) {
  if (!log.names.mqtt || log.receives_mqtt) return null;
  const turnOn = () =>
    openForm({
      title: `Receive the MQTT topic ${log.name}?`,
      text: "Its readers then get those messages, unless their MQTT rules deny the topic. This cannot be undone.",
      action: "Receive",
      submit: () =>
        request("PUT", path`topics/${log.vhost}/${log.name}/receive-mqtt`).then(
          () => `${log.name} receives its MQTT topic.`,
        ),
    });
  return html`
    <p class="mb-0">
      <${Muted}>It does not receive the MQTT topic of its name, because its creator could not subscribe to that. <//>
      ${hasRole("administrator") && html`<${Button} onClick=${turnOn}>Receive MQTT topic<//>`}
    </p>`;
}

function LogPage({ vhost, name, kind, parent }) {
  const url = path`logs/${vhost}/${name}`;
  const result = useApi(withQuery(url, { kind }), refreshInterval);
  const log = result.data;
  const down = log?.state === "down";
  const isShare = name.startsWith("$share/");
  const queueURL = path`queues/${vhost}/${name}`;
  const ownGroup = log?.group_details.find((group) => group.name === name && ["queue", "share"].includes(group.kind));
  const queue = useApi(isShare || ownGroup || log?.queue ? queueURL : null).data;
  const hasDepth = queue && queue.type !== "stream";
  const unacked = ownGroup?.messages_unacknowledged ?? queue?.messages_unacknowledged;
  const ready = ownGroup ? Math.max(ownGroup.lag - unacked - (queue?.messages_delayed ?? 0), 0) : queue?.messages_ready;
  const points = useSamples(log, sampleLog);
  const exclusive = Boolean(queue?.exclusive); // only its own connection may read or change it
  const readable =
    useAllowed({ vhost, read: log && (log.kind === "filter" ? { mqtt: log.name } : { topic: log.name }) }) &&
    !exclusive;
  const backlog = hasDepth && hasBacklog({ ...queue, messages_ready: ready });
  const hasDeadLetters = queue?.effective_settings.some((setting) => setting.name === "dead-letter-exchange");
  const statesUrl = withQuery(`${url}/states`, { kind });
  const progress = [log?.messages, ownGroup?.lag, unacked, queue?.messages_delayed].join();
  const shareGroups =
    log?.group_details.filter(
      (group) => group.topic_kind === "plain" && ["queue", "share", "route"].includes(group.kind),
    ) ?? [];
  const hasSettled =
    !exclusive &&
    log?.kind === "plain" &&
    shareGroups.length > 0 &&
    shareGroups.every((group) => group.lag < log.messages);

  const actions =
    log &&
    html`
    <${FlowLink} vhost=${vhost} id=${log.kind === "filter" && !isShare ? filterID(name) : logID(name)} />
    ${log.kind === "plain" && html`<${Allowed} vhost=${vhost} write=${{ exchange: "amq.default" }}><${Button} variant="primary" icon="send" onClick=${() => publishMessage({ vhost, queue: log.name })}>Publish<//><//>`}
    ${hasDepth && !exclusive && html`<${Allowed} vhost=${vhost} configure=${{ queue: name }}><${PauseButton} queue=${queue} /><//>`}
    ${backlog && html`<${MoveActions} queue=${queue} />`}
    ${backlog && html`<${Allowed} vhost=${vhost} read=${{ queue: name }}><${Button} icon="eraser" onClick=${() => purgeQueue({ ...queue, messages_ready: ready })}>Purge<//><//>`}
    ${hasSettled && html`<${Allowed} vhost=${vhost} configure=${{ topic: log.name }}><${Button} icon="eraser" onClick=${() => deleteSettled(log)}>Free space<//><//>`}
    ${(queue ? !exclusive : log.kind === "plain" && !log.queue) && html`<${Allowed} vhost=${vhost} configure=${queue ? { queue: name } : { topic: name }}><${Button} icon="trash" onClick=${() => (queue ? deleteQueue(queue, true) : deleteTopic(log, true))}>Delete<//><//>`}`;
  const badges =
    log &&
    html`${queue ? html`<${QueueFeatures} queue=${queue} />` : html`<${TopicKind} topic=${log} />`}<${Badge} title="Tenant">tenant ${vhost}<//>
    ${log.state === "down" ? html`<${Leader} of=${log} />` : html`<${Badge} title="Leader">${log.placement ?? `leader ${log.leader}`}<//>`}`;
  return html`
    <${Page} title=${name} parent=${parent} badges=${badges} actions=${actions}>
      <${Loaded} result=${result}>${() => html`
        <${WaitingForTransaction} open=${log.open_transaction} />
        <${NotReceivingMQTT} log=${log} />
        <${Stats} items=${[
          hasDepth && ["Ready", count(ready), "waiting for a consumer"],
          hasDepth && delayedStat(queue),
          hasDepth && [
            "Unacknowledged",
            count(unacked),
            `${rate(queue.message_stats?.ack_details.rate)} acknowledged, ${rate(queue.message_stats?.reject_details?.rate)} rejected, ${rate(queue.message_stats?.redeliver_details.rate)} redelivered`,
          ],
          hasDepth && deadLetterStat(queue),
          hasDepth && backlogStat(queue),
          [
            "Publish rate",
            rate(log.publish_rate),
            queue
              ? `${rate(queue.message_stats?.deliver_get_details.rate)} delivered`
              : plural(log.partitions, "partition"),
          ],
          [
            "Consumers",
            count(down ? null : sum(log.group_details, (group) => group.members)),
            `in ${plural(log.group_details.length, "group")}`,
          ],
          ["Messages in log", count(log.messages), `retention: ${retention(log).toLowerCase()}`],
          spaceStat(log),
        ]} />
        <${Tabs} tabs=${{
          consumers: [
            "Consumers",
            () =>
              html`<${Groups} log=${log} exclusive=${exclusive} />${queue && html`<${QueueHistory} url=${queueURL} />`}<${Charts} isQueue=${Boolean(queue)} log=${log} points=${points} />`,
          ],
          messages: (readable || route.get().query.tab === "messages") && [
            "Messages",
            () =>
              html`<${MessageBrowser} url=${withQuery(url + "/messages", { kind })} statesUrl=${statesUrl} partitions=${log.partitions}
                progress=${progress} transaction=${log.open_transaction} hasDeadLetters=${hasDeadLetters} />`,
          ],
          search: readable && [
            "Search",
            () =>
              html`<${MessageSearch} name=${name} url=${url} kind=${kind} partitions=${log.partitions} isQueue=${Boolean(hasDepth)}
                statesUrl=${statesUrl} progress=${progress} hasDeadLetters=${hasDeadLetters} />`,
          ],
          bindings: log.kind === "plain" &&
            !isShare && [
              "Bindings",
              () =>
                html`<${Bindings} vhost=${vhost} url=${path`topics/${vhost}/${name}/bindings`} queue=${name} readOnly=${exclusive} />`,
            ],
          settings: ["Settings", () => html`<${Settings} log=${log} queue=${queue} /><${TopicSettings} log=${log} />`],
        }} />`}
      <//>
    <//>`;
}

export function Queue({ args: [vhost, name = ""] }) {
  return html`<${LogPage} vhost=${vhost} name=${name} kind="plain" parent=${["Queues", "queues"]} />`;
}

export function Topic({ args: [vhost, name = ""] }) {
  return html`<${LogPage} vhost=${vhost} name=${name} kind=${route.get().query.kind} parent=${["Topics", "topics"]} />`;
}

// Kafka consumer groups.
import { path, useApi } from "../api.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Link,
  List,
  Loaded,
  Muted,
  Page,
  PagedTable,
  Stats,
  Table,
  html,
  numberColumn,
  vhostColumn,
  wide,
} from "../components.js";
import { confirmDiscard } from "../discard.js";
import { count } from "../format.js";
import { Allowed } from "../permissions.js";
import { inSelectedVhost, navigate } from "../state.js";
import { PositionBar, committedOffset, missedMessages, withoutCommit } from "./log.js";
import { rewindGroup, rewindObstacle } from "./rewind.js";

function State({ group }) {
  return group.members ? html`<${Badge} tone="good">active<//>` : html`<${Badge}>no members<//>`;
}

const TopicLink = ({ vhost, name }) =>
  html`<${Link} to=${["topics", vhost, name]} query=${{ kind: "plain" }}>${name}<//>`;

/** Returns the lag of a group. That of a topic without a leader is unknown. */
const lagOf = (group) => `${group.incomplete ? "at least " : ""}${count(group.lag)}`;

const lagNote = (group) => (group.incomplete ? "a topic is down" : withoutCommit(group.partitions_without_commit));

export function KafkaGroups() {
  const topics = (g) => html`
    <span class="pairs">
      ${g.topics.slice(0, 4).map((name) => html`<${TopicLink} vhost=${g.vhost} name=${name} />`)}
      ${g.topics.length > 4 && html`<${Muted}>and ${g.topics.length - 4} more<//>`}
    </span>`;
  const columns = [
    { title: "Group", sort: "name", cell: (g) => html`<${Link} to=${["groups", g.vhost, g.name]}>${g.name}<//>` },
    vhostColumn(),
    { title: "State", cell: (g) => html`<${State} group=${g} />` },
    { title: "Type", wide: true, cell: (g) => g.type },
    { title: "Topics", wide: true, cell: topics },
    wide(numberColumn("Members", "members")),
    {
      ...numberColumn("Lag", "lag"),
      cell: (g) =>
        html`${lagOf(g)}${lagNote(g) && html`<div class="text-wrap small"><${Muted}>${lagNote(g)}<//></div>`}`,
    },
  ];
  return html`
    <${Page} title="Kafka groups" description="Consumer groups and their committed offsets. Kafka share groups are listed under Queues.">
      <${List} url=${inSelectedVhost("kafka-groups")} noun="groups" icon="users-round" hint="A group appears when a consumer joins it or commits an offset." columns=${columns} />
    <//>`;
}

function deleteGroup({ vhost, name }) {
  confirmDiscard({
    title: `Delete ${name}?`,
    vhost,
    action: "Delete",
    url: path`groups/${vhost}/${name}`,
    done: `Deleted ${name}`,
    after: () => navigate("groups"),
  });
}

export function KafkaGroup({ args: [vhost, name] }) {
  const result = useApi(path`kafka-groups/${vhost}/${name}`, 2000);
  const g = result.data;
  const owner = (p) =>
    g.member_details.find((m) => Object.hasOwn(m.assignment, p.topic) && m.assignment[p.topic]?.includes(p.partition));
  const partitions = [
    { title: "Topic", cell: (p) => html`<${TopicLink} vhost=${vhost} name=${p.topic} />` },
    { title: "Partition", cell: (p) => p.partition },
    { title: "Consumer", wide: true, cell: (p) => owner(p)?.client_id ?? html`<${Muted}>None<//>` },
    {
      title: "Oldest to newest",
      wide: true,
      cell: (p) => html`<${PositionBar} length=${p.end_offset - p.start_offset} lag=${p.lag} />`,
    },
    { title: "Committed offset", numeric: true, wide: true, cell: committedOffset },
    wide(numberColumn("End offset", "end_offset")),
    {
      ...numberColumn("Lag", "lag"),
      cell: (p) =>
        html`${count(p.lag)}${p.no_commit && html`<div class="narrow-only small"><${Muted}>No commit<//></div>`}`,
    },
  ];
  const members = [
    { title: "Client ID", cell: (m) => m.client_id },
    { title: "Host", cell: (m) => m.peer_host },
    {
      title: "Assignment",
      cell: (m) =>
        html`<span class="pairs">${Object.entries(m.assignment).map(([topic, list]) => html`<code>${topic}: ${list?.join(", ")}</code>`)}</span>`,
    },
    { title: "Member ID", cell: (m) => html`<${Muted}>${m.member_id}<//>` },
  ];
  const obstacle = g && rewindObstacle({ members: g.members, isEmpty: g.partitions.length === 0 });
  return html`
    <${Page} title=${name} parent=${["Kafka groups", "groups"]} badges=${g && html`<${State} group=${g} />`}
      actions=${
        g &&
        html`
        <${Allowed} vhost=${vhost} read=${{ group: name }}>
          ${obstacle && html`<${Muted}>${obstacle}<//>`}
          <${Button} icon="rewind" disabled=${Boolean(obstacle)} onClick=${() => rewindGroup({ vhost, name, kafka: true })}>Rewind<//>
          ${g.members === 0 && html`<${Button} icon="trash" onClick=${() => deleteGroup(g)}>Delete<//>`}
        <//>`
      }>
      <${Loaded} result=${result}>${() => html`
        <${Stats} items=${[["Lag", lagOf(g), [lagNote(g), missedMessages(g.partitions)].filter(Boolean).join(", ")], ["Members", count(g.members)], ["Topics", count(g.topics.length)], ["Partitions", count(g.partitions.length)]]} />
        <${Card} title="Offsets"><${PagedTable} columns=${partitions} rows=${g.partitions} noun="partitions" empty=${html`<${Empty} title="No committed offsets" />`} /><//>
        <${Card} title="Members"><${Table} columns=${members} rows=${g.member_details} empty=${html`<${Empty} icon="users-round" title="No members" />`} /><//>`}
      <//>
    <//>`;
}

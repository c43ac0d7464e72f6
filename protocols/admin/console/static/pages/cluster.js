// Nodes, Raft groups and listeners.
import { hasRole, path, request, useApi, withQuery } from "../api.js";
import { Badge, Button, Card, Loaded, Muted, Page, Pairs, Table, html, numberColumn } from "../components.js";
import { confirm, openForm } from "../dialogs.js";
import { confirmDiscard } from "../discard.js";
import { bytes, compareNames, duration } from "../format.js";
import { Balance } from "./balance.js";
import { Backups } from "./backups.js";
import { TieredStorage } from "./tiered-storage.js";

const groupName = (id) => (id === 0 ? "catalog" : id);
const purpose = (group) => (group.data_group === 0 ? "catalog" : group.dedicated ? "dedicated" : "messages");
const stateTones = { leader: "good", follower: "good", learner: "neutral", unreachable: "bad", refused: "bad" };

/** The nodes' resources. A node that does not answer has no measurements. */
export function Nodes() {
  const state = (n) => html`
    <span class="badges">
      ${n.running ? html`<${Badge} tone="good">running<//>` : html`<${Badge} tone="bad">down<//>`}
      ${n.mem_alarm && html`<${Badge} tone="bad">memory alarm<//>`}
      ${n.disk_free_alarm && html`<${Badge} tone="bad">disk alarm<//>`}
    </span>`;
  const columns = [
    { title: "Node", cell: (n) => html`<span class="name text-nowrap">${n.name}</span>` },
    { title: "State", cell: state },
    numberColumn("Memory", "mem_used", bytes),
    numberColumn("Disk free", "disk_free", bytes),
    numberColumn("Uptime", "uptime", duration),
  ];
  return html`
    <${Card} title="Nodes">
      <${Loaded} result=${useApi("nodes", 10000)}>${(rows) => html`<${Table} columns=${columns} rows=${rows} />`}<//>
    <//>`;
}

/** Returns the word for a node that may not lead. */
function drainState({ removal, leads }) {
  if (removal) return "being removed";
  return leads.length > 0 ? "draining" : "drained";
}

function drain({ name, draining }, nodes) {
  const isLast = nodes.every((other) => other.name === name || other.draining);
  const effect = isLast
    ? "No node can take over its groups, because all others are drained. Resume one of them first."
    : "Other nodes take over its groups until you resume it. Its clients stay connected.";
  openForm({
    title: draining ? `Let node ${name} lead again?` : `Drain node ${name}?`,
    text: draining ? "The node can be elected leader again." : effect,
    action: draining ? "Resume" : "Drain",
    fields: [
      !draining && {
        name: "force",
        label: isLast ? "Drain all nodes" : "Drain even if a group needs this node for its quorum",
        type: "checkbox",
        value: false,
        apiName: "--force",
      },
    ],
    async submit({ force }) {
      await request(draining ? "DELETE" : "PUT", withQuery(path`cluster/nodes/${name}/drain`, { force }));
      return draining ? `Resumed node ${name}.` : `Draining node ${name}.`;
    },
  });
}

function remove({ name }) {
  confirmDiscard({
    title: `Remove node ${name}?`,
    action: "Remove",
    method: "PUT",
    url: path`cluster/nodes/${name}/removal`,
    done: `Removing node ${name}`,
  });
}

function cancelRemoval({ name }) {
  openForm({
    title: `Keep node ${name}?`,
    text: "The node stays in the cluster and gets replicas again.",
    action: "Keep node",
    async submit() {
      await request("DELETE", path`cluster/nodes/${name}/removal`);
      return `Canceled the removal of node ${name}.`;
    },
  });
}

/** Describes what a replica, or the replacements of a node, have yet to copy. */
const remaining = ({ lag, missing_bytes }) => `${lag} log entries and ${bytes(missing_bytes)}`;

/** Lists the removals and the replicas that are catching up. */
function Progress({ nodes }) {
  const rows = nodes.flatMap((n) => [
    ...(n.removal ? [{ ...n.removal, node: n.name, operation: "Removal" }] : []),
    ...n.replicas
      .filter((r) => stateTones[n.state] !== "bad" && (r.behind || !r.fully_replicated))
      .map((r) => ({ ...r, node: n.name, operation: "Catching up", data_groups: [r.data_group] })),
  ]);
  const columns = [
    { title: "Node", cell: (r) => html`<span class="name">${r.node}</span>` },
    { title: "Operation", cell: (r) => r.operation },
    { title: "Groups", cell: (r) => r.data_groups.map(groupName).join(", ") },
    { title: "Left to copy", cell: remaining },
    { title: "Obstacle", cell: (r) => r.blocked ?? html`<${Muted}>None<//>` },
  ];
  return rows.length > 0 && html`<${Card} title="In progress"><${Table} columns=${columns} rows=${rows} /><//>`;
}

/** The node that keeps a copy of the cluster, if there is one. */
function Standby({ standbys }) {
  const isCurrent = (s) => s.state === "following" && s.behind_ms < 10000;
  const lag = (s) => (s.behind_ms < 0 ? html`<${Muted}>Unknown<//>` : `${(s.behind_ms / 1000).toFixed(1)} s`);
  const notes = (s) => [s.switch && `switch: ${s.switch}`, s.waiting, ...(s.warnings ?? [])].filter(Boolean);
  const columns = [
    { title: "Node", cell: (s) => html`<span class="name">${s.name}</span>` },
    { title: "State", cell: (s) => html`<${Badge} tone=${isCurrent(s) ? "good" : "warn"}>${s.state}<//>` },
    { title: "Behind", cell: lag },
    { title: "Cluster address", cell: (s) => s.address },
    { title: "Notes", cell: (s) => notes(s).join("; ") || html`<${Muted}>None<//>` },
  ];
  return standbys && html`<${Card} title="Standby"><${Table} columns=${columns} rows=${standbys} /><//>`;
}

function Members({ cluster }) {
  const state = (n) => html`
    <span class="badges">
      <${Badge} tone=${stateTones[n.state] ?? "warn"}>${stateTones[n.state] === "good" ? "up" : n.state}<//>
      ${n.draining && html`<${Badge} tone="warn">${drainState(n)}<//>`}
      ${n.disk_low && html`<${Badge} tone="bad">low disk<//>`}
      ${n.disk_slow && html`<${Badge} tone="warn">slow disk<//>`}
      ${n.settings_mismatches && html`<span title=${n.settings_mismatches.join("\n")}><${Badge} tone="warn">settings differ<//></span>`}
    </span>`;
  const nodes = [
    { title: "Node", cell: (n) => html`<span class="name">${n.name}</span>` },
    cluster.nodes.some((n) => n.zone) && {
      title: "Zone",
      cell: (n) => (n.zone ? html`<span class="text-nowrap">${n.zone}</span>` : html`<${Muted}>None<//>`),
    },
    { title: "State", cell: state },
    { title: "Leads", cell: (n) => n.leads.map(groupName).join(", ") || html`<${Muted}>None<//>` },
    { title: "Cluster address", cell: (n) => n.address },
    { title: "Client listeners", cell: (n) => html`<${Pairs} of=${n.listeners} />` },
    { title: "Version", cell: (n) => html`<span class="text-nowrap">${n.version}</span>` },
    hasRole("administrator") &&
      cluster.nodes.length > 1 && {
        cell: (n) =>
          n.removal
            ? html`<${Button} variant="quiet" onClick=${() => cancelRemoval(n)}>Cancel removal<//>`
            : html`
        ${(n.draining || stateTones[n.state] !== "bad") && html`<${Button} variant="quiet" onClick=${() => drain(n, cluster.nodes)}>${n.draining ? "Resume" : "Drain"}<//>`}
        <${Button} variant="quiet" icon="trash" label="Remove node ${n.name}" onClick=${() => remove(n)} />`,
      },
  ];
  const replica = (group, name) => {
    const node = cluster.nodes.find((n) => n.name === name);
    if (stateTones[node?.state] === "bad") return html`<${Badge} tone="bad">${name} down<//>`;
    if (group.learners.includes(name)) return html`<${Badge} tone="warn">${name} learner<//>`;
    if (group.lagging.includes(name)) return html`<${Badge} tone="warn">${name} behind<//>`;
    return html`<${Badge} tone=${name === group.leader ? "good" : "neutral"}>${name}<//>`;
  };
  const groups = [
    { title: "Data group", cell: (g) => html`${g.data_group} <${Muted}>(${purpose(g)})<//>` },
    { title: "Leader", cell: (g) => g.leader || html`<${Badge} tone="bad">none<//>` },
    { title: "Quorum", cell: (g) => (g.quorum ? "Yes" : html`<${Badge} tone="bad">no<//>`) },
    {
      title: "Replicas",
      cell: (g) =>
        html`<span class="badges">${[...g.voters, ...g.learners].sort(compareNames).map((name) => replica(g, name))}</span>`,
    },
    numberColumn("Term", "term"),
    numberColumn("Commit index", "commit"),
  ];
  return html`
    <${Card} title="Members" note="As seen by node ${cluster.node}."><${Table} columns=${nodes} rows=${cluster.nodes} /><//>
    <${Balance} cluster=${cluster} />
    <${Standby} standbys=${cluster.standbys} />
    <${Progress} nodes=${cluster.nodes} />
    <${Card} title="Raft groups"><${Table} columns=${groups} rows=${cluster.groups} /><//>`;
}

function finalize({ available }) {
  confirm({
    title: "Finalize the upgrade?",
    text: "This enables the features of the new release. Afterwards no node can return to the previous release.",
    action: "Finalize",
    done: `The cluster version is ${available}.`,
    run: () => request("POST", "cluster/finalize"),
  });
}

/** The cluster version, and the versions that each node's program supports. */
function Versions({ versions }) {
  const { cluster_version: current, available, nodes } = versions;
  const range = (n) =>
    n.min_cluster_version === n.max_cluster_version
      ? n.max_cluster_version
      : `${n.min_cluster_version} to ${n.max_cluster_version}`;
  const columns = [
    { title: "Node", cell: (n) => html`<span class="name">${n.name}</span>` },
    { title: "Version", cell: (n) => html`<span class="text-nowrap">${n.version}</span>` },
    { title: "Supports cluster version", cell: range },
  ];
  let note = "No upgrade is in progress.";
  if (nodes.some((n) => n.max_cluster_version > current))
    note = "Some nodes are upgraded. They can still be rolled back.";
  if (available > current)
    note = `All nodes support version ${available}. They can be rolled back until you finalize the upgrade.`;
  const actions =
    available > current &&
    hasRole("administrator") &&
    html`<${Button} onClick=${() => finalize(versions)}>Finalize upgrade<//>`;
  return html`<${Card} title="Cluster version ${current}" note=${note} actions=${actions}><${Table} columns=${columns} rows=${nodes} /><//>`;
}

export function Cluster() {
  const result = useApi("cluster");
  const standalone = result.error?.status === 404;
  const listeners = [
    {
      title: "Protocol",
      cell: (l) =>
        html`<${Badge} tone=${["amqp", "mqtt", "kafka", "stomp"].find((name) => l.protocol.includes(name))}>${l.protocol}<//>`,
    },
    { title: "Address", cell: (l) => l.ip_address },
    { title: "Port", cell: (l) => l.port },
  ];
  return html`
    <${Page} title="Cluster" description=${standalone ? "This node runs on its own, without a cluster listener." : "Every node serves clients. Queues and topics are spread over data groups, each with its own leader."}>
      ${!standalone && html`<${Loaded} result=${result}>${(cluster) => html`<${Members} cluster=${cluster} />`}<//>`}
      <${TieredStorage} />
      <div class="columns">
        <${Nodes} />
        <${Card} title="Listeners of this node">
          <${Loaded} result=${useApi("overview?columns=listeners", 30000)}>${(o) => html`<${Table} columns=${listeners} rows=${o.listeners} />`}<//>
        <//>
      </div>
      <${Loaded} result=${useApi("cluster/version", 10000)}>${(versions) => html`<${Versions} versions=${versions} />`}<//>
      <${Backups} />
    <//>`;
}

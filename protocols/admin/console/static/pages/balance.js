// The load of each node, and the progress of balancing it.
import { hasRole, request } from "../api.js";
import { Button, Card, Table, html, numberColumn } from "../components.js";
import { openForm } from "../dialogs.js";
import { bytes, plural } from "../format.js";

function describeStep({ kind, data_group, new_data_group, from, to, load }) {
  if (kind === "split")
    return `splitting data group ${new_data_group} off data group ${data_group} (${bytes(load.bytes)})`;
  if (kind === "delete") return `deleting the empty data group ${data_group}`;
  return `moving the ${kind} of data group ${data_group} from node ${from} to node ${to} (${bytes(load.bytes)})`;
}

function describe({ paused, active, waiting, held, imbalance, step, steps }) {
  if (step) return `Step ${steps}: ${describeStep(step)}.${paused ? " Balancing is paused after this step." : ""}`;
  if (paused) return "Balancing is paused. Repairs and removals go on.";
  if (waiting) return `Balancing waits: ${waiting}.`;
  if (active) return "Balancing is choosing its next step.";
  if (held) return `Balancing cannot go further: ${held}.`;
  return imbalance ? `Balancing is at rest, but ${imbalance}. Rebalance if that lasts.` : "Balancing is at rest.";
}

const shownSteps = 5;

function describePlan({ steps, held }) {
  const limit = held ? ` It cannot go further: ${held}.` : "";
  if (steps.length === 0) return `There is no step to take.${limit}`;

  const more = steps.length > shownSteps ? "; and more" : "";
  const list = steps.slice(0, shownSteps).map(describeStep).join("; ");
  return `The plan has ${plural(steps.length, "step")}: ${list}${more}. Clients stay connected.${limit}`;
}

function startRebalance() {
  let plan;
  openForm({
    title: "Rebalance the cluster?",
    async text() {
      plan = await request("GET", "cluster/rebalance/plan", { timeout: 60000 });
      return describePlan(plan);
    },
    waiting: "Planning the steps…",
    action: "Rebalance",
    async submit() {
      const { rebalance } = await request("POST", "cluster/rebalance");
      if (plan?.steps.length === 0 && !rebalance.step) return "Nothing was moved, because there is no step to take.";

      const isHeldUp = rebalance.paused || rebalance.waiting;
      return isHeldUp ? describe(rebalance) : "Started balancing. The card Load shows its progress.";
    },
  });
}

function setPaused(paused) {
  openForm({
    title: paused ? "Pause balancing?" : "Resume balancing?",
    text: paused
      ? "The current step is completed. Repairs and removals go on."
      : "Data groups are moved again if the load is uneven.",
    action: paused ? "Pause balancing" : "Resume balancing",
    async submit() {
      await request(paused ? "PUT" : "DELETE", "cluster/rebalance/pause");
      return paused ? "Paused balancing." : "Resumed balancing.";
    },
  });
}

/** What each node leads and stores. A single node has nothing to balance. */
export function Balance({ cluster: { nodes, rebalance } }) {
  const rows = nodes.map((n) => ({ ...n.load, name: n.name, stored_bytes: n.stored_bytes }));
  const columns = [
    { title: "Node", cell: (n) => html`<span class="name">${n.name}</span>` },
    numberColumn("Queues", "queues"),
    numberColumn("Partitions", "partitions"),
    numberColumn("Sessions", "sessions"),
    numberColumn("Messages/s", "message_rate"),
    numberColumn("Bytes/s", "byte_rate", bytes),
    numberColumn("Led", "bytes", bytes),
    numberColumn("Stored", "stored_bytes", bytes),
  ];
  const actions =
    hasRole("administrator") &&
    html`
    <${Button} onClick=${startRebalance}>Rebalance<//>
    <${Button} variant="quiet" onClick=${() => setPaused(!rebalance.paused)}>${rebalance.paused ? "Resume balancing" : "Pause balancing"}<//>`;
  return (
    nodes.length > 1 &&
    html`<${Card} title="Load" note=${describe(rebalance)} actions=${actions}><${Table} columns=${columns} rows=${rows} /><//>`
  );
}

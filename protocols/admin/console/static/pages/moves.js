// The actions that move the messages of a queue.
import { path, request, useApi } from "../api.js";
import { Button, html } from "../components.js";
import { openForm, vhostField } from "../dialogs.js";
import { count, plural } from "../format.js";
import { Allowed } from "../permissions.js";
import { describeFilter, filterFields, filterOf } from "./message-filter.js";
import { amountOf, confirmTransfer, transferStarter } from "./transfer.js";

function moveMessages({ vhost, name }) {
  const start = transferStarter({ done: "Moved", left: "in the queue" });
  openForm({
    title: `Move messages from ${name}`,
    tenant: vhost,
    text: "They keep their order, exchange and routing key. Messages that a consumer holds stay.",
    action: "Move",
    cancellable: true,
    fields: [{ name: "target", label: "To queue", required: true }, { ...vhostField(), value: vhost }, ...filterFields],
    submit: (v, _, signal) =>
      start(path`queues/${vhost}/${name}/move`, { queue: v.target, vhost: v.vhost, filter: filterOf(v) }, signal),
  });
}

/** Returns the items of Facts for the places to which a redrive returns messages. */
function destinationFacts(counted) {
  const label = ({ kind, name }) => (kind === "queue" ? `To the queue ${name}` : `To the target of the shovel ${name}`);
  return [
    ...(counted.destinations ?? []).map((destination) => [label(destination), amountOf(counted, destination.messages)]),
    counted.more_destinations && [`To ${count(counted.more_destinations)} more`, "The others"],
  ];
}

function redriveMessages({ vhost, name }) {
  const url = path`queues/${vhost}/${name}/redrive`;
  async function review(values, _, signal) {
    const filter = filterOf(values);
    const { count: counted, warning } = await request("POST", url, { body: { filter, dry_run: true }, signal });
    const start = transferStarter({ done: "Sent back", left: "in the queue" });
    confirmTransfer({
      title: `Send the dead letters in ${name} back?`,
      summary: `This sends ${amountOf(counted, counted.messages, "dead letter")} back to where they came from.`,
      facts: [["Conditions", describeFilter(values)], ...destinationFacts(counted)],
      warnings: [
        counted.staying > 0 &&
          `It leaves ${plural(counted.staying, "message")} that a consumer holds, or that came from no other queue.`,
        warning && `Note that ${warning}.`,
      ],
      action: `Send back ${amountOf(counted, counted.messages)}`,
      submit: (_values, _guard, cancellation) => start(url, { filter }, cancellation),
    });
  }

  openForm({
    title: `Send the dead letters in ${name} back`,
    text: "Each one returns only to the queue that it last came from, with its original routing key. Other messages stay.",
    action: "Continue",
    cancellable: true,
    fields: filterFields,
    submit: review,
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

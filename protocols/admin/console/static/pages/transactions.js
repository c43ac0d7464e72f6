// Kafka transactions.
import { hasRole, path, withQuery } from "../api.js";
import { Alert, Badge, Button, Link, List, Muted, Page, html, vhostColumn } from "../components.js";
import { confirmDiscard } from "../discard.js";
import { duration, plural } from "../format.js";
import { inSelectedVhost } from "../state.js";

const stateNames = { Ongoing: "open", PrepareCommit: "committing", PrepareAbort: "aborting" };

function abortTransaction({ vhost, transactional_id: id, started_at }) {
  confirmDiscard({
    title: `Abort the transaction of ${id}?`,
    vhost,
    action: "Abort",
    method: "POST",
    url: withQuery(path`transactions/${vhost}/${id}/abort`, { started_at }),
    done: "Aborted the transaction",
  });
}

// Most transactions end within a fraction of a second, and a notice about them would flicker.
const noticeAge = 2000;

/** Names the open transaction that holds up a queue or topic. */
export function WaitingForTransaction({ open }) {
  if (!open || open.age_ms < noticeAge) return null;
  const id = open.transactional_id;
  return html`
    <${Alert} tone="warning">
      Consumers wait for the Kafka transaction of <${Link} to=${["transactions"]} query=${{ search: id }}>${id}<//>, which has been open for ${duration(open.age_ms)}. It holds up ${plural(open.messages_waiting, "message")}.
    <//>`;
}

export function Transactions() {
  const topics = (t) => html`
    <span class="pairs">
      ${t.topics.slice(0, 4).map((name) => html`<${Link} to=${["topics", t.vhost, name]} query=${{ kind: "plain" }}>${name}<//>`)}
      ${t.topics.length > 4 && html`<${Muted}>and ${t.topics.length - 4} more<//>`}
    </span>`;
  const columns = [
    { title: "Transactional ID", sort: "transactional_id", cell: (t) => t.transactional_id },
    vhostColumn(),
    { title: "State", sort: "state", cell: (t) => html`<${Badge}>${stateNames[t.state]}<//>` },
    { title: "User", sort: "user", cell: (t) => t.user },
    { title: "Topics", cell: topics },
    { title: "Age", sort: "age_ms", cell: (t) => duration(t.age_ms) },
    { title: "Timeout", sort: "timeout_ms", cell: (t) => duration(t.timeout_ms) },
    {
      cell: (t) =>
        t.state === "Ongoing" &&
        hasRole("administrator") &&
        html`<${Button} discards aria-label="Abort ${t.transactional_id}" onClick=${() => abortTransaction(t)}>Abort<//>`,
    },
  ];
  return html`
    <${Page} title="Transactions" description="Unfinished Kafka transactions. Queues and committed readers wait for the oldest one in each partition.">
      <${List} url=${inSelectedVhost("transactions")} noun="transactions" icon="git-commit-horizontal" columns=${columns}
        hint="A transaction is listed from its first record until it is committed or aborted." rowKey=${(t) => `${t.vhost}\0${t.transactional_id}`} />
    <//>`;
}

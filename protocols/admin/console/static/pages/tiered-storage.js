// Where the segments of this node's replicas are.
import { useApi } from "../api.js";
import { Badge, Card, Muted, Table, html, numberColumn } from "../components.js";
import { bytes } from "../format.js";

const lostNote = "Their readers wait. Put the files or objects back, or run trivium accept-loss.";
const lostColumns = [
  { title: "Queue or topic", cell: (l) => l.topic ?? html`<${Muted}>None known<//>` },
  { title: "Tenant", cell: (l) => l.vhost },
  { title: "Partition", cell: (l) => l.partition },
  { title: "Offsets", cell: (l) => l.messages && `${l.first_offset} to ${l.last_offset}` },
  { title: "Messages", cell: (l) => l.messages },
  { title: "File or object", cell: (l) => html`<span title=${l.cause}>${l.object}</span>` },
];

/** Shows the lost messages, and the replicas if tiered storage is on or segments are still in the object store. */
export function TieredStorage() {
  const tier = useApi("tiered-storage", 10000).data;
  if (!tier) return null;
  const lost =
    tier.lost.length > 0 &&
    html`<${Card} title="Lost messages" note=${lostNote}><${Table} columns=${lostColumns} rows=${tier.lost} /><//>`;
  if (!tier.enabled && !tier.replicas.some((r) => r.remote_segments > 0)) return lost || null;
  const state = () => html`
    <span class="badges">
      ${tier.outage ? html`<span title=${tier.outage}><${Badge} tone="bad">store unusable<//></span>` : html`<${Badge} tone="good">store reachable<//>`}
      ${!tier.enabled && html`<${Badge} tone="warn">uploads off<//>`}
    </span>`;
  const columns = [
    { title: "Data group", cell: (r) => r.data_group },
    { title: "State", cell: state },
    numberColumn("In the object store", "remote_bytes", bytes),
    numberColumn("On disk", "local_bytes", bytes),
    numberColumn("Not uploaded", "local_only_bytes", bytes),
    { title: "Damaged objects", cell: (r) => r.damaged_objects.join(", ") || html`<${Muted}>None<//>` },
  ];
  return html`
    <${Card} title="Tiered storage" note="Replicas on node ${tier.node}."><${Table} columns=${columns} rows=${tier.replicas} /><//>
    ${lost}`;
}

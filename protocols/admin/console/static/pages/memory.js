// The memory that each tenant holds.
import { List, Page, html } from "../components.js";
import { bytes } from "../format.js";
import { inSelectedVhost } from "../state.js";

const kinds = [
  "Catalog",
  "Connections",
  "Consumers",
  "Subscriptions",
  "Groups",
  "Producers",
  "Transactions",
  "Buffers",
];

export function Memory() {
  const columns = [
    { title: "Tenant", sort: "vhost", cell: (m) => html`<span class="name">${m.vhost}</span>` },
    { title: "Total", sort: "total", cell: (m) => bytes(m.total) },
    ...kinds.map((title) => ({ title, cell: (m) => bytes(m.kinds[title.toLowerCase()]) })),
  ];
  return html`
    <${Page} title="Memory" description="The estimated memory of each tenant, on the node where it holds the most. The quota max-memory limits it.">
      <${List} url=${inSelectedVhost("memory")} noun="tenants" icon="pause" columns=${columns} rowKey=${(m) => m.vhost} />
    <//>`;
}

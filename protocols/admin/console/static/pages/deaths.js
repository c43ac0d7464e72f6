// The dead-letter history of a message, from its x-death header.
import { Badge, Muted, Table, asText, html } from "../components.js";
import { dateTime } from "../format.js";

const reasons = new Map(
  Object.entries({ rejected: "Rejected", expired: "Expired", maxlen: "Queue full", delivery_limit: "Delivery limit" }),
);

export const deathReason = (reason) => reasons.get(reason) ?? reason;

/** Reports whether a header's value has the form of x-death. A publisher can send anything under that name. */
export const isDeathHistory = (value) =>
  Array.isArray(value) &&
  value.length > 0 &&
  value.every((death) => typeof death?.queue === "string" && typeof death.reason === "string");

const text = (value) => (value == null ? "" : asText(value));
const time = (seconds) =>
  typeof seconds === "number" ? dateTime(seconds * 1000).replace(/\.000$/, "") : text(seconds);

export function DeathHistory({ deaths }) {
  const columns = [
    { title: "First time", cell: (d) => html`<span class="text-nowrap"><${Muted}>${time(d.time)}<//></span>` },
    { title: "Queue", cell: (d) => html`<span class="name">${d.queue}</span>` },
    { title: "Reason", cell: (d) => html`<${Badge} tone="warn">${deathReason(d.reason)}<//>` },
    {
      title: "Exchange",
      cell: (d) => (d.exchange ? html`<span class="name">${text(d.exchange)}</span>` : html`<${Muted}>default<//>`),
    },
    { title: "Routing keys", cell: (d) => html`<code>${[d["routing-keys"] ?? []].flat().map(text).join(", ")}</code>` },
    deaths.some((d) => d["original-expiration"]) && {
      title: "Expiration (ms)",
      numeric: true,
      cell: (d) => text(d["original-expiration"]),
    },
    { title: "Times", numeric: true, cell: (d) => text(d.count) },
  ];
  return html`
    <section class="card deaths" aria-label="Dead-letter history">
      <div class="card-header"><div><h2>Dead-letter history</h2><p>From the x-death header, newest first${deaths.at(-1).cut && ". Older entries were removed."}</p></div></div>
      <${Table} columns=${columns} rows=${deaths} />
    </section>`;
}

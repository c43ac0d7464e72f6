// The list of problems, as `trivium status` shows it.
import { path, useApi } from "../api.js";
import { Alert, Badge, Card, Link, Muted, html } from "../components.js";
import { plural } from "../format.js";
import { selectedVhost } from "../state.js";

const maxShown = 20;

// The page of a problem's object, by kind.
const pages = {
  exchange_log: (p) => ["exchanges", p.vhost, p.name],
  route: () => ["routes"],
  shovel: () => ["shovels"],
  overtaken_group: (p) => ["groups", p.vhost, p.name],
  lost_records: (p) => ["topics", p.vhost, p.name],
};

function useProblems(interval) {
  const vhost = selectedVhost.use();
  return useApi(vhost ? path`problems/${vhost}` : "problems", interval);
}

function Problem({ problem: p }) {
  return html`
    <li class="problem">
      <${Badge} tone=${p.severity === "error" ? "bad" : "warn"}>${p.severity}<//>
      <div>
        <div>${p.message} ${p.vhost && html`<${Muted}>Tenant ${p.vhost}.<//>`} ${pages[p.kind] && html`<${Link} to=${pages[p.kind](p)}>Open<//>`}</div>
        <${Muted}>${p.advice}<//>
      </div>
    </li>`;
}

export function Problems() {
  const { data, error } = useProblems(5000);
  if (error) return html`<${Alert}>The list of problems is not available. ${error.message}<//>`;
  if (!data) return null;
  if (!data.length) return html`<p class="no-problems mb-0"><${Badge} tone="good">No problems<//></p>`;
  return html`
    <${Card} title="Problems">
      <ul class="problems">${data.slice(0, maxShown).map((p) => html`<${Problem} problem=${p} />`)}</ul>
      ${data.length > maxShown && html`<div class="card-footer">${plural(data.length - maxShown, "more problem")}; run trivium status to see all.</div>`}
    <//>`;
}

// The list of problems, as `trivium status` shows it.
import { useState } from "../lib/preact-hooks.js";
import { path, useApi } from "../api.js";
import { Alert, Badge, Card, Cut, Link, Muted, html } from "../components.js";
import { dateTime, duration, plural } from "../format.js";
import { selectedVhost } from "../state.js";

const shownAtFirst = 20;

// The page of a problem's object, by its type.
const pages = {
  queue: (p) => ["queues", p.vhost, p.object],
  topic: (p) => ["topics", p.vhost, p.object],
  exchange: (p) => ["exchanges", p.vhost, p.object],
  consumer_group: (p) => ["groups", p.vhost, p.object],
  session: (p) => ["sessions", p.vhost, p.object],
  route: () => ["routes"],
  shovel: () => ["shovels"],
  link: () => ["links"],
  node: () => ["cluster"],
  data_group: () => ["cluster"],
};

function useProblems(interval) {
  const vhost = selectedVhost.use();
  return useApi(vhost ? path`problems/${vhost}` : "problems", interval);
}

function Subject({ problem: p }) {
  const name = pages[p.object_type] ? html`<${Link} to=${pages[p.object_type](p)}>${p.object}<//>` : p.object;
  return html`
    <span>
      ${p.object && html`<${Muted}>${p.object_type.replace("_", " ")}<//> ${name} · `}
      <${Muted}>${p.vhost && `tenant ${p.vhost} · `}<span title=${dateTime(p.since)}>for ${duration(Date.now() - p.since)}</span><//>
    </span>`;
}

function Problem({ problem: p }) {
  return html`
    <li class="problem">
      <${Badge} tone=${p.severity === "error" ? "bad" : "warn"}>${p.severity}<//>
      <div>
        <div class="problem-title"><strong>${p.title}</strong><${Subject} problem=${p} /></div>
        <div>${p.message}</div>
        <${Muted}>${p.advice}<//>
      </div>
    </li>`;
}

function ProblemList({ problems }) {
  const [shown, setShown] = useState(shownAtFirst);
  return html`
    <${Card} title="Problems">
      <ul class="problems">${problems.slice(0, shown).map((p) => html`<${Problem} problem=${p} />`)}</ul>
      ${problems.length > shown && html`<${Cut} onMore=${() => setShown(shown * 5)}>${plural(problems.length - shown, "more problem")}<//>`}
    <//>`;
}

/** Shows the problems whose objects link to a page. A queue and its topic have the same problems. */
export function PageProblems({ segments }) {
  const address = ([page, ...args]) => [page === "topics" ? "queues" : page, ...args].join("\0");
  const hasObjects = Object.values(pages)
    .map((page) => page({}))
    .some((to) => to[0] === segments[0] && to.length === segments.length);
  const selected = selectedVhost.use();
  const vhost = segments[1] ?? (segments[0] !== "cluster" && selected);
  const { data } = useApi(hasObjects ? (vhost ? path`problems/${vhost}` : "problems") : null, 5000);
  const own = data?.filter((p) => pages[p.object_type] && address(pages[p.object_type](p)) === address(segments));
  return own?.length > 0 && html`<${ProblemList} problems=${own} />`;
}

export function Problems() {
  const { data, error } = useProblems(5000);
  if (error) return html`<${Alert}>The list of problems is not available. ${error.message}<//>`;
  if (!data) return null;
  if (!data.length) return html`<p class="no-problems mb-0"><${Badge} tone="good">No problems<//></p>`;
  return html`<${ProblemList} problems=${data} />`;
}

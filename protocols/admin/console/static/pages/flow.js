// The flow map: how a tenant's messages get from publishers to consumers.
import { useMemo, useRef, useState } from "../lib/preact-hooks.js";
import { hasRole, usePolling, withQuery } from "../api.js";
import {
  Badge,
  Button,
  Card,
  Cut,
  Empty,
  Icon,
  Link,
  Loaded,
  Muted,
  Page,
  Scroller,
  Search,
  Table,
  TenantChoice,
  html,
  useWidth,
} from "../components.js";
import { graphBuilder, kinds, loadLists } from "../flow/model.js";
import { around, condense, layOut, sharedPattern } from "../flow/view.js";
import { compact, count, rate, sum } from "../format.js";
import { href, route, setQuery, usePageTenant, vhosts } from "../state.js";

const maxListed = 50;
const minZoom = 0.78; // a wider map scrolls
const manyObjects = 500; // their lists take longer, so they are loaded less often

/** Returns the link to the part of the map that is upstream and downstream of a node. */
const flowOf = (vhost, focus, alike) => withQuery(href("flow"), { vhost, focus, alike });

/** The button on an object's page that leads there. */
export function FlowLink({ vhost, id }) {
  return html`<a class="btn btn-sm btn-plain" href=${flowOf(vhost, id)}><${Icon} name="workflow" />Show flow</a>`;
}

const counted = (noun) => (n) => `${compact(n)} ${noun}${n === 1 ? "" : "s"}`;

const figureTexts = {
  rate,
  connections: counted("connection"),
  consumers: counted("consumer"),
  clients: counted("client"),
  offline: (n) => `${compact(n)} offline`,
  members: counted("member"),
  waiting: (n) => `${compact(n)} queued`,
  stored: (n) => `${compact(n)} stored`,
  behind: (n) => `${compact(n)} behind`,
};

/** Describes the sums of the figures that the broker has for some nodes. */
function describeFigures(nodes) {
  return Object.entries(figureTexts)
    .filter(([name]) => nodes.some((node) => node.figures[name] != null))
    .map(([name, text]) => text(sum(nodes, (node) => Number(node.figures[name] ?? 0))))
    .join(" · ");
}

/** Returns the title and the caption of a box. */
function describeBox(members) {
  const [first] = members;
  if (members.length === 1) return [first.name, first.caption];
  if (first.kind === "consumers") return [first.name, `of ${count(members.length)} queues`];

  const number = `${count(members.length)} ${kinds[first.kind].plural}`;
  return [sharedPattern(members) ?? number, sharedPattern(members) ? number : "drawn as one"];
}

function ProblemMark({ problems }) {
  const isError = problems.some((problem) => problem.severity === "error");
  const titles = [...new Set(problems.map((problem) => problem.title))].join("; ");
  return (
    problems.length > 0 &&
    html`
    <span class="flow-problem tone-${isError ? "bad" : "warn"}" role="img" title=${titles} aria-label="${isError ? "Error" : "Warning"}: ${titles}">
      <${Icon} name="triangle-exclamation-point" />${problems.length > 1 && count(problems.length)}
    </span>`
  );
}

function Box({ vhost, members, place, selected }) {
  const [first] = members;
  const isGroup = members.length > 1;
  const [title, caption] = describeBox(members);
  const focus = flowOf(vhost, first.id, isGroup);
  const style = {
    left: `${place.x - place.width / 2}px`,
    top: `${place.y - place.height / 2}px`,
    width: `${place.width}px`,
    height: `${place.height}px`,
  };
  return html`
    <li class="flow-box flow-${first.kind} tone-${first.tone ?? "neutral"} ${isGroup ? "alike" : ""}" style=${style} aria-current=${selected ? "true" : null}
      onClick=${(event) => event.target.closest("a") || ((location.hash = focus))}>
      <a class="name" href=${isGroup ? focus : withQuery(href(...first.page), first.query ?? {})} title=${title}>${title}</a>
      <a class="flow-select" href=${focus} title="Show only its flow" aria-label="Flow of ${title}, ${caption}"><${Icon} name="focus" /></a>
      <small title=${caption}>${caption}</small>
      <span class="flow-figures">${describeFigures(members)}</span>
      <${ProblemMark} problems=${members.flatMap((node) => node.problems)} />
    </li>`;
}

function Edges({ drawing: { width, height, edges } }) {
  const arrow = (id) =>
    html`<marker id=${id} viewBox="0 0 8 8" refX="8" refY="4" markerWidth="6" markerHeight="6" orient="auto"><path d="M0 0L8 4L0 8z" /></marker>`;
  return html`
    <svg width=${width} height=${height} aria-hidden="true">
      ${arrow("arrow")}${arrow("arrow-dead")}
      ${edges.map((e) => html`<path class="edge edge-${e.kind}" d=${e.d} marker-end="url(#arrow${e.kind === "dead" ? "-dead" : ""})" />`)}
      ${edges
        .filter((e) => e.label)
        .map(
          (e) => html`
        <text x=${e.x} y=${e.y + 4}><title>${e.keys.slice(0, maxListed).join("\n")}</title>${e.label}</text>`,
        )}
    </svg>`;
}

function Drawing({ vhost, view, selected }) {
  const shape = JSON.stringify([view.boxes.map(({ id }) => id), view.edges]);
  const drawing = useMemo(() => layOut(view), [shape]);
  const container = useRef();
  const available = useWidth(container);
  const zoom = Math.min(Math.max(available / drawing.width, minZoom), 1);

  // In the order of reading, for the keyboard.
  const boxes = view.boxes
    .map((b) => ({ ...b, place: drawing.places.get(b.id) }))
    .sort((a, b) => a.place.x - b.place.x || a.place.y - b.place.y);
  return html`
    <div class="flow" ref=${container}>
      <${Scroller} label="Flow map">
        <div class="flow-drawing" style=${{ width: `${drawing.width}px`, height: `${drawing.height}px`, zoom: String(zoom) }}>
          <${Edges} drawing=${drawing} />
          <ul aria-label="Objects, from publishers to consumers">
            ${boxes.map(
              ({ id, members, place }) => html`
              <${Box} key=${id} vhost=${vhost} members=${members} place=${place} selected=${selected.has(members[0].id)} />`,
            )}
          </ul>
        </div>
      <//>
    </div>`;
}

function Legend({ subscribers: { sessions, partial } }) {
  const isBrokerWide = hasRole("monitoring") && vhosts.get().length > 1;
  return html`
    <ul class="legend flow-legend">
      <li><i class="edge-flow" />Messages go this way</li>
      <li><i class="edge-possible" />Clients can publish here</li>
      <li><i class="edge-dead" />Dead letters</li>
      <li>Rates count arriving messages.${isBrokerWide && " The figures of clients are those of all tenants."}</li>
      ${partial && html`<li>MQTT subscribers are shown for only ${count(sessions.length)} of the sessions.</li>`}
    </ul>`;
}

/** Lists nodes, those with problems and the longest backlogs first. */
function Members({ vhost, title, nodes }) {
  const [listed, setListed] = useState(maxListed);
  const backlog = (node) => node.figures.waiting ?? node.figures.behind ?? 0;
  const rows = nodes
    .toSorted((a, b) => b.problems.length - a.problems.length || backlog(b) - backlog(a))
    .slice(0, listed);
  const columns = [
    { title: "Name", cell: (node) => html`<${Link} to=${node.page} query=${node.query}>${node.name}<//>` },
    { title: "Kind", wide: true, cell: (node) => html`<${Muted}>${node.caption}<//>` },
    { title: "Figures", cell: (node) => describeFigures([node]) },
    {
      title: "Problem",
      cell: ({ problems: [p] }) => p && html`<${Badge} tone=${p.severity === "error" ? "bad" : "warn"}>${p.title}<//>`,
    },
    { cell: (node) => html`<a href=${flowOf(vhost, node.id)} aria-label="Flow of ${node.name}">Flow</a>` },
  ];
  return html`
    <${Card} title=${title}>
      <${Table} columns=${columns} rows=${rows} rowKey=${(node) => node.id} empty=${html`<${Empty} icon="search" title="Nothing matches" />`} />
      ${nodes.length > rows.length && html`<${Cut} onMore=${() => setListed(listed * 4)}>Showing ${count(rows.length)} of ${count(nodes.length)}. Search by name to see others.<//>`}
    <//>`;
}

/** Returns the view of a graph and the selected nodes. With alike, those are all that the whole map draws as one with focus. */
function select(graph, focus, alike) {
  const whole = condense(graph);
  const members = whole.boxes.find((b) => b.members.some((node) => node.id === focus))?.members ?? [];
  const selected = alike ? members : members.filter((node) => node.id === focus);
  if (!selected.length) return { view: whole, selected };
  return {
    view: condense(
      around(
        graph,
        selected.map((node) => node.id),
      ),
      alike ? null : focus,
    ),
    selected,
  };
}

function FlowMap({ vhost, graph }) {
  const { focus, alike, search } = route.use().query;
  const { view, selected } = useMemo(() => select(graph, focus, alike), [graph, focus, alike]);
  const matches = search && graph.nodes.filter((node) => node.name.toLowerCase().includes(search.toLowerCase()));
  const title = selected.length > 0 && describeBox(selected)[0];
  return html`
    <${Card}>
      <div class="toolbar">
        <${Search} label="Find an object" value=${search} onChange=${(text) => setQuery({ search: text })} />
        <div class="actions">
          ${focus && html`<${Muted}>${title ? `Upstream and downstream of ${title}` : "The selected object does not exist"}<//>`}
          <${TenantChoice} vhost=${vhost} />
          ${focus && html`<${Button} onClick=${() => (location.hash = flowOf(vhost))}>Show everything<//>`}
        </div>
      </div>
      ${
        !matches &&
        (view.boxes.length
          ? html`<${Drawing} vhost=${vhost} view=${view} selected=${new Set(selected.map((node) => node.id))} /><${Legend} subscribers=${graph.subscribers} />`
          : html`<${Empty} icon="workflow" title="Nothing to show yet">Create a queue or a topic, and it appears here with its publishers and consumers.<//>`)
      }
    <//>
    ${matches && html`<${Members} vhost=${vhost} title="Matching objects" nodes=${matches} />`}
    ${!matches && selected.length > 1 && html`<${Members} vhost=${vhost} title=${describeBox(selected).join(": ")} nodes=${selected} />`}`;
}

function TenantFlow({ vhost }) {
  const build = useMemo(() => graphBuilder(vhost), []);
  const size = useRef(0);
  const result = usePolling(
    async (signal) => build(await loadLists(vhost, signal)),
    [],
    () => (size.current > manyObjects ? 15000 : 5000),
  );
  size.current = result.data ? result.data.nodes.length + result.data.subscribers.sessions.length : 0;
  return html`<${Loaded} result=${result}>${(graph) => html`<${FlowMap} vhost=${vhost} graph=${graph} />`}<//>`;
}

export function Flow() {
  const vhost = usePageTenant();
  return html`
    <${Page} title="Flow map" description="How messages get from publishers to consumers. Select a box to see only its flow, or its name to open it.">
      <${TenantFlow} key=${vhost} vhost=${vhost} />
    <//>`;
}

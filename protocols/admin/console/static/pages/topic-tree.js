// A live tree of MQTT topics. It is a subscription with the user's permissions while the page is visible.
import { useEffect, useState } from "../lib/preact-hooks.js";
import { path, request, withQuery } from "../api.js";
import {
  Alert,
  Badge,
  Button,
  Card,
  Empty,
  Icon,
  Loading,
  Muted,
  Page,
  Scroller,
  Search,
  html,
} from "../components.js";
import { openForm } from "../dialogs.js";
import { compareNames, count, duration, plural, rate } from "../format.js";
import { preview } from "../payload/viewer.js";
import { defaultVhost, navigate, route, setQuery } from "../state.js";
import { TopicKey } from "./topic-key.js";
import { TopicLeaf } from "./topic-leaf.js";

const maxNodes = 10000; // levels that the page keeps
const maxRows = 500;
const maxChildren = 100; // rows below one level
const maxRetained = 500;
const rateSeconds = 5; // time constant of the average
const retryDelay = 3000;

/** A level of the tree. messages, topics and rate include the levels below it. */
const newNode = (level, topic) => ({ level, topic, children: new Map(), last: null, topics: 0, messages: 0, rate: 0 });

const newTree = () => ({ root: newNode("", null), nodes: 0, omitted: 0 });

/** Returns the nodes from the root to a topic, or null if the tree is full. */
function pathTo(tree, topic) {
  const levels = topic.split("/");
  const nodes = [tree.root];
  for (const [i, level] of levels.entries()) {
    const { children } = nodes.at(-1);
    if (!children.has(level)) {
      if (tree.nodes + levels.length - i > maxNodes) return null;
      tree.nodes++;
      children.set(level, newNode(level, levels.slice(0, i + 1).join("/")));
    }
    nodes.push(children.get(level));
  }
  return nodes;
}

function record(tree, message, messages) {
  const nodes = message.topic.length <= 512 && pathTo(tree, message.topic);
  if (!nodes) {
    tree.omitted += messages;
    return;
  }
  const isNew = !nodes.at(-1).last;
  nodes.at(-1).last = message;
  for (const node of nodes) {
    node.topics += isNew ? 1 : 0;
    node.messages += messages;
    node.rate += messages / rateSeconds;
  }
}

function decay(node, factor) {
  node.rate = node.rate < 0.01 ? 0 : node.rate * factor;
  node.children.forEach((child) => decay(child, factor));
}

const whenVisible = (signal) =>
  new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));

/** Fills a tree until signal is aborted, and calls changed after each second. */
async function watch(tree, vhost, filter, signal, changed) {
  const retained = await request(
    "GET",
    withQuery(path`mqtt/retained/${vhost}`, { filter, count: maxRetained, truncate: 250 }),
    { signal },
  ).catch(() => null);
  retained?.messages.forEach((message) => record(tree, { ...message, retained: true }, 0));

  function onLine({ interval_ms, topics, omitted }) {
    decay(tree.root, Math.max(1 - interval_ms / 1000 / rateSeconds, 0));
    topics.forEach((message) => record(tree, { ...message, timestamp: Date.now() }, message.messages));
    tree.omitted += omitted;
    changed({ tree });
  }
  while (!signal.aborted) {
    if (document.hidden) await whenVisible(signal);
    try {
      await request("GET", withQuery(path`mqtt/topics/${vhost}`, { filter, seconds: 45 }), { signal, onLine });
    } catch (error) {
      changed({ tree, error });
      if (error.status === 400 || error.status === 401) return;
      await new Promise((resolve) => setTimeout(resolve, retryDelay));
    }
  }
}

function useTree(vhost, filter) {
  const [state, setState] = useState({});
  useEffect(() => {
    const abort = new AbortController();
    setState({});
    watch(newTree(), vhost, filter, abort.signal, (next) => abort.signal.aborted || setState(next));
    return () => abort.abort();
  }, [vhost, filter]);
  return state;
}

function bindBranch(vhost, node) {
  openForm({
    title: `Store ${node.topic}`,
    text: "Later messages on these topics are stored in a queue or Kafka topic, which is created if it is missing.",
    action: "Bind",
    fields: [
      {
        name: "filter",
        label: "Topic filter",
        value: node.children.size ? `${node.topic}/#` : node.topic,
        required: true,
        help: ({ filter }) => html`<${TopicKey} value=${filter} />`,
      },
      { name: "kind", label: "Store in", options: { topics: "Kafka topic", queues: "Queue" } },
      { name: "name", label: "Name", value: node.topic.replace(/[^\w.-]+/g, "."), required: true },
    ],
    async submit({ filter, kind, name }) {
      const url = kind + path`/${vhost}/${name}`;
      const missing = await request("GET", url).then(
        () => false,
        (error) => error.status === 404,
      );
      if (missing) await request("PUT", url, { body: kind === "queues" ? { durable: true } : {} });
      await request("POST", path`bindings/${vhost}/e/amq.topic/q/${name}`, { body: { routing_key: filter } });
      navigate(kind, vhost, name);
      return `Bound ${filter} to ${name}.`;
    },
  });
}

/** Lists the visible rows. A row without a node stands for hidden siblings. */
function flatten(node, depth, isOpen, rows) {
  const children = [...node.children.values()].sort((a, b) => compareNames(a.level, b.level));
  let shown = 0;
  for (; shown < Math.min(children.length, maxChildren) && rows.length < maxRows; shown++) {
    const child = children[shown];
    const open = isOpen(child, depth);
    rows.push({ node: child, depth, open });
    if (open) flatten(child, depth + 1, isOpen, rows);
  }
  if (shown < children.length) rows.push({ depth, hidden: children.length - shown });
  return rows;
}

/** Returns the node of a topic, or undefined. */
const find = (tree, topic) => topic.split("/").reduce((node, level) => node?.children.get(level), tree?.root);

function Row({ vhost, row: { node, depth, open, hidden }, onToggle }) {
  const indent = { paddingLeft: `${1 + Math.min(depth, 12) * 0.9}rem` };
  if (!node)
    return html`<tr><td colspan="6" style=${indent}><${Muted}>${plural(hidden, "more level")}; narrow the filter to see them<//></td></tr>`;
  const name = node.level ? html`<span class="name clipped">${node.level}</span>` : html`<${Muted}>(empty)<//>`;
  const select = () => setQuery({ topic: node.topic });
  return html`
    <tr aria-current=${route.get().query.topic === node.topic ? "true" : null}>
      <td style=${indent}><div class="tree-level" title=${node.topic}>
        ${
          node.children.size
            ? html`<button type="button" aria-expanded=${open} onClick=${() => onToggle(node.topic, !open)}><${Icon} name=${open ? "chevron-down" : "chevron-right"} />${name}</button>
            <${Muted}> ${plural(node.topics, "topic")}<//>
            ${node.last && html` <${Button} variant="quiet" icon="search" label="Open ${node.topic}" onClick=${select} />`}`
            : html`<button type="button" class="leaf" aria-label="Open ${node.topic}" onClick=${select}>${name}</button>`
        }
      </div></td>
      <td class="clipped preview">${node.last?.retained && html`<${Badge}>retained<//> `}${node.last && preview(node.last)}</td>
      <td class="text-end">${node.last?.timestamp > 0 && duration(Date.now() - node.last.timestamp)}</td>
      <td class="text-end wide">${rate(node.rate)}</td>
      <td class="text-end wide">${count(node.messages)}</td>
      <td class="text-end"><${Button} variant="quiet" icon="git-fork" label="Bind ${node.topic}" onClick=${() => bindBranch(vhost, node)}><span class="wide">Bind</span><//></td>
    </tr>`;
}

function Tree({ vhost, tree }) {
  const [toggled, setToggled] = useState(new Map());
  const rows = flatten(tree.root, 0, (node, depth) => toggled.get(node.topic) ?? depth < 2, []);
  if (!rows.length)
    return html`<${Empty} icon="radio-tower" title="Waiting for messages">Topics appear when a client publishes to them.<//>`;
  const onToggle = (topic, open) => setToggled(new Map(toggled).set(topic, open));
  return html`
    <${Scroller}>
      <table class="table table-hover tree">
        <thead>
          <tr><th>Topic</th><th>Last value</th><th class="text-end">Age</th><th class="text-end wide">Rate</th><th class="text-end wide">Messages</th><th><span class="visually-hidden">Actions</span></th></tr>
        </thead>
        <tbody>${rows.map((row) => html`<${Row} key=${row.node?.topic} vhost=${vhost} row=${row} onToggle=${onToggle} />`)}</tbody>
      </table>
    <//>
    ${tree.omitted > 0 && html`<div class="card-footer">${plural(tree.omitted, "message")} not shown, because there are too many topics. Narrow the filter.</div>`}`;
}

const isTopic = (filter) => Boolean(filter) && !/[+#]/.test(filter);

export function TopicTree() {
  const vhost = defaultVhost();
  const { search, topic: selected } = route.use().query;
  const topic = selected ?? (isTopic(search) ? search : null); // a silent device has no row to select
  const onSearch = (text) => setQuery({ search: text, topic: isTopic(text) ? null : selected });
  const onClose = () => setQuery({ topic: null, search: isTopic(search) ? null : search });
  const { tree, error } = useTree(vhost, search || "#");
  return html`
    <${Page} title="Topic tree" description="The MQTT topics that you may read, with their last values. Select or type a topic to see its history.">
      <div class="columns topic-columns ${selected ? "" : "typed"}"><${Card}>
        <div class="toolbar">
          <${Search} label="Topic filter, such as sensors/#" value=${search} onChange=${onSearch} />
          <${Muted}>Tenant ${vhost}<//>
        </div>
        ${error && html`<${Alert}>${error.message}${error.status === 401 && " Enter a filter that you may subscribe to."}<//>`}
        ${tree ? (!error || tree.nodes > 0) && html`<${Tree} vhost=${vhost} tree=${tree} />` : html`<${Loading} />`}
      <//>
      ${topic && html`<${TopicLeaf} key=${topic} vhost=${vhost} topic=${topic} last=${find(tree, topic)?.last} onClose=${onClose} />`}</div>
    <//>`;
}

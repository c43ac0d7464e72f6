// A live tree of MQTT topics. It is a subscription with the user's permissions while the page is visible.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "../lib/preact-hooks.js";
import { path, request } from "../api.js";
import { now } from "../clock.js";
import {
  Alert,
  Badge,
  Button,
  Card,
  Cut,
  Empty,
  Icon,
  Loading,
  Muted,
  Page,
  Search,
  TenantChoice,
  html,
} from "../components.js";
import { openForm } from "../dialogs.js";
import { count, dateTime, duration, plural, rate } from "../format.js";
import { isOutage } from "../freshness.js";
import { birthTopicOf } from "../payload/decoding.js";
import { Preview } from "../payload/viewer.js";
import { useAllowed } from "../permissions.js";
import { hrefWith, navigate, route, setQuery, usePageTenant } from "../state.js";
import { TopicKey } from "./topic-key.js";
import { TopicLeaf } from "./topic-leaf.js";
import { useRetainedValues, useTree } from "./topic-model.js";
import { checkTopicKey, logNameOf, parseSearch } from "./topic-names.js";

// Only the rows in sight are drawn, and some before and after them.
const rowHeight = 40; // pixels, as in console.css
const spareRows = 10;

function bindBranch(vhost, node) {
  openForm({
    title: `Store ${node.topic}`,
    tenant: vhost,
    text: "Later messages on these topics are stored in a queue or Kafka topic, which is created if it is missing.",
    action: "Bind",
    fields: [
      {
        name: "filter",
        label: "Topic filter",
        value: node.children ? `${node.topic}/#` : node.topic,
        required: true,
        help: ({ filter }) => html`<${TopicKey} value=${filter} topic=${node.topic} />`,
      },
      { name: "kind", label: "Store in", options: { topics: "Kafka topic", queues: "Queue" } },
      { name: "name", label: "Name", type: "name", value: logNameOf(node.topic), required: true },
    ],
    async submit({ filter, kind, name }) {
      await checkTopicKey(filter, node.topic);
      const url = kind + path`/${vhost}/${name}`;
      const missing = await request("GET", url).then(
        () => false,
        (error) => error.status === 404,
      );
      const body = kind === "queues" ? { durable: true } : {};
      if (missing) await request("PUT", url, { body, headers: { "If-None-Match": "*" } });

      try {
        await request("POST", path`bindings/${vhost}/e/amq.topic/q/${name}`, { body: { routing_key: filter } });
      } catch (error) {
        if (missing) await request("DELETE", `${url}?max_discard=0`).catch(() => {});
        throw error;
      }
      navigate(kind, vhost, name);
      return `Bound ${filter} to ${name}.`;
    },
  });
}

function Row({ node, index, open, onToggle, onBind }) {
  const name = node.name ? html`<span class="name clipped">${node.name}</span>` : html`<${Muted}>(empty)<//>`;
  function select() {
    // On a phone, an open topic covers the tree, so Back must return to it.
    if (route.get().query.topic) setQuery({ topic: node.topic });
    else location.hash = hrefWith({ topic: node.topic });
  }
  return html`
    <tr aria-rowindex=${index + 2} aria-current=${route.get().query.topic === node.topic ? "true" : null}>
      <td style=${{ "--depth": String(Math.min(node.depth, 12)) }}><div class="tree-level" title=${node.topic}>
        ${
          node.children
            ? html`<button type="button" aria-expanded=${open} onClick=${() => onToggle(node.topic, !open)}><${Icon} name=${open ? "chevron-down" : "chevron-right"} />${name}</button>
            <${Muted}> ${plural(node.topics, "topic")}<//>
            ${node.isTopic && html` <${Button} variant="quiet" icon="search" label="Open ${node.topic}" onClick=${select} />`}`
            : html`<button type="button" class="leaf" aria-label="Open ${node.topic}" onClick=${select}>${name}</button>`
        }
      </div></td>
      <td class="clipped preview">${node.last?.retained && html`<${Badge}>retained<//> `}${node.last && html`<${Preview} message=${node.last} />`}</td>
      <td class="text-end age">${node.last?.timestamp > 0 && duration(now() - node.last.timestamp)}</td>
      <td class="text-end wide">${rate(node.rate(now()))}</td>
      <td class="text-end wide">${count(node.messages)}</td>
      ${onBind && html`<td class="text-end"><${Button} variant="quiet" icon="git-fork" label="Bind ${node.topic}" onClick=${() => onBind(node)}><span class="wide">Bind</span><//></td>`}
    </tr>`;
}

function Rows({ vhost, rows, isOpen, onToggle, isListed }) {
  const scroller = useRef();
  const [top, setTop] = useState(0); // the first row in sight
  const inSight = Math.ceil(innerHeight / rowHeight);
  const first = Math.max(Math.min(top, rows.length - inSight) - spareRows, 0);
  const shown = rows.slice(first, first + inSight + 2 * spareRows);
  useRetainedValues(vhost, shown);

  // After a reload, the selected topic is in sight again.
  useLayoutEffect(() => {
    const selected = rows.findIndex((node) => node.topic === route.get().query.topic);
    const isBelow = (selected + 2) * rowHeight > scroller.current.clientHeight;
    if (isListed && isBelow && scroller.current.scrollTop === 0)
      scroller.current.scrollTop = (selected - 3) * rowHeight;
  }, [isListed]);

  const mayBind = useAllowed({ vhost, configure: { vhost: "" }, write: { vhost: "" } });
  const onBind = mayBind && ((node) => bindBranch(vhost, node));
  const space = {
    paddingTop: `${first * rowHeight}px`,
    paddingBottom: `${(rows.length - first - shown.length) * rowHeight}px`,
  };
  return html`
    <div class="tree-scroller" ref=${scroller} tabindex="0" role="group" aria-label="Topics"
      onScroll=${(event) => setTop(Math.floor(event.target.scrollTop / rowHeight))}>
      <div style=${space}>
        <table class="table table-hover tree" aria-rowcount=${rows.length + 1}>
          <thead>
            <tr aria-rowindex="1">
              <th>Topic</th><th>Last value</th><th class="text-end age">Age</th><th class="text-end wide">Rate</th><th class="text-end wide">Messages</th>
              ${mayBind && html`<th class="bind"><span class="visually-hidden">Actions</span></th>`}
            </tr>
          </thead>
          <tbody>
            ${shown.map((node, i) => html`<${Row} key=${node.topic} node=${node} index=${first + i} open=${isOpen(node)} onToggle=${onToggle} onBind=${onBind} />`)}
          </tbody>
        </table>
      </div>
    </div>`;
}

/** Says what the tree lacks. */
function Omissions({ tree }) {
  const clock = (ms) => dateTime(ms).slice(11, 19);
  const notes = [
    !tree.isListed && `Loading the retained topics, ${count(tree.root.topics)} so far…`,
    tree.listError && `Retained topics are missing. ${tree.listError.message}`,
    tree.isCut && "Some retained topics are not shown, because there are too many or their names are too long.",
    tree.omitted > 0 && `${plural(tree.omitted, "message")} not shown, because there were too many topics.`,
    (tree.isCut || tree.omitted > 0) && "Type a part of a name, and the broker looks for it among all topics.",
    tree.pause &&
      `Messages from ${clock(tree.pause.from)} to ${clock(tree.pause.to)} were not seen, unless they are retained.`,
  ].filter(Boolean);
  return notes.length > 0 && html`<${Cut}>${notes.join(" ")}<//>`;
}

function Explorer({ vhost }) {
  const { search = "", topic: selected } = route.use().query;
  const parsed = useMemo(() => parseSearch(search), [search]);
  const tree = useTree(vhost, parsed);
  const [toggled, setToggled] = useState(new Map());
  useEffect(() => setToggled(new Map()), [search]); // a closed level would hide the matches
  const isOpen = (node) => toggled.get(node.topic) ?? (Boolean(search) || node.depth < 2);
  const onToggle = (topic, open) => setToggled(new Map(toggled).set(topic, open));
  const rows = useMemo(() => tree.rows(parsed.pattern, isOpen), [tree, tree.nodes, parsed, toggled]);

  // A silent device has no row to select, so its topic is opened by typing all of it.
  const typed = search.trim() && !/[+#*]/.test(search) ? search : null;
  const hasNoMatch = !rows.length && (tree.isListed || Boolean(tree.error));
  const topic = selected ?? (typed && (hasNoMatch || tree.find(typed)?.isTopic) ? typed : null);
  const onSearch = (text) => setQuery({ search: text, topic: text && !/[+#]/.test(text) ? null : selected });
  const onClose = () => setQuery({ topic: null, search: topic === typed ? null : search });
  const birthTopic = topic && birthTopicOf(topic);

  const { error } = tree;
  const isReported = isOutage(error) && tree.heardAt > 0; // by the shell
  let content = !error && html`<${Loading} />`;
  if (rows.length) {
    content = html`<${Rows} key=${search} vhost=${vhost} rows=${rows} isOpen=${isOpen} onToggle=${onToggle} isListed=${tree.isListed} />`;
  } else if (tree.isListed) {
    const title = search ? "No topic matches yet" : "Waiting for messages";
    content = html`<${Empty} icon="radio-tower" title=${title}>Topics appear when a client publishes to them.<//>`;
  }
  return html`
    <div class="columns topic-columns ${selected ? "" : "typed"}">
      <${Card}>
        <div class="toolbar">
          <${Search} label="Topic filter, or a part of a name" value=${search} onChange=${onSearch} />
          ${typed?.includes("/") && !topic && html`<${Button} onClick=${() => setQuery({ topic: typed })}>Open as a topic<//>`}
          <${TenantChoice} vhost=${vhost} />
        </div>
        ${error && !isReported && html`<${Alert}>${error.message}${error.status === 401 && " Enter a filter that you may subscribe to."}<//>`}
        ${content}
        ${tree.heardAt > 0 && html`<${Omissions} tree=${tree} />`}
      <//>
      ${
        topic &&
        html`<${TopicLeaf} key=${topic} vhost=${vhost} topic=${topic} last=${tree.find(topic)?.last}
          birth=${birthTopic && tree.find(birthTopic)?.last} onClose=${onClose} />`
      }
    </div>`;
}

export function TopicTree() {
  const vhost = usePageTenant();
  return html`
    <${Page} title="Topic tree" description="The MQTT topics that you may read, with their last values. Select or type a topic to see its history.">
      <${Explorer} key=${vhost} vhost=${vhost} />
    <//>`;
}

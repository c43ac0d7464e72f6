// The retained messages of a tenant. The page loads all names, to order them as people do, and the payloads of one page.
import { useMemo, useRef } from "../lib/preact-hooks.js";
import { path, usePolling } from "../api.js";
import {
  Button,
  Card,
  Cut,
  Empty,
  Loaded,
  Muted,
  Page,
  Scroller,
  Search,
  TenantChoice,
  html,
  usePageOf,
} from "../components.js";
import { confirmDiscard } from "../discard.js";
import { bytes, count, dateTime } from "../format.js";
import { Payload, Preview } from "../payload/viewer.js";
import { Allowed } from "../permissions.js";
import { route, setQuery, usePageTenant } from "../state.js";
import { ExpandableRow } from "./messages.js";
import { bySortKey, parseSearch, retainedMessages, retainedTopics, sortKeyOf } from "./topic-names.js";

const maxTopics = 400000;
const manyTopics = 5000; // their names take longer, so they are loaded less often
const maxPayload = 64 * 1024;

/**
 * Asks before it deletes the retained message of a topic.
 * @param {string} vhost
 * @param {string} topic
 * @param {string} action the verb of the button
 */
export function deleteRetained(vhost, topic, action) {
  confirmDiscard({
    title: `${action} the retained message of ${topic}?`,
    vhost,
    action,
    url: path`mqtt/retained/${vhost}/${topic}`,
    done: "Deleted the retained message",
  });
}

/** Resolves to {topics, isCut}: the matching topics in order, and whether there are more. */
async function loadTopics(vhost, search, signal) {
  const found = [];
  let isCut = false;
  for await (const topics of retainedTopics(vhost, search, signal)) {
    isCut = found.length >= maxTopics;
    if (isCut) break;
    for (const topic of topics)
      if (search.pattern?.test(topic) ?? true) found.push({ topic, sortKey: sortKeyOf(topic) });
  }
  return { topics: found.sort(bySortKey).map(({ topic }) => topic), isCut };
}

function Row({ vhost, message: m }) {
  function remove(event) {
    event.stopPropagation();
    deleteRetained(vhost, m.topic, "Delete");
  }
  return html`
    <${ExpandableRow} label=${html`<span class="name">${m.topic}</span>`} columns="6" details=${() => html`<${Payload} message=${m} />`}>
      <td class="clipped preview"><${Preview} message=${m} /></td>
      <td class="text-end">${m.qos}</td>
      <td class="text-end"><${Muted}>${bytes(m.payload_bytes)}<//></td>
      <td class="text-nowrap"><${Muted}>${m.expires_at ? dateTime(m.expires_at) : "Never"}<//></td>
      <td class="text-end"><${Allowed} vhost=${vhost} write=${{ mqtt: m.topic }}><${Button} variant="quiet" icon="trash" label="Delete ${m.topic}" onClick=${remove} /><//></td>
    <//>`;
}

function Messages({ vhost, topics }) {
  const [shown, pager] = usePageOf(topics);
  const result = usePolling((signal) => retainedMessages(vhost, shown, maxPayload, signal), [shown.join("\0")]);
  return html`
    <${Loaded} result=${result}>${(messages) => html`
      <${Scroller}>
        <table class="table table-hover">
          <thead>
            <tr><th>Topic</th><th>Payload</th><th class="text-end">QoS</th><th class="text-end">Size</th><th>Expires</th><th><span class="visually-hidden">Actions</span></th></tr>
          </thead>
          <tbody>${[...messages.values()].map((m) => html`<${Row} key=${m.topic} vhost=${vhost} message=${m} />`)}</tbody>
        </table>
      <//>`}
    <//>
    ${pager}`;
}

function TenantRetained({ vhost }) {
  const { search } = route.use().query;
  const parsed = useMemo(() => parseSearch(search), [search]);
  const size = useRef(0);
  const interval = () => (size.current > manyTopics || parsed.text ? 30000 : 5000);
  const result = usePolling((signal) => loadTopics(vhost, parsed, signal), [parsed], interval);
  size.current = result.data?.topics.length ?? 0;
  return html`
    <${Card}>
      <div class="toolbar">
        <${Search} label="Topic filter, or a part of a name" value=${search} onChange=${(text) => setQuery({ search: text, page: null })} />
        <${TenantChoice} vhost=${vhost} />
      </div>
      <${Loaded} result=${result}>${({ topics, isCut }) => html`
        ${topics.length ? html`<${Messages} vhost=${vhost} topics=${topics} />` : html`<${Empty} icon="pin" title=${search ? "No retained messages match" : "No retained messages"} />`}
        ${isCut && html`<${Cut}>There are more than these ${count(topics.length)}. Type a filter or a part of a name to find the others.<//>`}`}
      <//>
    <//>`;
}

export function Retained() {
  const vhost = usePageTenant();
  return html`
    <${Page} title="Retained messages" description="The last retained MQTT message of each topic, which new subscribers receive.">
      <${TenantRetained} key=${vhost} vhost=${vhost} />
    <//>`;
}

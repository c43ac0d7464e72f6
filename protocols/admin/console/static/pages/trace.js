// The packets of one client or user.
import { useEffect, useRef, useState } from "../lib/preact-hooks.js";
import { path, request, withQuery } from "../api.js";
import { Alert, Badge, Button, Card, Empty, Muted, Page, Protocol, Table, html } from "../components.js";
import { count, dateTime, plural } from "../format.js";
import { saveJSON } from "../json.js";
import { route, selectedVhost, setQuery } from "../state.js";

const kept = 5000;
const shown = 300;
const pollInterval = 500;
const directions = { in: ["From client", "good"], out: ["To client", "neutral"], event: ["Event", "warn"] };

/** Returns [trace, start, stop]. trace is {packets, skipped, missing, running, error}, or null. Leaving the page stops it. */
function useTrace() {
  const [trace, setTrace] = useState(null);
  const url = useRef();
  const stop = () => url.current && request("DELETE", url.current).catch(() => {}); // it ends by itself otherwise
  useEffect(() => stop, []);

  async function start(body) {
    let state = { packets: [], skipped: 0, missing: [], running: true };
    try {
      const { id, missing_nodes: absent } = await request("POST", "packet-traces", { body });
      url.current = path`packet-traces/${id}`;
      for (let cursor; state.running; ) {
        const page = await request("GET", withQuery(url.current, { cursor }));
        const packets = [...state.packets, ...page.packets].slice(-kept);
        state = {
          packets,
          skipped: page.skipped,
          missing: [...new Set([...absent, ...page.missing_nodes])],
          running: !page.ended,
        };
        cursor = page.cursor;
        setTrace(state);
        if (state.running) await new Promise((resolve) => setTimeout(resolve, pollInterval));
      }
    } catch (error) {
      stop();
      setTrace({ ...state, error, running: false });
    }
    url.current = null;
  }
  return [trace, start, stop];
}

function Packets({ trace }) {
  const columns = [
    {
      title: "Time",
      cell: (p) =>
        html`<span class="text-nowrap" title="On node ${p.node}"><${Muted}>${dateTime(Date.parse(p.time)).slice(11)}<//></span>`,
    },
    {
      title: "Client",
      cell: (
        p,
      ) => html`<span class="d-flex gap-2 align-items-center text-nowrap" title="${p.user} in ${p.vhost} from ${p.peer}">
        <${Protocol} name=${p.protocol} /><span class="event-name">${p.client_id || p.peer}</span></span>`,
    },
    {
      title: "Direction",
      cell: (p) => html`<${Badge} tone=${directions[p.direction][1]}>${directions[p.direction][0]}<//>`,
    },
    {
      title: "Packet",
      cell: (p) => html`<span class="text-nowrap" title=${plural(p.bytes, "byte")}>${p.packet}</span>`,
    },
    {
      title: "Details",
      cell: (p) => html`<span class="text-break font-monospace small">${p.fields} ${p.content}</span>
        ${p.content_hidden && html` <${Badge} title="You may not read everything in ${p.vhost}.">Content hidden<//>`}`,
    },
  ];
  const empty = html`<${Empty} icon="radio-tower" title=${trace.running ? "Waiting for packets" : "No packets"} />`;
  const actions =
    trace.packets.length > 0 &&
    html`<${Button} icon="download" onClick=${() => saveJSON("trace.json", JSON.stringify(trace.packets, null, 2))}>Download<//>`;
  return html`
    <${Card} title="Packets" note="Newest first" actions=${actions}>
      <${Table} columns=${columns} rows=${trace.packets.slice(-shown).reverse()} empty=${empty} />
      ${trace.packets.length > shown && html`<div class="card-footer">Showing the newest ${shown} packets. The download has ${count(trace.packets.length)}.</div>`}
    <//>`;
}

export function Trace() {
  const { client, user, vhost } = route.use().query;
  const tenant = vhost ?? selectedVhost.get();
  const [trace, start, stop] = useTrace();
  const [starting, setStarting] = useState(false);
  const running = starting || trace?.running;
  function onSubmit(event) {
    event.preventDefault();
    if (running) return;
    const form = Object.fromEntries(new FormData(event.target));
    setQuery({ client: form.client_id, user: form.user });
    setStarting(true);
    start({ ...form, seconds: Number(form.seconds), vhost: tenant }).finally(() => setStarting(false));
  }
  return html`
    <${Page} title="Trace" description="The packets of one client or user${tenant ? ` in tenant ${tenant}` : ""}, on all nodes. Credentials are never shown, and each trace is audited.">
      <${Card}>
        <form class="toolbar align-items-end" onSubmit=${onSubmit}>
          <label class="form-label mb-0">Client ID or connection name<input class="form-control" name="client_id" defaultValue=${client} /></label>
          <label class="form-label mb-0">User<input class="form-control" name="user" defaultValue=${user} /></label>
          <label class="form-label mb-0">Duration
            <select class="form-select" name="seconds">
              <option value="60">1 minute</option>
              <option value="600">10 minutes</option>
              <option value="3600">1 hour</option>
            </select>
          </label>
          ${running ? html`<${Button} key="stop" icon="pause" onClick=${stop}>Stop<//>` : html`<button key="start" class="btn btn-primary">Start</button>`}
        </form>
      <//>
      ${trace?.error && html`<${Alert}>${trace.error.message}<//>`}
      ${trace?.missing.length > 0 && html`<${Alert} tone="warning">These nodes do not answer, so packets may be missing: ${trace.missing.join(", ")}.<//>`}
      ${trace?.skipped > 0 && html`<${Alert} tone="warning">Skipped ${plural(trace.skipped, "packet")} that came faster than they could be read.<//>`}
      ${trace && html`<${Packets} trace=${trace} />`}
    <//>`;
}

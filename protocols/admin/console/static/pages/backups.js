// The schedule of backups, and those in the object store.
import { hasRole, request, useApi, usePolling } from "../api.js";
import { Alert, Badge, Button, Card, Empty, Facts, Loaded, Muted, Table, html, numberColumn } from "../components.js";
import { bytes, dateTime, duration } from "../format.js";
import { downloadBackup, takeBackup, verifyBackup } from "./backup-actions.js";

const started = (run) => `${dateTime(Date.parse(run.started_at))} on node ${run.node}`;

function facts({ bucket, interval_seconds, keep, next_at, running, last_success: success, last_failure: failure }) {
  if (!bucket) return [["Schedule", "None. This node has no object store."]];
  const recovered = success && failure && Date.parse(success.started_at) > Date.parse(failure.started_at);
  return [
    ["Schedule", `${interval_seconds ? `Every ${duration(interval_seconds * 1000)}` : "None"}, keeping ${keep}`],
    running ? ["Running since", started(running)] : next_at && ["Next", dateTime(Date.parse(next_at))],
    [
      "Last success",
      success
        ? `${started(success)}: ${bytes(success.bytes)}, of which ${bytes(success.stored_bytes ?? 0)} new`
        : "None",
    ],
    failure && [
      "Last failure",
      html`${!recovered && html`<${Badge} tone="bad">failing<//>`} ${started(failure)}: ${failure.error}`,
    ],
  ];
}

/** Resolves to {rows} or {failure}. An outage of the object store says nothing about the rest of the page. */
function listBackups(signal) {
  return request("GET", "backups", { signal, timeout: 60000 }).then(
    (rows) => ({ rows }),
    (error) => (error.status >= 500 ? { failure: error.message } : Promise.reject(error)),
  );
}

function StoredBackups() {
  const state = (b) =>
    b.error
      ? html`<${Badge} tone="bad">${b.damaged ? "damaged" : "incomplete"}<//> <${Muted}>${b.error}<//>`
      : html`<${Badge} tone="good">complete<//>`;
  const columns = [
    { title: "Backup", cell: (b) => html`<span class="name">${b.id}</span>` },
    { title: "Started", cell: (b) => dateTime(Date.parse(b.started_at)) },
    numberColumn("Size", "bytes", bytes),
    { title: "State", cell: state },
    { cell: (b) => html`<${Button} variant="quiet" onClick=${() => verifyBackup(b)}>Verify<//>` },
  ];
  const newestFirst = (rows) => rows.toSorted((a, b) => b.id.localeCompare(a.id));
  const empty = html`<${Empty} title="No backups in the object store" />`;
  return html`
    <${Loaded} result=${usePolling(listBackups, [], 60000)}>
      ${({ rows, failure }) => (failure ? html`<${Alert}>The backups in the object store cannot be listed: ${failure}<//>` : html`<${Table} columns=${columns} rows=${newestFirst(rows)} rowKey=${(b) => b.id} empty=${empty} />`)}
    <//>`;
}

export function Backups() {
  const result = useApi("backup/status", 10000);
  const mayBackUp = result.data && hasRole("administrator");
  const actions =
    mayBackUp &&
    html`
    <${Button} icon="download" onClick=${downloadBackup}>Download backup<//>
    <${Button} onClick=${() => takeBackup(result.data)}>Take backup<//>`;
  const note =
    "Take a backup here or with trivium backup. Only those in the object store are listed. Check a directory or a download with trivium restore --check --from, on the machine that has it.";
  return html`
    <${Card} title="Backups" note=${note} actions=${actions}>
      <${Loaded} result=${result}>${(status) => html`<${Facts} items=${facts(status)} />`}<//>
      ${mayBackUp && result.data.bucket && html`<${StoredBackups} />`}
    <//>`;
}

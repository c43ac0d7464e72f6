// The state of the backups to the bucket.
import { useApi } from "../api.js";
import { Badge, Card, Facts, Loaded, html } from "../components.js";
import { bytes, dateTime, duration } from "../format.js";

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

export function Backups() {
  return html`
    <${Card} title="Backups">
      <${Loaded} result=${useApi("backup/status", 10000)}>${(status) => html`<${Facts} items=${facts(status)} />`}<//>
    <//>`;
}

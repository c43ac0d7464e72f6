// Export and import of definitions.
import { useRef, useState } from "../lib/preact-hooks.js";
import { request } from "../api.js";
import { Alert, Button, Card, Page, html } from "../components.js";
import { confirm, notify } from "../dialogs.js";
import { bytes } from "../format.js";
import { parseJSON, saveJSON } from "../json.js";
import { inSelectedVhost, selectedVhost } from "../state.js";

async function download() {
  const text = await request("GET", inSelectedVhost("definitions"), { raw: true });
  saveJSON("definitions.json", JSON.stringify(parseJSON(text), null, 2) + "\n");
}

function upload(event, setWarnings) {
  const [file] = event.target.files;
  event.target.value = ""; // allows choosing the same file again
  confirm({
    title: `Import ${file.name}?`,
    text: `The file has ${bytes(file.size)}. Its users, permissions and policies replace existing ones of the same name.`,
    action: "Import",
    done: "Imported the definitions.",
    run: async (guard) => {
      const report = await request("POST", guard(inSelectedVhost("definitions")), { body: await file.text() });
      setWarnings(report?.warnings ?? []);
    },
  });
}

function Warnings({ list }) {
  return (
    list.length > 0 &&
    html`
    <${Alert} tone="warning">
      The file was imported, but these parts of it have no effect:
      <ul>${list.map((w) => html`<li>${w.kind} <code>${w.name}</code>${w.vhost && ` in the tenant ${w.vhost}`}: ${w.reason}</li>`)}</ul>
    <//>`
  );
}

export function Definitions() {
  const picker = useRef();
  const [warnings, setWarnings] = useState([]);
  const vhost = selectedVhost.get();
  return html`
    <${Page} title="Definitions" description="The broker’s configuration as JSON, in RabbitMQ’s format. Messages are not included.">
      <${Warnings} list=${warnings} />
      <div class="columns">
        <${Card} title="Export">
          <div class="card-body">
            <p>${
              vhost
                ? `The queues, exchanges, bindings and policies of the tenant ${vhost}.`
                : "All tenants, users, permissions, queues, exchanges, bindings and policies. The file contains password hashes."
            }</p>
            <${Button} variant="primary" icon="download" onClick=${() => download().catch((error) => notify(error.message))}>Download definitions<//>
          </div>
        <//>
        <${Card} title="Import">
          <div class="card-body">
            <p>Import a JSON or YAML file from Trivium or RabbitMQ${vhost && ` into the tenant ${vhost}`}. It is validated first. Existing queues, topics and exchanges stay unchanged.</p>
            <input type="file" accept=".json,.yaml,.yml,application/json" hidden ref=${picker} onChange=${(event) => upload(event, setWarnings)} />
            <${Button} icon="upload" onClick=${() => picker.current.click()}>Choose a file<//>
          </div>
        <//>
      </div>
    <//>`;
}

// Export and import of definitions.
import { useRef } from "../lib/preact-hooks.js";
import { request } from "../api.js";
import { Button, Card, Page, html } from "../components.js";
import { confirm, notify } from "../dialogs.js";
import { bytes } from "../format.js";
import { saveJSON } from "../json.js";
import { inSelectedVhost, selectedVhost } from "../state.js";

async function download() {
  saveJSON("definitions.json", await request("GET", inSelectedVhost("definitions"), { raw: true }));
}

function upload(event) {
  const [file] = event.target.files;
  event.target.value = ""; // allows choosing the same file again
  confirm({
    title: `Import ${file.name}?`,
    text: `The file has ${bytes(file.size)}. Its users, permissions and policies replace existing ones of the same name.`,
    action: "Import",
    done: "Imported the definitions.",
    run: async () => request("POST", inSelectedVhost("definitions"), { body: await file.text() }),
  });
}

export function Definitions() {
  const picker = useRef();
  const vhost = selectedVhost.get();
  return html`
    <${Page} title="Definitions" description="The broker’s configuration as JSON, in RabbitMQ’s format. Messages are not included.">
      <div class="columns">
        <${Card} title="Export">
          <div class="card-body">
            <p>${vhost
              ? `The queues, exchanges, bindings and policies of the tenant ${vhost}.`
              : "All tenants, users, permissions, queues, exchanges, bindings and policies. The file contains password hashes."}</p>
            <${Button} variant="primary" icon="download" onClick=${() => download().catch((error) => notify(error.message))}>Download definitions<//>
          </div>
        <//>
        <${Card} title="Import">
          <div class="card-body">
            <p>Import a file from Trivium or RabbitMQ${vhost && ` into the tenant ${vhost}`}. It is validated first. Existing queues and exchanges stay unchanged.</p>
            <input type="file" accept=".json,application/json" hidden ref=${picker} onChange=${upload} />
            <${Button} icon="upload" onClick=${() => picker.current.click()}>Choose a file<//>
          </div>
        <//>
      </div>
    <//>`;
}

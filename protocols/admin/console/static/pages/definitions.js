// Export and import of definitions.
import { useRef } from "../lib/preact-hooks.js";
import { reloadSession } from "../access.js";
import { path, request, session, withQuery } from "../api.js";
import { Alert, Button, Card, Page, html } from "../components.js";
import { notify, openForm } from "../dialogs.js";
import { bytes, plural } from "../format.js";
import { parseJSON, saveJSON } from "../json.js";
import { createStore, inSelectedVhost, selectedVhost } from "../state.js";

/** The last import as {user, file, warnings}, unless another file has been chosen since. It survives a new login. */
const lastImport = createStore(null);

async function download() {
  const text = await request("GET", inSelectedVhost("definitions"), { raw: true, timeout: 60000 });
  saveJSON("definitions.json", JSON.stringify(parseJSON(text), null, 2) + "\n");
}

const describeProblem = ({ kind, name, vhost, reason }) =>
  `${kind} ${name}${vhost ? ` in the tenant ${vhost}` : ""}: ${reason}`;

/** Sends a file as it was saved, so that the broker checks its encoding. The error of a file with problems lists each on a line. */
async function send(url, file) {
  try {
    return await request("POST", url, { body: file, timeout: 0 });
  } catch (error) {
    const problems = error.body?.problems;
    if (problems?.length) {
      error.message = `Nothing was imported, because the file has ${plural(problems.length, "problem")}:`;
      error.lines = problems.map(describeProblem);
    } else if (error.status === 400) {
      error.message = `Failed to import ${file.name}: ${error.message}`;
    }
    throw error;
  }
}

async function importFile(url, file) {
  const user = session.get().name;
  const warnings = ((await send(url, file))?.warnings ?? []).map(describeProblem);
  lastImport.set({ user, file: file.name, warnings });

  await reloadSession();
  if (session.get()) return "Imported the definitions.";
  const details = [`The file has replaced the password or the tags of ${user}, so log in again.`];
  return { text: "Imported the definitions.", warnings, details };
}

function describeMerge(vhost, { tenants, users }) {
  const names = tenants.length > 10 ? `${tenants.slice(0, 10).join(", ")} and more` : tenants.join(", ");
  const leftOut = users > 0 ? ` Its ${plural(users, "user")} and their permissions are left out.` : "";
  return `The file has objects of the tenants ${names}. All of them would be created in ${vhost}.${leftOut} To restore each tenant by itself, cancel and select “All tenants”.`;
}

/** Asks before an import into one tenant merges several tenants, or connects that tenant to anything outside it. */
function askAgain(url, file, vhost, { merge, outside = [] }) {
  const shovels = outside.slice(0, 10).map(({ name, reason }) => `The shovel ${name}: ${reason}.`);
  const more = outside.length > 10 && `${plural(outside.length - 10, "more shovel")} would reach outside too.`;
  openForm({
    title: merge
      ? `Merge ${merge.tenants.length} tenants into ${vhost}?`
      : `Import shovels that reach outside ${vhost}?`,
    tenant: vhost,
    text: [merge && describeMerge(vhost, merge), ...shovels, more].filter(Boolean).join(" "),
    action: merge ? "Merge" : "Import",
    danger: true,
    submit: (_, guard) => importFile(guard(url), file),
  });
}

function upload(event) {
  const [file] = event.target.files;
  event.target.value = ""; // allows choosing the same file again
  lastImport.set(null);
  const vhost = selectedVhost.get();
  const url = vhost ? path`definitions/${vhost}` : "definitions";
  const effect = vhost
    ? `Its objects go into the tenant ${vhost}, where its policies, routes and shovels replace those of the same name. Users and permissions are not imported.`
    : "It is imported into the tenants that it names. Its users, permissions, policies, routes and shovels replace those of the same name. If it has your user, you may have to log in again.";
  openForm({
    title: `Import ${file.name}?`,
    tenant: vhost,
    text: `The file has ${bytes(file.size)}. ${effect}`,
    action: "Import",
    danger: true,
    async submit(_, guard) {
      const report = vhost ? await send(withQuery(url, { dry_run: true }), file) : {};
      return report.merge || report.outside ? askAgain(url, file, vhost, report) : importFile(guard(url), file);
    },
  });
}

function Warnings() {
  const last = lastImport.use();
  return (
    last?.user === session.get()?.name &&
    last?.warnings.length > 0 &&
    html`
    <${Alert} tone="warning">
      ${last.file} was imported, with these warnings:
      <ul>${last.warnings.map((line) => html`<li>${line}</li>`)}</ul>
    <//>`
  );
}

export function Definitions() {
  const picker = useRef();
  const vhost = selectedVhost.get();
  return html`
    <${Page} title="Definitions" description="The broker’s configuration as JSON, in RabbitMQ’s format. Messages are not included.">
      <${Warnings} />
      <div class="columns">
        <${Card} title="Export">
          <div class="card-body">
            <p>${
              vhost
                ? `The queues, exchanges, bindings and policies of the tenant ${vhost}.`
                : "All tenants, users, permissions, queues, exchanges, bindings and policies. The file contains password hashes."
            }</p>
            <p>The passwords of shovels, and the URL paths, secrets and headers of webhooks, are left out. In another broker, those are imported stopped until you edit them.</p>
            <${Button} variant="primary" icon="download" onClick=${() => download().catch((error) => notify(error.message))}>Download definitions<//>
          </div>
        <//>
        <${Card} title="Import">
          <div class="card-body">
            <p>Import a JSON or YAML file from Trivium or RabbitMQ${vhost && ` into the tenant ${vhost}`}. It is validated first. Existing queues, topics and exchanges stay unchanged.</p>
            <input type="file" accept=".json,.yaml,.yml,application/json" hidden ref=${picker} onChange=${upload} />
            <${Button} icon="upload" onClick=${() => picker.current.click()}>Choose a file<//>
          </div>
        <//>
      </div>
    <//>`;
}

// The links of the other brokers that connect to this one.
import { path, request } from "../api.js";
import { Badge, Button, List, Page, html, vhostColumn } from "../components.js";
import { openForm } from "../dialogs.js";
import { dateTime } from "../format.js";
import { Allowed } from "../permissions.js";
import { inSelectedVhost } from "../state.js";

const tones = { up: "good", down: "bad" };

/** @param {{vhost: string, name: string}} link */
function deleteLink({ vhost, name }) {
  openForm({
    title: `Delete the link ${name}?`,
    tenant: vhost,
    text: "It is no longer reported. If its broker connects again, the link returns.",
    action: "Delete",
    submit: () => request("DELETE", path`mqtt/links/${vhost}/${name}`).then(() => `Deleted ${name}.`),
  });
}

function DeleteButton({ link }) {
  return html`
    <${Allowed} vhost=${link.vhost} write=${{ mqtt: `$SYS/broker/connection/${link.name}/state` }}>
      <${Button} variant="quiet" icon="trash" label="Delete ${link.name}" onClick=${() => deleteLink(link)} />
    <//>`;
}

export function Links() {
  const columns = [
    { title: "Name", sort: "name", cell: (link) => html`<span class="name">${link.name}</span>` },
    vhostColumn(),
    { title: "State", sort: "state", cell: (link) => html`<${Badge} tone=${tones[link.state]}>${link.state}<//>` },
    { title: "Since", sort: "since", cell: (link) => link.since && dateTime(link.since) },
    { cell: (link) => html`<${DeleteButton} link=${link} />` },
  ];
  return html`
    <${Page} title="Links" description="Other brokers that connect to this one, such as those at remote sites.">
      <${List} url=${inSelectedVhost("mqtt/links")} noun="links" icon="plug" columns=${columns}
        hint="A shovel with a state topic, or a bridge of Mosquitto, keeps a link in $SYS/broker/connection/ID/state." />
    <//>`;
}

// Policies and operator policies.
import { hasRole, path, request } from "../api.js";
import { Button, List, Page, Pairs, Tabs, html, numberColumn, vhostColumn } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { withMatches } from "../matches.js";
import { inSelectedVhost } from "../state.js";

const queueTargets = {
  queues: "Queues",
  classic_queues: "Classic queues",
  quorum_queues: "Quorum queues",
  streams: "Streams",
};
const targets = { ...queueTargets, exchanges: "Exchanges", all: "Queues and exchanges" };

/** Creates a policy, or edits the given one. */
function editPolicy(resource, old) {
  openForm({
    title: old ? `Edit ${old.name}` : "Create a policy",
    text: "The policy applies to existing queues at once. Limits and TTLs can discard their messages.",
    action: "Save",
    fields: [
      !old && { name: "name", label: "Name", required: true },
      !old && vhostField(),
      {
        name: "pattern",
        label: "Pattern",
        value: old?.pattern,
        placeholder: "^orders\\.",
        required: true,
        help: "A regular expression over names.",
      },
      {
        name: "apply-to",
        label: "Apply to",
        value: old?.["apply-to"],
        options: resource === "policies" ? targets : queueTargets,
      },
      {
        name: "definition",
        label: "Definition",
        type: "json",
        required: true,
        value: old && JSON.stringify(old.definition),
        placeholder: '{"max-length": 10000, "message-ttl": 60000}',
      },
      {
        name: "priority",
        label: "Priority",
        type: "number",
        required: true,
        value: String(old?.priority ?? 0),
        help: "Of the matching policies, the one with the highest priority applies, unless one of its keys does not suit the queue’s type.",
      },
    ],
    async submit({ name = old.name, vhost = old.vhost, ...body }, guard) {
      const url = path`${resource}/${vhost}/${name}`;
      return withMatches(`Saved ${name}.`, { url, body }, () => request("PUT", guard(url), { body }));
    },
  });
}

function PolicyList({ resource, editable }) {
  const remove = (p) =>
    confirm({
      title: `Delete ${p.name}?`,
      text: "Its settings stop applying. Another matching policy may take its place.",
      action: "Delete",
      done: `Deleted ${p.name}.`,
      run: (guard) => request("DELETE", guard(path`${resource}/${p.vhost}/${p.name}`)),
    });
  const columns = [
    { title: "Name", sort: "name", cell: (p) => html`<span class="name">${p.name}</span>` },
    vhostColumn(),
    { title: "Pattern", cell: (p) => html`<code>${p.pattern}</code>` },
    { title: "Applies to", sort: "apply-to", cell: (p) => targets[p["apply-to"]] },
    { title: "Definition", cell: (p) => html`<${Pairs} of=${p.definition} />` },
    numberColumn("Priority", "priority"),
    editable && {
      cell: (p) => html`
        <${Button} variant="quiet" onClick=${() => editPolicy(resource, p)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Delete ${p.name}" onClick=${() => remove(p)} />`,
    },
  ];
  return html`
    <${List} url=${inSelectedVhost(resource)} noun="policies" icon="sliders-horizontal" columns=${columns}
      actions=${editable && html`<${Button} variant="primary" icon="plus" onClick=${() => editPolicy(resource)}>Create policy<//>`} />`;
}

export function Policies() {
  return html`
    <${Page} title="Policies" description="Policies set limits, TTLs and dead lettering on all queues that match a pattern.">
      <${Tabs} tabs=${{
        policies: ["Policies", () => html`<${PolicyList} resource="policies" editable=${hasRole("policymaker")} />`],
        operator: hasRole("policymaker") && [
          "Operator policies",
          () => html`<${PolicyList} resource="operator-policies" editable=${hasRole("administrator")} />`,
        ],
      }} />
    <//>`;
}

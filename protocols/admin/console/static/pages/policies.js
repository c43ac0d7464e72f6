// Policies and operator policies.
import { hasRole, path, request } from "../api.js";
import { Button, List, Page, Pairs, Tabs, html, numberColumn, vhostColumn } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { withMatches } from "../matches.js";
import { create, openEditor } from "../objects.js";
import { inSelectedVhost } from "../state.js";
import { parseDuration, parseSize } from "../units.js";

const queueTargets = {
  queues: "Queues",
  classic_queues: "Classic queues",
  quorum_queues: "Quorum queues",
  streams: "Streams",
};
const targets = { ...queueTargets, exchanges: "Exchanges", all: "Queues and exchanges" };

/** The keys of a definition that also take a text with a unit, and the functions that turn that into the API's number. */
const unitParsers = {
  "message-ttl": parseDuration,
  expires: parseDuration,
  "consumer-timeout": parseDuration,
  "max-length-bytes": parseSize,
};

function withNumbers(definition) {
  const convert = (key, value) => (typeof value === "string" ? (unitParsers[key]?.(value) ?? value) : value);
  return Object.fromEntries(Object.entries(definition).map(([key, value]) => [key, convert(key, value)]));
}

const createPolicy = (resource) => openForm(policyForm(resource, null, (body, url) => create(url, body)));

const editPolicy = (resource, { vhost, name }) =>
  openEditor(path`${resource}/${vhost}/${name}`, (old, save) => policyForm(resource, old, save));

/** old is null for a new policy. */
function policyForm(resource, old, save) {
  return {
    tenant: old?.vhost,
    title: old ? `Edit ${old.name}` : "Create a policy",
    text: "The policy applies to existing queues at once. Limits and TTLs can discard their messages.",
    action: "Save",
    fields: [
      !old && { name: "name", label: "Name", type: "name", required: true },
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
        placeholder: '{"max-length": 10000, "message-ttl": "1h"}',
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
    async submit({ name = old.name, vhost = old.vhost, ...settings }, guard) {
      const url = path`${resource}/${vhost}/${name}`;
      const body = { ...settings, definition: withNumbers(settings.definition) };
      return withMatches(`Saved ${name}.`, { url, body }, () => save(body, guard(url)));
    },
  };
}

function PolicyList({ resource, editable }) {
  const remove = (p) =>
    confirm({
      title: `Delete ${p.name}?`,
      tenant: p.vhost,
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
      actions=${editable && html`<${Button} variant="primary" icon="plus" onClick=${() => createPolicy(resource)}>Create policy<//>`} />`;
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

// The MQTT rules of users and roles, and their test.
import { useState } from "../lib/preact-hooks.js";
import { path, request, useApi, withQuery } from "../api.js";
import { Badge, Button, Card, Empty, Loaded, Muted, Table, html } from "../components.js";
import { confirm, openForm, vhostField } from "../dialogs.js";
import { defaultVhost } from "../state.js";

const lines = (rules = []) => rules.flatMap((r) => [`${r.effect} ${r.access} ${r.filter}`, ...(r.except ?? []).map((filter) => `except ${filter}`)]);

/** Returns the form field that parseRules reads. */
export function rulesField(rules) {
  return {
    name: "rules",
    label: "MQTT rules",
    type: "textarea",
    value: lines(rules).join("\n"),
    placeholder: "allow readwrite dev/{username}/#\ndeny read dev/+/keys",
    help: "One per line: allow or deny; read, write or readwrite; and a topic filter, which may contain {username} and {client_id}. “except FILTER” limits the denial above it.",
  };
}

export function parseRules(text) {
  const rules = [];
  for (const line of text.split("\n").map((s) => s.trim()).filter(Boolean)) {
    const rule = line.match(/^(allow|deny) +(read|write|readwrite) +(.+)$/);
    const except = line.match(/^except +(.+)$/);
    if (rule) rules.push({ effect: rule[1], access: rule[2], filter: rule[3] });
    else if (except && rules.length) (rules.at(-1).except ??= []).push(except[1]);
    else throw new Error(`“${line}” is not a rule.`);
  }
  return rules;
}

export function RuleList({ rules }) {
  const all = lines(rules);
  const shown = 20;
  return html`
    ${all.slice(0, shown).map((line) => html`<div><code>${line}</code></div>`)}
    ${all.length > shown && html`<${Muted}>and ${all.length - shown} more<//>`}
    ${all.length === 0 && html`<${Muted}>None<//>`}`;
}

export function MQTTRules({ user }) {
  const edit = (old) => openForm({
    title: `MQTT rules of ${user}${old ? ` in ${old.vhost}` : ""}`,
    text: "The user may use only the topics that a rule allows and none denies, counting those of its roles.",
    action: "Save",
    fields: [!old && vhostField(), rulesField(old?.rules)],
    async submit({ vhost = old.vhost, rules }) {
      const url = path`mqtt-permissions/${vhost}/${user}`;
      if (!old && (await request("GET", url).catch(() => null))) throw new Error(`The user has rules in ${vhost} already. Edit those.`);
      await request("PUT", url, { body: { rules: parseRules(rules) } });
      return "Saved the rules.";
    },
  });
  const remove = (p) => confirm({
    title: `Remove the MQTT rules in ${p.vhost}?`,
    text: "The user’s roles and other permissions decide again, which may allow more topics.",
    action: "Remove",
    done: "Removed the rules.",
    run: () => request("DELETE", path`mqtt-permissions/${p.vhost}/${user}`),
  });
  const columns = [
    { title: "Virtual host", cell: (p) => p.vhost },
    { title: "Rules", cell: (p) => html`<${RuleList} rules=${p.rules} />` },
    {
      cell: (p) => html`
        <${Button} variant="quiet" onClick=${() => edit(p)}>Edit<//>
        <${Button} variant="quiet" icon="trash" label="Remove the rules in ${p.vhost}" onClick=${() => remove(p)} />`,
    },
  ];
  const empty = html`<${Empty} icon="shield" title="No MQTT rules">Roles and the permissions on amq.topic decide.<//>`;
  return html`
    <${Card} title="MQTT rules" note="Topic filters that the user may read or write, in every protocol."
      actions=${html`<${Button} icon="plus" onClick=${() => edit()}>Set MQTT rules<//>`}>
      <${Loaded} result=${useApi(path`users/${user}/mqtt-permissions`)}>${(rows) => html`<${Table} columns=${columns} rows=${rows} empty=${empty} />`}<//>
    <//>`;
}

function TestResult({ url }) {
  const columns = [
    { title: "Access", cell: (c) => (c.access === "read" ? "Read" : "Write") },
    { title: "Result", cell: (c) => html`<${Badge} tone=${c.allowed ? "good" : "warn"}>${c.allowed ? "allowed" : "denied"}<//>` },
    { title: "Reason", cell: (c) => c.reason },
  ];
  return html`<${Loaded} result=${useApi(url, 0)}>${(rows) => html`<${Table} columns=${columns} rows=${rows} />`}<//>`;
}

/** Tests a topic for a local user, or for an identity that has only the given role. */
export function RuleTest({ user, role }) {
  const [test, setTest] = useState(null);
  function onSubmit(event) {
    event.preventDefault();
    const { vhost, name, topic, client } = Object.fromEntries(new FormData(event.target));
    const url = withQuery(path`mqtt-permissions/${vhost}/${user ?? `ext:test:${name}`}/test`, { topic, client_id: client, role });
    setTest({ url, run: Date.now() });
  }
  const field = (label, name, attributes) => html`
    <label class="form-label">${label}<input class="form-control form-control-sm" name=${name} spellcheck=${false} autocomplete="off" ...${attributes} /></label>`;
  return html`
    <${Card} title="Test an MQTT topic" note="Shows which rule decides. Nothing is published.">
      <form class="inline-form" onSubmit=${onSubmit}>
        ${field("In virtual host", "vhost", { required: true, defaultValue: defaultVhost() })}
        ${role && field("Identity", "name", { required: true })}
        ${field("Topic or filter", "topic", { required: true })}
        ${field("Client ID", "client")}
        <${Button} type="submit" icon="search">Test<//>
      </form>
      ${test && html`<${TestResult} key=${test.run} url=${test.url} />`}
    <//>`;
}

// The Kafka settings of a topic, and the form that changes them.
import { path, request, useApi } from "../api.js";
import { Button, Card, Facts, html } from "../components.js";
import { openForm } from "../dialogs.js";
import { Allowed } from "../permissions.js";

const common = {
  "retention.ms": {
    help: "How long records are kept, in milliseconds. -1 is unlimited. Shortening it deletes older records.",
  },
  "retention.bytes": { help: "Per partition. -1 is unlimited." },
  "cleanup.policy": { options: { delete: "delete", compact: "compact", "compact,delete": "compact,delete" } },
  "max.message.bytes": {},
  placement: {
    options: { single: "single", spread: "spread" },
    help: "Spread lets the cluster distribute the partitions over its nodes. It cannot be undone once they have moved.",
  },
};

function edit(url, log, settings) {
  const current = Object.fromEntries(settings.map((s) => [s.name, s.value]));
  const others = Object.fromEntries(
    settings.filter((s) => s.explicit && !common[s.name]).map((s) => [s.name, s.value]),
  );
  const field = ([name, { help, options }]) => ({
    name,
    label: name,
    value: current[name],
    help,
    options: options && { ...options, [current[name]]: current[name] },
  });
  openForm({
    title: `Settings of ${log.name}`,
    text: "An empty field restores the default.",
    action: "Save",
    fields: [
      {
        name: "partitions",
        label: "Partitions",
        type: "number",
        value: log.partitions,
        required: true,
        help: "The number can only grow.",
      },
      ...Object.entries(common).map(field),
      {
        name: "more",
        label: "Other settings",
        type: "json",
        value: Object.keys(others).length ? JSON.stringify(others) : "",
        placeholder: '{"segment.ms": "3600000"}',
      },
    ],
    async submit({ partitions, more, ...values }, guard) {
      const removed = Object.keys(others).map((name) => [name, null]);
      const changed = Object.entries(values)
        .filter(([name, value]) => value !== current[name])
        .map(([name, value]) => [name, value || null]);
      await request("PUT", guard(url), {
        body: { partitions, config: { ...Object.fromEntries([...removed, ...changed]), ...more } },
      });
      return `Saved the settings of ${log.name}.`;
    },
  });
}

/** Shows nothing for a log that Kafka clients cannot see. */
export function TopicSettings({ log }) {
  const url = path`topics/${log.vhost}/${log.name}/config`;
  const settings = useApi(log.kind === "plain" && log.durable ? url : null, 15000).data;
  const button = html`
    <${Allowed} vhost=${log.vhost} configure=${{ topic: log.name }}><${Button} icon="sliders-horizontal" onClick=${() => edit(url, log, settings)}>Edit settings<//><//>`;
  return (
    settings &&
    html`
    <${Card} title="Topic settings" actions=${button}>
      <${Facts} items=${settings.filter((s) => s.explicit || common[s.name]).map((s) => [s.name, html`<code>${s.value}</code>`])} />
    <//>`
  );
}

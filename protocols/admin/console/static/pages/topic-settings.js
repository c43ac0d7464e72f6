// The Kafka settings of a topic, and the form that changes them.
import { path, useApi } from "../api.js";
import { Button, Card, Facts, html } from "../components.js";
import { openEditor } from "../objects.js";
import { Allowed } from "../permissions.js";

const common = {
  "retention.ms": {
    type: "duration",
    unlimited: true,
    help: "How long records are kept, such as 12h, 7d or unlimited. Shortening it deletes older records.",
  },
  "retention.bytes": { type: "size", unlimited: true, help: "Per partition, such as 500 MiB or unlimited." },
  "cleanup.policy": { options: { delete: "delete", compact: "compact", "compact,delete": "compact,delete" } },
  "max.message.bytes": { type: "size" },
  placement: {
    options: { single: "single", spread: "spread" },
    help: "Spread lets the cluster distribute the partitions over its nodes. It cannot be undone once they have moved.",
  },
};

const defaultSizeEnds =
  " This default limit ends as soon as you set a retention.ms, unless you enter another size too.";

/** Returns the form for the response of GET at url. save is that of openEditor. */
function settingsForm(url, log, settings, save) {
  const hasDefaultSize = log.retention_bytes_source === "default" && log.retention_bytes > 0;
  const current = Object.fromEntries(settings.map((s) => [s.name, s.value]));
  const others = Object.fromEntries(
    settings.filter((s) => s.explicit && !common[s.name]).map((s) => [s.name, s.value]),
  );
  const field = ([name, { help, options, ...input }]) => ({
    ...input,
    name,
    label: name,
    value: current[name],
    help: name === "retention.bytes" && hasDefaultSize ? help + defaultSizeEnds : help,
    options: options && { ...options, [current[name]]: current[name] },
  });
  return {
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
        .map(([name, value]) => [name, String(value ?? "")])
        .filter(([name, text]) => text !== current[name])
        .map(([name, text]) => [name, text || null]);
      const grown = Number(partitions) === log.partitions ? undefined : partitions;
      await save(
        { partitions: grown, config: { ...Object.fromEntries([...removed, ...changed]), ...more } },
        guard(url),
      );
      return `Saved the settings of ${log.name}.`;
    },
  };
}

const edit = (url, log) => openEditor(url, (settings, save) => settingsForm(url, log, settings, save));

/** Shows nothing for a log that Kafka clients cannot see. */
export function TopicSettings({ log }) {
  const url = path`topics/${log.vhost}/${log.name}/config`;
  const settings = useApi(log.kind === "plain" && log.durable ? url : null, 15000).data;
  const button = html`
    <${Allowed} vhost=${log.vhost} configure=${{ topic: log.name }}><${Button} icon="sliders-horizontal" onClick=${() => edit(url, log)}>Edit settings<//><//>`;
  return (
    settings &&
    html`
    <${Card} title="Topic settings" actions=${button}>
      <${Facts} items=${settings.filter((s) => s.explicit || common[s.name]).map((s) => [s.name, html`<code>${s.value}</code>`])} />
    <//>`
  );
}

// The switch that keeps an exchange's messages in a Kafka topic.
import { hasRole, path, request } from "../api.js";
import { Alert, Card, Facts, Link, html } from "../components.js";
import { confirm, openForm } from "../dialogs.js";
import { retention } from "../format.js";
import { create } from "../objects.js";
import { useAllowed } from "../permissions.js";

function turnOn(url, name) {
  openForm({
    title: `Log ${name}`,
    text: "Your topic permissions decide which messages are logged.",
    action: "Turn on",
    fields: [
      {
        name: "topic",
        label: "Topic",
        type: "name",
        value: `${name}.log`,
        required: true,
        help: "It is created if it does not exist.",
      },
      { name: "partitions", label: "Partitions", type: "number", placeholder: "1" },
      { name: "retention_ms", label: "Retention", type: "duration", unlimited: true, placeholder: "7d" },
      hasRole("administrator") && { name: "user", label: "Run as", help: "A local user. Leave empty to use your own." },
    ],
    async submit({ topic, partitions, retention_ms, user }, guard) {
      await create(guard(url), {
        topic,
        user,
        partitions: partitions || undefined,
        retention_ms: retention_ms ?? undefined,
      });
      return `Logging ${name} to ${topic}.`;
    },
  });
}

function turnOff(url, log) {
  confirm({
    title: `Stop logging ${log.exchange}?`,
    text: `Later messages are not kept. The topic ${log.topic} and its records stay.`,
    action: "Turn off",
    done: `Stopped logging ${log.exchange}.`,
    run: () => request("DELETE", url),
  });
}

export function ExchangeLog({ exchange: { vhost, name, log } }) {
  const topic = log ? { topic: log.topic } : { vhost: "" };
  const allowed = useAllowed({ vhost, read: { exchange: name }, configure: topic, write: topic });
  if (!name) return null; // the default exchange cannot be logged
  const url = path`exchanges/${vhost}/${name}/log`;
  function onClick(event) {
    event.preventDefault(); // the switch follows the broker's state
    if (log) turnOff(url, log);
    else turnOn(url, name);
  }
  const toggle = html`
    <label class="form-check form-switch mb-0">
      <input class="form-check-input" type="checkbox" role="switch" aria-label="Exchange log" checked=${Boolean(log)} onClick=${onClick} />${log ? "On" : "Off"}
    </label>`;
  return html`
    ${log?.reason && html`<${Alert}>Nothing is logged: ${log.reason}. Turn the log off and on to make it yours.<//>`}
    <${Card} title="Exchange log" note="Keeps every message in a topic that Kafka consumers can replay. It does not count as a route." actions=${allowed ? toggle : log ? "On" : "Off"}>
      ${
        log &&
        html`<${Facts} items=${[
          ["Topic", html`<${Link} to=${["topics", vhost, log.topic]}>${log.topic}<//>`],
          ["Partitions", log.partitions],
          ["Retention", retention(log)],
          ["Permissions of", log.user],
        ]} />`
      }
    <//>`;
}

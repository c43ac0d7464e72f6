// What the overview shows to a new user, until the user dismisses it.
import { session } from "../api.js";
import { Button, Card, Facts, html } from "../components.js";
import { createStore } from "../state.js";

const dismissedKey = "trivium.first-steps.dismissed";

/** Whether the user has dismissed the first steps in this browser. */
export const firstStepsDismissed = createStore(localStorage.getItem(dismissedKey) !== null);

function dismiss() {
  localStorage.setItem(dismissedKey, "true");
  firstStepsDismissed.set(true);
}

const documentation = "https://github.com/trivium-mq/trivium/blob/main/docs";

const listenerTitles = {
  amqp: "AMQP",
  "amqp/ssl": "AMQP with TLS",
  mqtt: "MQTT",
  "mqtt/ssl": "MQTT with TLS",
  kafka: "Kafka",
  "kafka/ssl": "Kafka with TLS",
  stomp: "STOMP",
  "stomp/ssl": "STOMP with TLS",
  "http/web-stomp": "STOMP over WebSocket",
  "https/web-stomp": "STOMP over secure WebSocket",
};

/** Returns the address of a listener. One that listens on all interfaces is at the host of this page. */
function addressOf({ ip_address: ip, port }) {
  if (ip === "0.0.0.0" || ip === "::") return `${location.hostname}:${port}`;
  return ip.includes(":") ? `[${ip}]:${port}` : `${ip}:${port}`;
}

/** Returns the commands of the README, with the addresses of this broker. One whose protocol is off is left out. */
function commandsFor(listeners) {
  function client(protocol, command) {
    const [plain, secure] = [protocol, `${protocol}/ssl`].map((name) => listeners.find((l) => l.protocol === name));
    if (plain) return `${command} -s ${addressOf(plain)}`;
    return secure && `${command} -s ${addressOf(secure)} --tls`;
  }

  const url = `--url ${location.origin}${location.pathname.replace(/\/$/, "")}`;
  const commands = [
    `trivium queue create temperature ${url}`,
    `trivium binding create amq.topic temperature --key 'home/+/temperature' ${url}`,
    client("mqtt", "trivium pub -p mqtt home/kitchen/temperature 21.5"),
    client("amqp", "trivium sub -p amqp temperature --count 1"),
    client("kafka", "trivium sub -p kafka temperature --count 1 --from-beginning"),
  ];
  return commands.filter(Boolean).join("\n");
}

export function FirstSteps({ listeners }) {
  const addresses = Object.entries(listenerTitles).map(([protocol, title]) => {
    const listener = listeners.find((l) => l.protocol === protocol);
    return listener && [title, html`<code>${addressOf(listener)}</code>`];
  });
  const link = (page, title) => html`<a href="${documentation}/${page}" target="_blank" rel="noreferrer">${title}</a>`;
  return html`
    <div class="columns first-columns">
      <${Card} title="Send your first message" actions=${html`<${Button} variant="quiet" label="Dismiss the first steps" onClick=${dismiss}>Dismiss<//>`}>
        <div class="card-body first-steps">
          <p>These commands publish a reading over MQTT, consume it over AMQP, and replay it over Kafka.
            ${session.get().name !== "guest" && " Set TRIVIUM_USER and TRIVIUM_PASSWORD to your login first."}</p>
          <pre>${commandsFor(listeners)}</pre>
          <div>${link("getting-started.md", "Getting started")} explains them. See also ${link("README.md", "the documentation")}.</div>
        </div>
      <//>
      <${Card} title="Connect a client" note="Any AMQP, MQTT or Kafka library works."><${Facts} items=${addresses} /><//>
    </div>`;
}

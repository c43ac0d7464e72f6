// What the overview shows of a broker that nobody uses yet.
import { Card, Facts, html } from "../components.js";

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

// They are those of the README.
const commands = `trivium queue create temperature
trivium binding create amq.topic temperature --key 'home/+/temperature'
trivium pub -p mqtt home/kitchen/temperature 21.5
trivium sub -p amqp temperature --count 1
trivium sub -p kafka temperature --count 1 --from-beginning`;

/** Returns the address of a listener. One that listens on all interfaces is at the host of this page. */
function addressOf({ ip_address: ip, port }) {
  if (ip === "0.0.0.0" || ip === "::") return `${location.hostname}:${port}`;
  return ip.includes(":") ? `[${ip}]:${port}` : `${ip}:${port}`;
}

export function FirstSteps({ listeners }) {
  const addresses = Object.entries(listenerTitles).map(([protocol, title]) => {
    const listener = listeners.find((l) => l.protocol === protocol);
    return listener && [title, html`<code>${addressOf(listener)}</code>`];
  });
  const link = (page, title) => html`<a href="${documentation}/${page}" target="_blank" rel="noreferrer">${title}</a>`;
  return html`
    <div class="columns">
      <${Card} title="Send your first message" note="This broker has no queue, topic or client yet.">
        <div class="card-body first-steps">
          <p>These commands publish a reading over MQTT, consume it over AMQP, and replay it over Kafka.</p>
          <pre>${commands}</pre>
          <div>${link("getting-started.md", "Getting started")} explains them. See also ${link("README.md", "the documentation")}.</div>
        </div>
      <//>
      <${Card} title="Connect a client" note="Any AMQP, MQTT or Kafka library works."><${Facts} items=${addresses} /><//>
    </div>`;
}

// The page of one shovel.
import { useState } from "../lib/preact-hooks.js";
import { hasRole, useApi } from "../api.js";
import { Alert, Button, Card, Facts, Link, Loaded, Page, Pairs, Stats, html } from "../components.js";
import { count } from "../format.js";
import { definitionUrl } from "./shovel-form.js";
import { Actions, Endpoint, OtherwiseQueue, State, statusUrl, waiting } from "./shovels.js";

/** The keys of a definition that the page shows under a label of their own. */
const labelledKeys =
  /^((src|dest)-(uri|protocol|queue|exchange|exchange-key|topic)|src-filter|otherwise-queue|state-topic|dest-(secret|previous-secret|headers|concurrency|max-attempts|timeout)|dead-letter-queue)$/;

/** The URL of a webhook. Its path may be a secret, so it is shown only on request, and only to an administrator. */
function WebhookUrl({ shovel }) {
  const [isAsked, setAsked] = useState(false);
  const { data, error } = useApi(isAsked ? definitionUrl(shovel) : null, 15000);
  const whole = data && [data.value["dest-uri"]].flat().join(", ");
  const hidden = /\/REDACTED$/;
  const mayShow = !isAsked && hasRole("administrator") && hidden.test(shovel.dest_uri);
  return html`
    <code>${whole ?? shovel.dest_uri.replace(hidden, "/…")}</code>
    ${mayShow && html`<${Button} variant="quiet" onClick=${() => setAsked(true)}>Show the whole URL<//>`}
    ${error && html`<${Alert}>${error.message}<//>`}`;
}

function webhookFacts(definition) {
  const secrets = [definition["dest-secret"], definition["dest-previous-secret"]].filter(Boolean);
  return [
    ["Signature", ["None", "With a secret", "With the current and the previous secret"][secrets.length]],
    ["Headers", Object.keys(definition["dest-headers"] ?? {}).join(", ") || "None"],
    ["Requests at once", definition["dest-concurrency"] ?? 1],
    ["Attempts", Number(definition["dest-max-attempts"]) || "Unlimited"],
    ["Timeout", definition["dest-timeout"]],
  ];
}

function Settings({ shovel: s }) {
  const mayRead = s.type === "dynamic" && hasRole("policymaker");
  const definition = useApi(mayRead ? `${definitionUrl(s)}?redact=true` : null, 15000).data?.value;
  const others = Object.entries(definition ?? {}).filter(([key]) => !labelledKeys.test(key));
  const isWebhook = s.dest_protocol === "http";
  const deadLetters = ["queues", s.dead_letter_vhost, s.dead_letter_queue];
  const items = [
    ["Tenant", s.vhost],
    ["From", html`<${Endpoint} shovel=${s} side="src" />`],
    ["Source key", s.src_exchange_key],
    ["Filter", s.filter ? html`<${Pairs} of=${s.filter} />` : "All messages"],
    s.otherwise_queue && ["Otherwise queue", html`<${OtherwiseQueue} shovel=${s}>${s.otherwise_queue}<//>`],
    isWebhook
      ? ["URL", html`<${WebhookUrl} key=${s.dest_uri} shovel=${s} />`]
      : ["To", html`<${Endpoint} shovel=${s} side="dest" />`],
    ["Target key", s.dest_exchange_key],
    ...(isWebhook && definition ? webhookFacts(definition) : []),
    [
      "Dead-letter queue",
      s.dead_lettered > 0 ? html`<${Link} to=${deadLetters}>${s.dead_letter_queue}<//>` : s.dead_letter_queue,
    ],
    ["State topic", s.state_topic],
    ["Runs as", s.user || "The broker"],
    ["Node", s.node],
    ["Last error", s.last_error],
    others.length > 0 && ["Other settings", html`<${Pairs} of=${Object.fromEntries(others)} />`],
  ];
  return html`<${Card} title="Settings"><${Facts} items=${items} /><//>`;
}

/** @param {{args: string[]}} props The tenant and the name. */
export function Shovel({ args: [vhost, name] }) {
  const result = useApi(statusUrl({ vhost, name }));
  const shovel = result.error?.status === 404 ? null : result.data;
  const counters = (s) => [
    ["Moved", count(s.forwarded)],
    ["Lag", count(waiting(s))],
    ["Filtered out", count(s.filtered)],
    ["Dead letters", count(s.dead_lettered)],
  ];
  return html`
    <${Page} title=${name} parent=${["Shovels", "shovels"]} badges=${shovel && html`<${State} shovel=${shovel} />`}
      actions=${shovel && html`<${Actions} shovel=${shovel} />`}>
      <${Loaded} result=${result}>${(s) => html`
        ${s.warning && html`<${Alert} tone="warning">Note: ${s.warning}.<//>`}
        <${Stats} items=${counters(s)} />
        <${Settings} shovel=${s} />`}
      <//>
    <//>`;
}

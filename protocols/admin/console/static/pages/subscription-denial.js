// MQTT subscriptions that the broker has accepted, but whose messages their users may not read.
import { Badge, Muted, html } from "../components.js";

/**
 * Says why a subscription of the API misses messages.
 * @param {{denied: string, decision?: string}} subscription
 * @returns {string}
 */
export function describeDenial({ denied, decision }) {
  const what =
    denied === "all" ? "Its user may not read the topic." : "It gets only the topics that its user may read.";
  return `${what} ${decision ? `It needs ${decision}.` : "An administrator can see the rule here."}`;
}

/** Shows a filter or a key so that a space at an end of it, or of one of its levels, can be seen. */
export function ExactName({ name }) {
  if (!/(^|\/)\s|\s($|\/)/.test(name)) return html`<code class="spaces">${name}</code>`;

  const where = /\s$/.test(name) ? "ends with a space" : "has a space";
  return html`<code class="spaces">“${name}”</code> <${Badge} tone="warn">${where}<//>`;
}

/** Shows the filter of a subscription, and below it the denial, if there is one. */
export function SubscriptionFilter({ subscription: s }) {
  return html`
    <${ExactName} name=${s.filter} />
    ${
      s.denied &&
      html`
      ${" "}<${Badge} tone=${s.denied === "all" ? "bad" : "warn"}>${s.denied === "all" ? "denied" : "limited"}<//>
      <div class="denial"><${Muted}>${describeDenial(s)}<//></div>`
    }`;
}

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

/** Shows the filter of a subscription, and below it the denial, if there is one. */
export function SubscriptionFilter({ subscription: s }) {
  return html`
    <code>${s.filter}</code>
    ${
      s.denied &&
      html`
      ${" "}<${Badge} tone=${s.denied === "all" ? "bad" : "warn"}>${s.denied === "all" ? "denied" : "limited"}<//>
      <div class="denial"><${Muted}>${describeDenial(s)}<//></div>`
    }`;
}

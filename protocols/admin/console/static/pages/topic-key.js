// What a binding key on amq.topic matches.
import { useApi, withQuery } from "../api.js";
import { Alert, html } from "../components.js";

/** Explains a key, and warns of wildcards that do not act as such. */
export function TopicKey({ value }) {
  const { data } = useApi(value ? withQuery("topic-key", { key: value }) : null, 0);
  if (!data) return "An MQTT filter, such as home/+/temperature or sensors/#.";
  return data.warning ? html`<${Alert} tone="warning">${data.matches} ${data.warning}<//>` : data.matches;
}

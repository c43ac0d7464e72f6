// What a binding key on amq.topic matches.
import { useApi, withQuery } from "../api.js";
import { Alert, html } from "../components.js";
import { matchesFilter } from "./topic-names.js";

/** Explains a key, and warns of wildcards that do not act as such, unless the key matches topic, which may be missing. */
export function TopicKey({ value, topic }) {
  const { data } = useApi(value ? withQuery("topic-key", { key: value }) : null, 0);
  if (!data) return "An MQTT filter, such as home/+/temperature or sensors/#.";
  if (data.warning && topic && matchesFilter(value, topic)) return `The key matches the MQTT topic '${topic}'.`;
  return data.warning ? html`<${Alert} tone="warning">${data.matches} ${data.warning}<//>` : data.matches;
}

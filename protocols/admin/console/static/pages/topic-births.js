// The birth messages of a Sparkplug device, which have the names and types of the metrics in its other messages.
import { useEffect, useMemo, useRef, useState } from "../lib/preact-hooks.js";
import { path, request, session, withQuery } from "../api.js";
import { now } from "../clock.js";
import { Button, html } from "../components.js";
import { confirm } from "../dialogs.js";
import { dateTime } from "../format.js";
import { birthTopicOf } from "../payload/decoding.js";
import { Allowed } from "../permissions.js";
import { readBackTo } from "./topic-history.js";
import { useLive } from "./topic-live.js";

/** The longest reload after which a remembered birth message still counts as the last one, in ms. */
const maxReloadTime = 5000;

/**
 * Returns the last birth message that this tab has seen on a topic before a reload, and remembers newest for the next.
 * If the tab has not been watching since, the result has knownUntil.
 */
function useRemembered(vhost, birthTopic, newest, watch) {
  const key = JSON.stringify(["trivium.birth", session.get().name, vhost, birthTopic]);
  const remembered = useMemo(() => {
    const { birth, watchedUntil } = JSON.parse(sessionStorage.getItem(key)) ?? {};
    return birth && now() - watchedUntil > maxReloadTime ? { knownUntil: watchedUntil, ...birth } : birth;
  }, []);

  const birth = newest ?? remembered;
  useEffect(() => {
    if (!birth) return;

    function remember() {
      const watchedUntil = watch.error ? watch.failedAt : now();
      try {
        sessionStorage.setItem(key, JSON.stringify({ birth: endedBy(watch.outages, birth), watchedUntil }));
      } catch {
        sessionStorage.removeItem(key); // the storage is full, and the older message is no longer true
      }
    }
    remember();
    addEventListener("pagehide", remember);
    return () => {
      removeEventListener("pagehide", remember);
      remember();
    };
  }, [birth, watch.error, watch.outages]);
  return remembered;
}

/** Returns a birth message with knownUntil, if a newer one may have passed unseen in one of the outages of the watch. */
function endedBy(outages, birth) {
  const outage = outages.find(({ from }) => from >= birth.timestamp);
  return outage ? { knownUntil: outage.from, ...birth } : birth;
}

/**
 * Returns a function that adds to a Sparkplug message the last birth message before it. The search for those waits for
 * the history, which says how far back they are needed. A birth message that the tab has seen describes only the messages
 * up to its knownUntil, if it has one: the device may have given its aliases other names since.
 * @param {string} vhost
 * @param {string} topic
 * @param {{done?: boolean, messages: object[]}} history
 * @param {object} [birthInTree] the tree's last message on the birth topic
 * @returns {(message: object) => object}
 */
export function useBirths(vhost, topic, history, birthInTree) {
  const birthTopic = birthTopicOf(topic);
  const watch = useLive(vhost, birthTopic);
  const { live, outages } = watch;
  const fromTree = useRef(null); // later ones are among the live messages
  if (birthInTree && !birthInTree.truncated) fromTree.current ??= birthInTree;
  const remembered = useRemembered(vhost, birthTopic, live.at(-1) ?? fromTree.current, watch);

  const [stored, setStored] = useState([]);
  useEffect(() => {
    if (!birthTopic || !history.done) return;

    const abort = new AbortController();
    const oldest = history.messages[0]?.timestamp ?? Infinity;
    readBackTo(vhost, birthTopic, oldest, abort.signal, setStored).catch(() => {}); // the types are then shown as unknown
    return () => abort.abort();
  }, [history.done, outages]);

  return useMemo(() => {
    const seen = [remembered, fromTree.current, ...live].filter(Boolean).sort((a, b) => a.timestamp - b.timestamp);
    function before(births, message) {
      const birth = births.findLast(({ timestamp }) => timestamp <= message.timestamp);
      const isOutdated = birth && birth.offset === undefined && endedBy(outages, birth).knownUntil < message.timestamp;
      return isOutdated ? undefined : birth;
    }

    // Only stored messages have an offset. Their times are exact, and those of the others are estimates,
    // so a birth message of the same kind is preferred.
    function birthOf(message) {
      if (message.offset !== undefined) return before(stored, message) ?? before(seen, message);
      const earlier = before(seen, message);
      return (
        before(live, message) ?? (earlier && !(stored.at(-1)?.timestamp > earlier.timestamp) ? earlier : stored.at(-1))
      );
    }
    return (message) => ({ ...message, birth: birthOf(message) });
  }, [stored, live, outages, fromTree.current]);
}

/** Returns the payload that sets the metric Node Control/Rebirth to true. */
function rebirthRequest() {
  const timestamp = [];
  for (let rest = now(); rest > 0; rest = Math.floor(rest / 128))
    timestamp.push((rest % 128) + (rest >= 128 ? 128 : 0));

  const name = new TextEncoder().encode("Node Control/Rebirth");
  const metric = [0x0a, name.length, ...name, 0x20, 11, 0x70, 1]; // name, the data type Boolean, and boolean_value
  return new Blob([Uint8Array.from([0x08, ...timestamp, 0x12, metric.length, ...metric])]);
}

/** Says where the names of a Sparkplug message come from, and offers to ask its edge node for new birth messages. */
export function BirthNote({ vhost, topic, birth }) {
  const [namespace, group, , edgeNode] = topic.split("/");
  const commands = [namespace, group, "NCMD", edgeNode].join("/");
  const ask = () =>
    confirm({
      title: `Ask ${edgeNode} for its birth messages?`,
      tenant: vhost,
      text: `This sends Node Control/Rebirth to ${commands}. The edge node then announces itself and its devices again.`,
      action: "Ask",
      done: "Asked for the birth messages.",
      run: () =>
        request("POST", withQuery(path`publish/${vhost}`, { mqtt_topic: commands, qos: 0 }), {
          body: rebirthRequest(),
          headers: { "Content-Type": "" },
        }),
    });
  return html`
    <div class="card-footer">
      <span>${birth ? `Names and types are from the birth message of ${dateTime(birth.timestamp).slice(0, 19)}.` : "No birth message is known, so names and types may be missing."}</span>
      <${Allowed} vhost=${vhost} write=${{ mqtt: commands }}><${Button} onClick=${ask}>Request a rebirth<//><//>
    </div>`;
}

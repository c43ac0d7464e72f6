// The dialog of every request that discards. The broker counts what would be lost, and enforces the number that the user has seen.
import { request, withQuery } from "./api.js";
import { Alert, html } from "./components.js";
import { openForm, secondThoughts } from "./dialogs.js";
import { count, describeOldest, plural } from "./format.js";

/**
 * The response to dry_run=count; see DiscardPreview in the OpenAPI file.
 * @typedef {object} Preview
 * @property {number} messages
 * @property {boolean} [at_most]
 * @property {"discarded" | "unread" | "unrouted" | "remote"} fate
 * @property {number} [dead_letters]
 * @property {number} [restored]
 * @property {string} [oldest]
 * @property {number} [history]
 * @property {string} [uncounted]
 * @property {string[]} effects
 * @property {{kind: string, name: string, effect: string}[]} dependents
 * @property {number} [more_dependents]
 */

/**
 * @typedef {object} Discard
 * @property {string} title
 * @property {string} [vhost] The tenant that the dialog names.
 * @property {string} action The label of the button.
 * @property {string} [method] DELETE by default.
 * @property {string | ((preview: ?Preview) => string)} url A function gets what the user has been shown, or null before that.
 * @property {*} [body]
 * @property {string} done The start of the notification, without a full stop.
 * @property {() => void} [after] Is called after the request has succeeded.
 * @property {string} [text] A sentence besides those of the broker.
 * @property {string} [typed] A name that the user must type.
 */

const anyNumber = -1;

const verbs = {
  present: { discard: "discards", skip: "skips", leave: "leaves", make: "makes" },
  past: { discard: "discarded", skip: "skipped", leave: "left", make: "made" },
};

/** @param {Preview} preview */
const losesAny = (preview) => preview.messages > 0 || preview.history > 0 || Boolean(preview.uncounted);

/**
 * Returns a text such as "discards 2 messages and a history of 5 records".
 * @param {Preview} preview
 * @param {Object<string, string>} verb
 */
function describeLoss({ messages, at_most, fate, dead_letters = 0, history, uncounted }, verb) {
  const amount = (n, noun) => `${at_most ? "up to " : ""}${plural(n, noun)}`;
  if (fate === "unread") return `${verb.skip} ${amount(messages, "unread message")}`;
  if (fate === "unrouted") return `${verb.skip} ${amount(messages, "unrouted message")}`;
  if (fate === "remote") return `${verb.leave} ${uncounted ?? amount(messages, "message")} at the other broker`;

  const discarded = [
    messages > dead_letters && amount(messages - dead_letters, "message"),
    history > 0 && `a history of ${plural(history, "record")}`,
    uncounted,
  ].filter(Boolean);
  const clauses = [
    discarded.length > 0 && `${verb.discard} ${discarded.join(" and ")}`,
    dead_letters > 0 && `${verb.make} ${amount(dead_letters, "dead letter")}`,
  ].filter(Boolean);
  return clauses.join(", and ") || `${verb.discard} 0 messages`;
}

function Dependent({ dependent: { kind, name, effect } }) {
  if (kind === "cluster") return html`<strong>The cluster ${effect}.</strong>`;
  if (!name) return `A ${kind} that you may not see ${effect}.`;
  return html`${kind[0].toUpperCase()}${kind.slice(1)} <strong>${name}</strong> ${effect}.`;
}

/** @param {{preview: Preview}} props */
function Loss({ preview }) {
  const { restored, oldest, dependents, more_dependents } = preview;
  const effects = preview.effects.filter((effect) => !effect.startsWith("The rewind brings back")); // restored says that
  return html`
    ${restored > 0 && html`<p class="loss">This brings back ${plural(restored, "message")}, to be delivered again.</p>`}
    ${(!restored || losesAny(preview)) && html`<p class="loss">This ${describeLoss(preview, verbs.present)}.</p>`}
    ${oldest && html`<${Alert} tone="warning">${describeOldest(oldest)}<//>`}
    ${effects.length > 0 && html`<p>${effects.join(" ")}</p>`}
    ${
      dependents.length > 0 &&
      html`
      <ul class="dependents" aria-label="What depends on it" tabindex="0">
        ${dependents.map((dependent) => html`<li><${Dependent} dependent=${dependent} /></li>`)}
        ${more_dependents && html`<li>And ${count(more_dependents)} more.</li>`}
      </ul>`
    }`;
}

/**
 * Sends the request, and returns its notification. It fails with the kind "would_discard" if more than agreed would be lost.
 * @param {Discard} discard
 * @param {?Preview} shown
 * @param {number} agreed
 */
async function send({ method = "DELETE", url, body, done, after }, shown, agreed) {
  let headers;
  const onHeaders = (received) => {
    headers = received;
  };
  const target = typeof url === "function" ? url(shown) : url;
  await request(method, withQuery(target, { max_discard: agreed }), { body, onHeaders });
  after?.();

  const lost = { fate: "discarded", messages: 0, ...shown };
  if (headers.has("X-Discarded")) {
    const evicted = Number(headers.get("X-Evicted"));
    lost.messages = Number(headers.get("X-Discarded")) + evicted;
    lost.dead_letters = lost.dead_letters && evicted;
    lost.at_most &&= evicted > 0;
  } else if (!shown) {
    return `${done}. The number of discarded messages is unknown.`;
  }

  const restored = Number(headers.get("X-Rewound"));
  const outcomes = [
    restored > 0 && `brought back ${plural(restored, "message")}`,
    losesAny(lost) && describeLoss(lost, verbs.past),
  ];
  return `${[done, ...outcomes.filter(Boolean)].join(", and ")}.`;
}

/**
 * @param {Discard} discard
 * @returns {Promise<Preview>}
 */
function fetchPreview({ method = "DELETE", url, body }) {
  const target = typeof url === "function" ? url(null) : url;
  return request(method, withQuery(target, { dry_run: "count" }), { body, timeout: 15000 });
}

/**
 * @param {Discard} discard
 * @param {"first" | "afterForm" | "afterRefusal" | "afterSilence"} turn
 */
function ask(discard, turn) {
  const { title, vhost, action, text, typed } = discard;
  const isAgain = turn === "afterRefusal";
  let shown = null;
  let agreed = 0;

  async function explain() {
    try {
      [shown] = await Promise.all([fetchPreview(discard), turn !== "first" && secondThoughts()]);
    } catch (error) {
      const isRefusal = error.status >= 400 && error.status < 500;
      if (isRefusal) return html`<${Alert}>${error.message}<//>`;
      agreed = anyNumber;
      return html`<${Alert} tone="warning">What would be lost is unknown, so any number of messages may be discarded. ${error.message}<//>`;
    }

    agreed = shown.messages;
    return html`
      ${isAgain && html`<${Alert} tone="warning">Nothing was changed, because more messages have arrived than you had agreed to lose.<//>`}
      ${turn === "afterSilence" && html`<${Alert} tone="warning">The broker did not answer, so the rewind may have taken effect. These are the numbers for another one.<//>`}
      <${Loss} preview=${shown} />
      ${text && html`<p>${text}</p>`}`;
  }

  openForm({
    title,
    action,
    tenant: vhost ?? null,
    danger: true,
    text: explain,
    fields: [
      typed !== undefined &&
        !isAgain && {
          name: "typed",
          label: "Type the name to confirm",
          required: true,
          check: (value) => value !== typed && "The name does not match.",
        },
      isAgain && { name: "whatever", label: "Also discard whatever arrives until I confirm", type: "checkbox" },
    ],
    async submit({ whatever }) {
      try {
        return await send(discard, shown, whatever ? anyNumber : agreed);
      } catch (error) {
        if (error.status === 0 && shown?.restored > 0) return ask(discard, "afterSilence");
        if (error.kind !== "would_discard") throw error;
        return ask(discard, "afterRefusal");
      }
    },
  });
}

/**
 * Asks before a request that discards, with the number of messages and with what depends on the object.
 * @param {Discard} discard
 */
export const confirmDiscard = (discard) => ask(discard, "first");

/**
 * Is the submit function of a form whose request discards or repeats messages only for some values. If it does neither,
 * this sends the request and returns the notification. Otherwise it replaces the form with the question of confirmDiscard.
 * @param {Discard} discard
 * @returns {Promise<string | undefined>}
 */
export async function submitOrConfirmDiscard(discard) {
  const preview = await fetchPreview(discard);
  if (losesAny(preview) || preview.restored > 0 || preview.oldest) return ask(discard, "afterForm");
  try {
    return await send(discard, preview, 0);
  } catch (error) {
    if (error.kind !== "would_discard") throw error;
    return ask(discard, "afterForm");
  }
}

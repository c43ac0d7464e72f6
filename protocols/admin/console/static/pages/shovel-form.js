// The form that creates or edits a shovel.
import { hasRole, path, request } from "../api.js";
import { openForm, vhostField } from "../dialogs.js";
import { FieldError } from "../fields.js";
import { create, openEditor, read } from "../objects.js";
import { parseDuration } from "../units.js";
import { filterFields, filterOf } from "./message-filter.js";

/** Stands for a stored secret. The broker puts the secret back, unless that would send it to another server. */
const redacted = "REDACTED";

/**
 * Returns the URL of a shovel's definition. Without redact=true, an administrator gets its secrets too.
 * @param {{vhost: string, name: string}} shovel
 */
export const definitionUrl = ({ vhost, name }) => path`parameters/shovel/${vhost}/${name}`;

const isWebhook = (v) => v.destKind === "http";

/** A source that is not copied would lose the messages that a filter skips. */
const isCopied = (v) => v.srcKind !== "queue";

const selects = (v) => v.by !== "all";

const hasRemoteMqttEnd = (v) =>
  ["src", "dest"].some((side) => /^mqtts?:\/\/[^/]/i.test(v[`${side}Uri`] ?? "") && v[`${side}Kind`] === "mqtt");

const originOf = (url) => URL.parse(url)?.origin;

const schemeOf = (kind) => (kind === "queue" || kind === "exchange" ? "amqp" : kind);

const localUri = (kind, vhost) => `${schemeOf(kind)}:///${encodeURIComponent(vhost)}`;

/** Returns the keys of a definition for one side, which is "src" or "dest". */
function endpointKeys(side, v) {
  const [kind, name, key] = ["Kind", "Name", "Key"].map((field) => v[side + field]);
  const isAmqp = kind === "queue" || kind === "exchange";
  return {
    [`${side}-uri`]: v[`${side}Uri`] || localUri(kind, v.vhost),
    [`${side}-${isAmqp ? kind : "topic"}`]: name,
    [`${side}-exchange-key`]: (kind === "exchange" && key) || undefined,
  };
}

function webhookKeys(v) {
  return {
    "dest-uri": v.url,
    "dest-secret": v.secret || undefined,
    "dest-previous-secret": v.previous || undefined,
    "dest-headers": Object.keys(v.fixed).length ? v.fixed : undefined,
    "dest-concurrency": v.concurrency || undefined,
    "dest-max-attempts": v.attempts || undefined,
    "dest-timeout": v.timeout ? `${v.timeout}ms` : undefined,
  };
}

/** Returns the keys of a definition that the values of the form stand for. */
function keysOf(v) {
  return {
    ...endpointKeys("src", v),
    "src-filter": selects(v) ? filterOf(v) : undefined,
    "otherwise-queue": (selects(v) && v.otherwise) || undefined,
    ...(isWebhook(v) ? webhookKeys(v) : endpointKeys("dest", v)),
    "state-topic": (hasRemoteMqttEnd(v) && v.stateTopic) || undefined,
    "dead-letter-queue": v.dead || undefined,
    ...v.more,
  };
}

function endpointValues(side, definition, vhost) {
  const [uri = ""] = [definition[`${side}-uri`] ?? []].flat();
  const protocol = (uri.split(":")[0] || definition[`${side}-protocol`] || "amqp").replace(/s$/, "");
  const amqpKind = definition[`${side}-exchange`] === undefined ? "queue" : "exchange";
  const kind = ["mqtt", "kafka", "http"].includes(protocol) ? protocol : amqpKind;
  return {
    [`${side}Kind`]: kind,
    [`${side}Name`]: definition[`${side}-${kind === amqpKind ? kind : "topic"}`] ?? "",
    [`${side}Key`]: definition[`${side}-exchange-key`] ?? "",
    [`${side}Uri`]: kind === "http" || uri === localUri(kind, vhost) ? "" : uri,
  };
}

/** Returns the values of the filter's fields. A filter that they cannot express counts as none. */
function filterValues(filter) {
  const { ignore_case: ignoresCase, ...selectors } = filter ?? {};
  const [[by, selector] = [], ...others] = Object.entries(selectors);
  if (others.length === 0 && by === "text") return { by, value: selector, matchCase: !ignoresCase };
  if (others.length === 0 && by === "key") return { by, value: selector };
  if (others.length === 0 && by === "where") return { by, where: selector };

  const hasOneCondition = others.length === 0 && (by === "headers" || by === "fields") && selector.length === 1;
  if (!hasOneCondition || !selector[0].value) return { by: "all" };
  return { by, part: selector[0].name, operator: selector[0].operator ?? "=", value: selector[0].value };
}

/** Returns the values of the form for a stored definition. The keys that have no field go into "Other settings". */
function valuesOf(definition, vhost, url) {
  const values = {
    vhost,
    ...endpointValues("src", definition, vhost),
    ...filterValues(definition["src-filter"]),
    ...endpointValues("dest", definition, vhost),
    url,
    secret: definition["dest-secret"],
    previous: definition["dest-previous-secret"],
    fixed: definition["dest-headers"] ?? {},
    concurrency: Number(definition["dest-concurrency"]) || null,
    attempts: Number(definition["dest-max-attempts"]) || null,
    timeout: parseDuration(definition["dest-timeout"] ?? ""),
    otherwise: definition["otherwise-queue"],
    stateTopic: definition["state-topic"],
    dead: definition["dead-letter-queue"],
  };

  const shown = keysOf(values);
  const hasNoField = ([key, value]) =>
    !/^(src|dest)-protocol$/.test(key) && (shown[key] === undefined || (Array.isArray(value) && value.length > 1));
  return { ...values, more: Object.fromEntries(Object.entries(definition).filter(hasNoField)) };
}

/**
 * Returns a definition with the changes that the user has made in the form. What the user has not touched stays as it
 * is stored, so that the shovel keeps its position, and its secrets.
 */
function withEdits(definition, before, after) {
  const edited = { ...definition };
  const [oldKeys, newKeys] = [keysOf(before), keysOf(after)];
  for (const key of Object.keys({ ...oldKeys, ...newKeys })) {
    if (JSON.stringify(oldKeys[key]) !== JSON.stringify(newKeys[key])) edited[key] = newKeys[key];
  }

  for (const side of ["src", "dest"]) {
    if (edited[`${side}-uri`] !== definition[`${side}-uri`]) edited[`${side}-protocol`] = newKeys[`${side}-protocol`];
  }
  return edited;
}

function checkTarget(name, v, old) {
  const wasEmpty = old && old.destKind === v.destKind && old.destName === ""; // RabbitMQ then keeps each message's address
  const isAddressed = name !== "" || v.destKind === "mqtt" || (v.destKind === "exchange" && v.destKey !== "");
  if (!isAddressed && !wasEmpty) return "Target name is required.";

  const isSource = v.destKind === "queue" && v.srcKind === "queue" && name === v.srcName && v.destUri === v.srcUri;
  return isSource && "The target is the source, so its messages would go round in a circle.";
}

/** Refuses a URI in which REDACTED stands for nothing. The broker would stop the shovel. */
const checkRedacted = (uri, old) =>
  uri.includes(redacted) && uri !== old && `Replace ${redacted}, since the address has changed.`;

/** Refuses a URI whose scheme belongs to another protocol. The broker goes by the scheme. */
function checkScheme(uri, kind) {
  const scheme = schemeOf(kind);
  const isRight = !uri || new RegExp(`^${scheme}s?:`, "i").test(uri);
  return !isRight && `For this choice, the address must begin with ${scheme}:// or ${scheme}s://.`;
}

/** Refuses an empty key on a topic exchange of this tenant, with which the shovel would run and copy nothing. */
async function checkSourceKey({ vhost, srcKind, srcName, srcKey, srcUri }) {
  if (srcKind !== "exchange" || srcKey || srcUri) return;

  const { current: exchange } = await read(path`exchanges/${vhost}/${srcName}`).catch(() => ({})); // saving reports a failure
  if (exchange?.type !== "topic") return;
  throw new FieldError("srcKey", `${srcName} is a topic exchange, so it needs a key. # takes all of its messages.`);
}

function endpointFields(side, title, old) {
  const kinds = { queue: "A queue or stream", exchange: "An exchange", mqtt: "MQTT", kafka: "A Kafka topic" };
  if (side === "dest" && hasRole("administrator")) kinds.http = "A webhook";
  const isBroker = (v) => v[`${side}Kind`] !== "http";
  return [
    { name: `${side}Kind`, label: title, options: kinds },
    {
      name: `${side}Name`,
      label: `${title} name`,
      required: side === "src",
      help: side === "src" ? "For MQTT, a topic filter." : "For MQTT, leave it empty to keep each message's topic.",
      when: isBroker,
      check: (name, v) => side === "dest" && checkTarget(name, v, old),
      apiName: [`${side}-queue`, `${side}-exchange`, `${side}-topic`],
    },
    {
      name: `${side}Key`,
      label: `${title} key`,
      help: side === "src" && "The binding key. On a topic exchange, # takes all messages.",
      when: (v) => v[`${side}Kind`] === "exchange",
      apiName: `${side}-exchange-key`,
    },
    {
      name: `${side}Uri`,
      label: `${title} broker`,
      placeholder: "amqp://user:password@host/vhost",
      help: (v) =>
        v[`${side}Uri`].includes(redacted) ? `${redacted} keeps the stored password.` : "Leave empty for this tenant.",
      when: (v) => hasRole("administrator") && isBroker(v),
      check: (uri, v) => checkScheme(uri, v[`${side}Kind`]) || checkRedacted(uri, old?.[`${side}Uri`]),
      apiName: `${side}-uri`,
    },
  ];
}

/** What differs from a move in the fields of a shovel's filter, by their names. */
const filterChanges = {
  by: { options: { ...filterFields[0].options, all: "All" } },
  value: { help: undefined },
};

const sourceFilterFields = [
  ...filterFields.map((field) => ({ ...field, ...filterChanges[field.name] })),
  {
    name: "otherwise",
    label: "Otherwise queue",
    help: (v) => `For the other messages.${isCopied(v) ? " Without it, they are counted and passed over." : ""}`,
    when: selects,
    check: (name, v) =>
      !name && !isCopied(v) && "A queue as the source needs this, or the other messages would be lost.",
    apiName: "otherwise-queue",
  },
];

function webhookFields(old) {
  const secretHelp = (name, otherwise) => (v) =>
    v[name] === redacted ? "The stored secret is kept. Empty the field to remove it." : otherwise;
  const changesServer = (v) => old?.destKind === "http" && originOf(v.url) !== originOf(old.url);
  const keepsSecrets = (v) => [v.secret, v.previous, v.fixed].some((text) => text.includes(redacted));
  return [
    {
      name: "url",
      label: "URL",
      required: true,
      placeholder: "https://example.com/hook",
      help: "Each message is one POST request.",
      check: (url) =>
        /^https?:\/\/[^/]/.test(url) ? checkRedacted(url, old?.url) : "URL must begin with https:// or http://.",
      apiName: "dest-uri",
    },
    {
      name: "resend",
      label: "Use the stored secrets and headers for this other server",
      type: "checkbox",
      value: false,
      when: (v) => changesServer(v) && keepsSecrets(v),
      check: (isTicked) => !isTicked && "Confirm this, or replace the secrets and headers below.",
    },
    {
      name: "secret",
      label: "Signing secret",
      type: "password",
      placeholder: "whsec_...",
      help: secretHelp("secret", "Leave empty to send requests without a signature."),
      apiName: "dest-secret",
    },
    {
      name: "previous",
      label: "Previous secret",
      type: "password",
      help: secretHelp("previous", "Signs the requests too, while the endpoint changes its secret."),
      apiName: "dest-previous-secret",
    },
    {
      name: "fixed",
      label: "Headers",
      type: "json",
      placeholder: '{"Authorization": "Bearer ..."}',
      help: old && `${redacted} keeps the stored value of a header.`,
      apiName: "dest-headers",
    },
    {
      name: "concurrency",
      label: "Requests at once",
      type: "count",
      placeholder: "1",
      help: "With more than one, only the messages of each key or MQTT topic keep their order.",
      apiName: "dest-concurrency",
    },
    {
      name: "attempts",
      label: "Attempts",
      type: "count",
      help: "A message that fails this often is a dead letter. Leave empty to try forever.",
      apiName: "dest-max-attempts",
    },
    {
      name: "timeout",
      label: "Timeout",
      type: "duration",
      help: "For each request, such as 30s.",
      apiName: "dest-timeout",
    },
  ].map((field) => ({ ...field, when: (v) => isWebhook(v) && (field.when?.(v) ?? true) }));
}

/** Returns the fields after the name and the tenant. old has their values, unless the shovel is new. */
function settingFields(old) {
  const fields = [
    ...endpointFields("src", "Source", old),
    ...sourceFilterFields,
    ...endpointFields("dest", "Target", old),
    ...webhookFields(old),
    {
      name: "stateTopic",
      label: "State topic",
      placeholder: "$SYS/broker/connection/ID/state",
      help: "The shovel retains 1 there at the other MQTT broker while it is connected, and 0 otherwise.",
      when: hasRemoteMqttEnd,
      apiName: "state-topic",
    },
    {
      name: "dead",
      label: "Dead-letter queue",
      help: "For messages that the target refuses for good. Leave empty for one with the shovel's name.",
    },
    hasRole("administrator") && { name: "user", label: "Run as", help: "A local user. Leave empty to use your own." },
    { name: "more", label: "Other settings", type: "json", placeholder: '{"src-delete-after": "queue-length"}' },
  ];

  const asJSON = (object) => (Object.keys(object ?? {}).length ? JSON.stringify(object) : "");
  return fields.filter(Boolean).map((field) => {
    const value = old?.[field.name] ?? field.value;
    return { ...field, value: field.type === "json" ? asJSON(value) : value };
  });
}

export function createShovel() {
  openForm({
    title: "Create a shovel",
    text: "Within this cluster, the shovel has your permissions.",
    action: "Create",
    fields: [{ name: "name", label: "Name", type: "name", required: true }, vhostField(), ...settingFields()],
    async submit(v) {
      await checkSourceKey(v);
      await create(definitionUrl(v), { user: v.user, value: keysOf(v) });
      return `Created ${v.name}.`;
    },
  });
}

/** Returns a definition in which the secrets of a webhook replace REDACTED. */
function withSecrets(definition, secrets) {
  const pick = (value, secret) => (value === redacted ? secret : value);
  const headers = Object.entries(definition["dest-headers"] ?? {});
  return {
    ...definition,
    "dest-secret": pick(definition["dest-secret"], secrets["dest-secret"]),
    "dest-previous-secret": pick(definition["dest-previous-secret"], secrets["dest-previous-secret"]),
    "dest-headers": Object.fromEntries(
      headers.map(([name, value]) => [name, pick(value, secrets["dest-headers"]?.[name])]),
    ),
  };
}

/** Refuses to save a webhook with REDACTED where nothing is stored, as after an import. */
function checkSecrets(v, secrets) {
  const missing = [
    ["url", v.url.endsWith(`/${redacted}`)],
    ["secret", v.secret === redacted && secrets["dest-secret"] === redacted],
    ["previous", v.previous === redacted && secrets["dest-previous-secret"] === redacted],
    ["fixed", Object.keys(v.fixed).some((name) => pickHeader(v, secrets, name) === redacted)],
  ].find(([, isMissing]) => isMissing);
  if (missing) throw new FieldError(missing[0], `Enter the secret. The broker has none in place of ${redacted} here.`);
}

const pickHeader = (v, secrets, name) =>
  v.fixed[name] === redacted ? (secrets["dest-headers"]?.[name] ?? redacted) : v.fixed[name];

/** Returns the field by which the user agrees that a changed filter also applies to the messages that wait. */
function backlogField(old, waiting) {
  const known =
    waiting >= 0 ? `${waiting.toLocaleString("en-US")} waited when this form opened` : "their number is unknown";
  const hasNewFilter = (v) => selects(v) && JSON.stringify(filterOf(v)) !== JSON.stringify(filterOf(old));
  const mayHaveNewRawFilter = (v) => v.more.includes("src-filter") && v.more !== JSON.stringify(old.more);
  return {
    name: "discards",
    label: `Discard the waiting messages that do not match (${known})`,
    type: "checkbox",
    value: false,
    when: (v) => isCopied(v) && !(selects(v) && v.otherwise) && (hasNewFilter(v) || mayHaveNewRawFilter(v)),
    check: (isTicked) => !isTicked && "Confirm this, or let the shovel move its waiting messages first.",
  };
}

/**
 * Opens the form of an existing shovel.
 * @param {{vhost: string, name: string}} shovel
 */
export function editShovel({ vhost, name }) {
  const url = definitionUrl({ vhost, name });
  async function readSecrets(definition) {
    const hasWebhook = /^http/.test(definition?.["dest-uri"] ?? "");
    return hasWebhook ? (await request("GET", url)).value : {};
  }
  const webhookUrl = (secrets) => [secrets["dest-uri"]].flat()[0];

  async function load() {
    const { current, etag } = await read(`${url}?redact=true`);
    if (!current) return { current, etag };

    const status = await request("GET", path`shovels/vhost/${vhost}/${name}`);
    const waiting = status.lag ?? status.collected ?? -1;
    return { current: { ...current, waiting, shownUrl: webhookUrl(await readSecrets(current.value)) }, etag };
  }

  function describeForm({ value: definition, user, stopped, waiting, shownUrl }, save) {
    const old = { ...valuesOf(definition, vhost, shownUrl), user };
    const fields = settingFields(old);
    fields.splice(
      fields.findIndex((field) => field.name === "destKind"),
      0,
      backlogField(old, waiting),
    );
    return {
      title: `Edit ${name}`,
      tenant: vhost,
      text: `It keeps its position unless you change its source.${hasRole("administrator") ? "" : " It gets your permissions."}`,
      action: "Save",
      fields,
      async submit(v) {
        // The ETag covers no secret, and the path of the URL is one. They may have changed since the form opened.
        const secrets = await readSecrets(definition);
        if (v.url !== shownUrl && webhookUrl(secrets) !== shownUrl) {
          throw new FieldError("url", "The URL was changed after this form opened. Cancel, and edit the shovel again.");
        }
        if (isWebhook(v)) checkSecrets(v, secrets);
        if (["srcKind", "srcName", "srcKey"].some((field) => v[field] !== old[field]))
          await checkSourceKey({ ...v, vhost });
        const edited = withEdits(definition, old, { ...v, vhost });
        await save({ user: v.user, stopped, value: isWebhook(v) && v.resend ? withSecrets(edited, secrets) : edited });
        return stopped ? `Saved ${name}. It is still stopped.` : `Saved ${name}.`;
      },
    };
  }
  return openEditor(url, describeForm, { load });
}

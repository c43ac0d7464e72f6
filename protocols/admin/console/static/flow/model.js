// The graph of a tenant's flow, built from the API's lists. It therefore has only what those show to the user.
//
// A node is {id, kind, name, caption, tone, page, query, figures, problems}, and an edge {from, to, kind, keys}.
// An edge of the kind "possible" shows where a protocol can publish; the broker does not record where each one does.
import { hasRole, path, request } from "../api.js";
import { plural, protocolNames } from "../format.js";
import { groupSubscribers, loadSubscribers } from "./subscribers.js";

/** The column of each kind of node, from left to right, and its name for a group of nodes. */
export const kinds = {
  publishers: { stage: 0, plural: "publishers" },
  remote: { stage: 0, plural: "other brokers" },
  exchange: { stage: 1, plural: "exchanges" },
  filter: { stage: 2, plural: "MQTT filters" },
  queue: { stage: 3, plural: "queues" },
  topic: { stage: 3, plural: "topics" },
  share: { stage: 3, plural: "share groups" },
  group: { stage: 4, plural: "Kafka groups" },
  consumers: { stage: 4, plural: "sets of consumers" },
  subscribers: { stage: 4, plural: "sets of MQTT subscribers" },
  route: { stage: 4, plural: "routes" },
  shovel: { stage: 4, plural: "shovels" },
  webhook: { stage: 4, plural: "webhooks" },
};

const columns = {
  exchanges: "name,type,internal,alternate_exchange,log,message_stats.publish_in,message_stats.publish_in_details",
  bindings: "source,destination,destination_type,routing_key",
  topics: "name,kind,queue,publish_rate,messages",
  queues: "name,type,arguments,effective_policy_definition,messages",
  groups: "name,kind,topics,members,lag",
  consumers: "queue.name,protocol",
};

/** Resolves to the figures of each protocol. Rates exist only for the whole broker, and need the monitoring tag. */
async function loadProtocols(vhost, signal) {
  if (hasRole("monitoring")) {
    const points = await request("GET", `history?since=${Date.now() - 30000}`, { signal });
    return points.at(-1)?.protocols ?? {};
  }

  const own = await request("GET", path`vhosts/${vhost}/connections` + "?columns=protocol", { signal });
  const protocols = {};
  for (const { protocol } of own) {
    const name = protocol.startsWith("AMQP 1") ? "amqp10" : protocol.split(" ")[0].toLowerCase();
    protocols[name] = { connections: (protocols[name]?.connections ?? 0) + 1 };
  }
  return protocols;
}

/** Resolves to the lists of a tenant by name. One that the user may not read is empty. */
export async function loadLists(vhost, signal) {
  const emptyIfDenied = (error) => (error.status === 401 || error.status === 403 ? [] : Promise.reject(error));
  const load = (name) =>
    request("GET", name + path`/${vhost}` + (columns[name] ? `?columns=${columns[name]}` : ""), { signal }).catch(
      emptyIfDenied,
    );
  const names = [...Object.keys(columns), "routes", "shovels", "problems"];
  const [protocols, subscribers, ...lists] = await Promise.all([
    loadProtocols(vhost, signal),
    loadSubscribers(vhost, signal).catch(() => ({ sessions: [], partial: true })),
    ...names.map(load),
  ]);
  return { protocols, subscribers, ...Object.fromEntries(names.map((name, i) => [name, lists[i]])) };
}

/** The ID of the node of a queue or topic. A queue and its topic are one node. */
export const logID = (name) => `log:${name}`;
export const filterID = (filter) => `filter:${filter}`;
export const exchangeID = (name) => `exchange:${name || "amq.default"}`;

/** Returns a binding key of amq.topic as an MQTT filter. */
const filterOfKey = (key) => (key.includes("/") ? key : key.replaceAll(".", "/").replaceAll("*", "+"));

/** Reports whether the words of a pattern match those of a key. one stands for any word, and "#" for any number of them. */
function matches(pattern, words, one) {
  let ends = [0]; // the numbers of words that the pattern so far can match, ascending
  for (const part of pattern) {
    ends =
      part === "#"
        ? [...words.keys(), words.length].filter((n) => n >= ends[0])
        : ends.filter((n) => n < words.length && (part === one || part === words[n])).map((n) => n + 1);
  }
  return ends.includes(words.length);
}

/** Whether a binding takes a routing key, for each type of exchange at which the key decides. */
const takesKey = {
  direct: (bindingKey, key) => bindingKey === key,
  topic: (bindingKey, key) => matches(bindingKey.split("."), key ? key.split(".") : [], "*"),
  fanout: () => true,
};

/** Returns where a shovel's URI leads: {host} for another broker or tenant, and {} for its own tenant. */
function placeOf(uri, vhost) {
  const [, host = "", tenant = ""] =
    String([uri].flat()[0] ?? "").match(/^\w+:\/\/(?:[^/?]*@)?([^/?]*)\/?([^?]*)/) ?? [];
  if (host) return { host };
  return tenant && tenant !== encodeURIComponent(vhost) ? { host: `tenant ${tenant}` } : {};
}

class Builder {
  nodes = new Map();
  edges = new Map();
  targets = new Set(); // the IDs at which an edge ends

  constructor(vhost, lists) {
    this.vhost = vhost;
    this.lists = lists;
    this.exchanges = new Map(lists.exchanges.map((x) => [x.name, x]));
    this.bindings = Map.groupBy(lists.bindings, (binding) => binding.source);
  }

  /** Adds a node unless it exists, and returns its ID. */
  add(id, node) {
    if (!this.nodes.has(id)) this.nodes.set(id, { id, figures: {}, problems: [], ...node });
    return id;
  }

  /** Adds an edge if the user sees both of its ends. Only dead letters can return to where they come from. */
  connect(from, to, kind = "flow", key = "") {
    if (!this.nodes.has(from) || !this.nodes.has(to) || (from === to && kind !== "dead")) return;

    const id = `${from}\0${to}`;
    if (!this.edges.has(id)) this.edges.set(id, { from, to, kind, keys: [] });
    if (key) this.edges.get(id).keys.push(key);
    if (from !== to) this.targets.add(to);
  }

  publishers(protocol) {
    const { connections, publish_rate } = this.lists.protocols[protocol] ?? {};
    return this.add(`publishers:${protocol}`, {
      kind: "publishers",
      name: `${protocolNames[protocol]} clients`,
      caption: "publish",
      tone: protocol,
      page: ["connections"],
      figures: { rate: publish_rate, connections: protocol === "http" ? undefined : connections },
    });
  }

  /** Returns the ID of an exchange, which is added when it is first used. */
  exchange(name) {
    const x = this.exchanges.get(name);
    if (!x) return null;
    return this.add(exchangeID(name), {
      kind: "exchange",
      name: name || "amq.default",
      caption: name ? `${x.type} exchange` : "to a queue by name",
      page: ["exchanges", this.vhost, name || "amq.default"],
      figures: { rate: x.message_stats?.publish_in_details?.rate },
    });
  }

  /** Returns the ID of a node for a queue or exchange that a setting names, but that does not exist. */
  missing(kind, name) {
    return this.add(`missing:${kind}:${name}`, {
      kind,
      name,
      caption: `missing ${kind}`,
      tone: "bad",
      page: [`${kind}s`],
      problems: [{ severity: "warning", title: `The ${kind} does not exist` }],
    });
  }

  exchangeOrMissing(name) {
    return this.exchange(name) ?? this.missing("exchange", name);
  }

  filter(filter) {
    const id = this.add(filterID(filter), {
      kind: "filter",
      name: filter,
      caption: "MQTT filter",
      tone: "mqtt",
      page: ["tree"],
      query: { vhost: this.vhost, search: filter },
    });
    this.connect(this.exchange("amq.topic"), id);
    return id;
  }

  addLogs() {
    const queues = new Map(this.lists.queues.map((q) => [q.name, q]));
    // A shovel stands for the queue in which it collects from an exchange or an MQTT filter.
    const collects = (shovel) => shovel.src_protocol === "mqtt" || shovel.src_exchange !== undefined;
    const own = new Set(this.lists.shovels.filter(collects).map((s) => `shovel.${s.name}`));
    for (const topic of this.lists.topics.filter((t) => t.kind === "plain" && !own.has(t.name))) {
      const queue = topic.queue && queues.get(topic.name);
      const isStream = queue?.type === "stream";
      this.add(logID(topic.name), {
        kind: topic.queue ? "queue" : "topic",
        name: topic.name,
        caption: isStream ? "stream" : topic.queue ? "queue" : "Kafka topic",
        tone: topic.queue ? "accent" : "kafka",
        page: [topic.queue ? "queues" : "topics", this.vhost, topic.name],
        figures: {
          rate: topic.publish_rate,
          ...(queue && !isStream ? { waiting: queue.messages } : { stored: topic.messages }),
        },
      });
    }
  }

  /** Adds the groups that are not a queue's own. Routes and shovels stand for theirs. */
  addGroups() {
    const filters = new Set(this.lists.topics.filter((t) => t.kind !== "plain").map((t) => t.name));
    const shovels = new Set(this.lists.shovels.map((s) => `shovel.${s.name}`));
    for (const group of this.lists.groups) {
      const shareName = group.name.split("/")[1];
      let id = null;
      if (group.kind === "kafka") {
        const figures = { members: group.members, behind: group.lag };
        id = this.add(`group:${group.name}`, {
          kind: "group",
          name: group.name,
          caption: "Kafka group",
          tone: "kafka",
          page: ["groups", this.vhost, group.name],
          figures,
        });
      } else if (group.kind === "share" && !shovels.has(shareName)) {
        const figures = { waiting: group.lag };
        id = this.add(logID(group.name), {
          kind: "share",
          name: shareName,
          caption: "share group",
          tone: "accent",
          page: ["queues", this.vhost, group.name],
          figures,
        });
      }

      for (const topic of id ? group.topics : []) {
        const readsFilter = group.kind === "share" && filters.has(topic);
        if (readsFilter) this.connect(this.filter(topic), id);
        if (!readsFilter || this.nodes.has(logID(topic))) this.connect(logID(topic), id);
      }
    }
  }

  /** seen has [queue, protocol] of the consumers of earlier loads. Their nodes stay, so that a reconnect moves nothing. */
  addConsumers(seen) {
    const counts = new Map();
    for (const { queue, protocol } of this.lists.consumers) {
      const id = `consumers:${protocol}:${queue.name}`;
      counts.set(id, (counts.get(id) ?? 0) + 1);
      seen.set(id, [queue.name, protocol]);
    }

    for (const [id, [queue, protocol]] of seen) {
      const source = this.nodes.get(logID(queue));
      if (!source || !protocolNames[protocol]) continue;

      const figures = { consumers: counts.get(id) ?? 0 };
      this.add(id, {
        kind: "consumers",
        name: `${protocolNames[protocol]} consumers`,
        caption: `of ${source.name}`,
        tone: protocol,
        page: source.page,
        parent: source.id,
        figures,
      });
      this.connect(source.id, id);
    }
  }

  addSubscribers() {
    for (const { filter, filters, sessions } of groupSubscribers(this.lists.subscribers.sessions)) {
      const offline = sessions.filter((session) => !session.connected).length;
      const id = this.add(`subscribers:${filter}`, {
        kind: "subscribers",
        name: "MQTT subscribers",
        caption: filters.length > 1 ? `of ${plural(filters.length, "filter")} in ${filter}` : `of ${filter}`,
        tone: "mqtt",
        page: ["sessions"],
        figures: { clients: sessions.length, offline: offline || undefined },
      });
      this.connect(this.filter(filter), id);
      for (const name of filters) this.connect(logID(name), id); // a subscriber also gets the queue or topic of that name
    }
  }

  addBindings() {
    for (const { source, destination, destination_type, routing_key: key } of this.lists.bindings) {
      if (!source) continue; // every queue has one from the default exchange

      const to = destination_type === "exchange" ? this.exchange(destination) : logID(destination);
      if (source === "amq.topic") this.connect(this.filter(filterOfKey(key)), to);
      else this.connect(this.exchange(source), to, "flow", key);
    }

    for (const x of this.lists.exchanges) {
      const isUsed = (x.name && !x.name.startsWith("amq.")) || x.message_stats?.publish_in > 0;
      const alternate = x.alternate_exchange;
      if (isUsed) this.exchange(x.name);
      if (x.log) this.connect(this.exchange(x.name), logID(x.log.topic), "log");
      if (alternate) this.connect(this.exchange(x.name), this.exchangeOrMissing(alternate), "alternate");
    }
  }

  /** Returns the IDs that a routing key reaches from an exchange. One that routes by something else stands for its targets. */
  reachedBy(name, key, visited = new Set()) {
    const x = this.exchanges.get(name);
    if (name === "") return [this.nodes.has(logID(key)) ? logID(key) : this.missing("queue", key)];
    if (!takesKey[x?.type]) return [this.exchangeOrMissing(name)];
    if (visited.has(name)) return [];
    visited.add(name);

    const log = x.log ? [logID(x.log.topic)] : [];
    if (name === "amq.topic") {
      const levels = filterOfKey(key).split("/");
      const isReached = (node) => node.kind === "filter" && matches(node.name.split("/"), levels, "+");
      return [...this.nodes.values()]
        .filter(isReached)
        .map((node) => node.id)
        .concat(log);
    }

    const onward = (exchange) => this.reachedBy(exchange, key, visited);
    const taken = (this.bindings.get(name) ?? []).filter((binding) => takesKey[x.type](binding.routing_key, key));
    const alternate = x.alternate_exchange;
    if (!taken.length && alternate) return onward(alternate).concat(log);
    return taken
      .flatMap((b) => (b.destination_type === "exchange" ? onward(b.destination) : logID(b.destination)))
      .concat(log);
  }

  /** Returns the ID of a node for a key that no binding of an exchange takes. */
  unbound(exchange, key) {
    return this.add(`unbound:${exchange}:${key}`, {
      kind: "exchange",
      name: exchange,
      caption: `no binding for ${key}`,
      page: ["exchanges", this.vhost, exchange],
    });
  }

  /** Dead letters with a key of their own are drawn past their exchange, which may serve many other queues. */
  addDeadLetters() {
    for (const queue of this.lists.queues) {
      const setting = (name) => queue.arguments?.["x-" + name] ?? queue.effective_policy_definition?.[name];
      const [exchange, key] = [setting("dead-letter-exchange"), setting("dead-letter-routing-key")];
      if (exchange === undefined) continue;

      const targets = key === undefined ? [this.exchangeOrMissing(exchange)] : this.reachedBy(exchange, key);
      if (!targets.length) targets.push(this.unbound(exchange, key));
      targets.forEach((to) => this.connect(logID(queue.name), to, "dead", key));
    }
  }

  addRoutes() {
    for (const route of this.lists.routes) {
      const id = this.add(`route:${route.name}`, {
        kind: "route",
        name: route.name,
        caption: `route to ${route.template}`,
        page: ["routes"],
        figures: { behind: route.lag },
      });
      this.connect(logID(route.topic), id);
      this.connect(id, this.exchange(route.exchange ?? "amq.topic"));
      if (route.dead_letter) this.connect(id, logID(route.dead_letter), "dead");
    }
  }

  /** Returns the ID of one end of a shovel. side is "src" or "dest". */
  endOf(shovel, side) {
    const [protocol, queue, exchange, topic] = ["protocol", "queue", "exchange", "topic"].map(
      (name) => shovel[`${side}_${name}`],
    );
    const { host } = placeOf(shovel[`${side}_uri`], this.vhost);
    if (host) {
      const caption = queue ?? exchange ?? topic ?? `${protocolNames[protocol] ?? protocol} broker`;
      return this.add(`remote:${side}:${host}:${caption}`, { kind: "remote", name: host, caption, page: ["shovels"] });
    }

    if (protocol === "mqtt") return side === "src" ? this.filter(topic) : this.exchange("amq.topic");
    if (side === "src" && exchange === "amq.topic") return this.filter(filterOfKey(shovel.src_exchange_key ?? ""));
    return (queue ?? topic) === undefined ? this.exchange(exchange ?? "") : logID(queue ?? topic);
  }

  addShovels() {
    for (const shovel of this.lists.shovels) {
      const isWebhook = shovel.dest_protocol === "http";
      const id = this.add(`shovel:${shovel.name}`, {
        kind: isWebhook ? "webhook" : "shovel",
        name: shovel.name,
        caption: isWebhook ? `webhook to ${placeOf(shovel.dest_uri).host}` : "shovel",
        page: ["shovels"],
        figures: { behind: shovel.lag >= 0 ? shovel.lag : undefined },
      });

      const key = shovel.src_exchange === "amq.topic" ? "" : shovel.src_exchange_key;
      this.connect(this.endOf(shovel, "src"), id, "flow", key);
      if (!isWebhook) this.connect(id, this.endOf(shovel, "dest"));
      if (shovel.dead_letter_vhost === this.vhost) this.connect(id, logID(shovel.dead_letter_queue), "dead");
    }
  }

  /** Adds the publishers last, because they lead to whatever has no other source. active has the protocols that have had clients. */
  addPublishers(active) {
    for (const [protocol, figures] of Object.entries(this.lists.protocols)) {
      if (figures.connections > 0 || figures.publish_rate > 0) active.add(protocol);
    }

    const hasNoSource = (node) => !this.targets.has(node.id);
    for (const node of [...this.nodes.values()].filter(hasNoSource)) {
      if (node.kind === "queue") this.connect(this.exchange(""), node.id, "possible");
      if (node.kind === "topic") this.connect(this.publishers("kafka"), node.id, "possible");
    }

    const senders = ["amqp", ...["amqp10", "stomp", "http"].filter((protocol) => active.has(protocol))];
    const isEntry = (node) =>
      node.kind === "exchange" && node.name !== "amq.topic" && !this.exchanges.get(node.name)?.internal;
    for (const node of [...this.nodes.values()].filter(
      (n) => isEntry(n) && (hasNoSource(n) || n.name === "amq.default"),
    )) {
      senders.forEach((protocol) => this.connect(this.publishers(protocol), node.id, "possible"));
    }

    const topics = exchangeID("amq.topic");
    if (!this.nodes.has(topics)) return;
    this.connect(this.publishers("mqtt"), topics);
    if (active.has("stomp")) this.connect(this.publishers("stomp"), topics, "possible");
  }

  addProblems() {
    const ids = {
      queue: logID,
      topic: logID,
      exchange: exchangeID,
      consumer_group: (n) => `group:${n}`,
      route: (n) => `route:${n}`,
      shovel: (n) => `shovel:${n}`,
    };
    for (const problem of this.lists.problems) {
      this.nodes.get(ids[problem.object_type]?.(problem.object))?.problems.push(problem);
    }
  }
}

/** Returns a function that builds the graph of a tenant from the result of loadLists, as {nodes, edges, subscribers}. */
export function graphBuilder(vhost) {
  const [consumers, protocols] = [new Map(), new Set()];
  return (lists) => {
    const b = new Builder(vhost, lists);
    b.addLogs();
    b.addGroups();
    b.addConsumers(consumers);
    b.addSubscribers();
    b.addBindings();
    b.addRoutes();
    b.addShovels();
    b.addDeadLetters();
    b.addPublishers(protocols);
    b.addProblems();
    return { nodes: [...b.nodes.values()], edges: [...b.edges.values()], subscribers: lists.subscribers };
  };
}

// Entry point: the login form, the navigation and the table of pages.
import { render } from "./lib/preact.js";
import { useEffect, useErrorBoundary, useRef, useState } from "./lib/preact-hooks.js";
import { hasRole, logIn, logOut, request, restoreSession, session, takeProvider, usePolling } from "./api.js";
import { now } from "./clock.js";
import { Alert, Button, Empty, Icon, Loading, html } from "./components.js";
import { Dialogs, notify } from "./dialogs.js";
import { compareNames, dateTime } from "./format.js";
import { shortcomings } from "./freshness.js";
import { ClientEvents } from "./pages/client-events.js";
import { Cluster } from "./pages/cluster.js";
import { Connection, Connections } from "./pages/connections.js";
import { Definitions } from "./pages/definitions.js";
import { Exchange, Exchanges } from "./pages/exchanges.js";
import { Find } from "./pages/find.js";
import { Flow } from "./pages/flow.js";
import { KafkaGroup, KafkaGroups } from "./pages/kafka.js";
import { Queue, Topic } from "./pages/log.js";
import { Session, Sessions } from "./pages/mqtt.js";
import { Overview } from "./pages/overview.js";
import { Policies } from "./pages/policies.js";
import { PageProblems } from "./pages/problems.js";
import { Queues, Topics } from "./pages/queues.js";
import { Memory } from "./pages/memory.js";
import { Links } from "./pages/links.js";
import { Quotas } from "./pages/quotas.js";
import { Retained } from "./pages/retained.js";
import { RouteTest } from "./pages/route-test.js";
import { Routes } from "./pages/routes.js";
import { Trace } from "./pages/trace.js";
import { TopicTree } from "./pages/topic-tree.js";
import { Transactions } from "./pages/transactions.js";
import { Shovel } from "./pages/shovel.js";
import { Shovels } from "./pages/shovels.js";
import { Identities, Role, Roles } from "./pages/roles.js";
import { Rules } from "./pages/rules.js";
import { User, Users, VirtualHosts } from "./pages/users.js";
import { finishSSO, listProviders, ssoError, startSSO } from "./sso.js";
import { href, hrefWith, route, selectedVhost, theme, toggleTheme, vhosts } from "./state.js";

// The entries of the menu. Each leads to the first of its pages that the user may see, and tabs lead to the others.
// A page's detail view is shown if the route has more segments, and receives them as args.
// A page with oneTenant has nothing to show to a user without a tenant.
const menu = [
  { title: "Overview", icon: "layout-dashboard", pages: [{ segment: "", title: "Overview", list: Overview }] },
  { title: "Flow map", icon: "workflow", pages: [{ segment: "flow", title: "Flow map", list: Flow, oneTenant: true }] },
  { title: "Queues", icon: "layers", pages: [{ segment: "queues", title: "Queues", list: Queues, detail: Queue }] },
  {
    title: "Topics",
    icon: "scroll-text",
    pages: [{ segment: "topics", title: "Topics", list: Topics, detail: Topic }],
  },
  {
    title: "Routing",
    icon: "git-fork",
    pages: [
      { segment: "exchanges", title: "Exchanges", list: Exchanges, detail: Exchange },
      { segment: "routes", title: "Routes", list: Routes },
      { segment: "shovels", title: "Shovels", list: Shovels, detail: Shovel },
      { segment: "links", title: "Links", list: Links },
      { segment: "route-test", title: "Route test", list: RouteTest, oneTenant: true },
    ],
  },
  {
    title: "MQTT",
    icon: "radio-tower",
    pages: [
      { segment: "tree", title: "Topic tree", list: TopicTree, oneTenant: true },
      { segment: "retained", title: "Retained messages", list: Retained, oneTenant: true },
      { segment: "sessions", title: "MQTT sessions", list: Sessions, detail: Session },
    ],
  },
  {
    title: "Kafka",
    icon: "users-round",
    pages: [
      { segment: "groups", title: "Kafka groups", list: KafkaGroups, detail: KafkaGroup },
      { segment: "transactions", title: "Transactions", list: Transactions },
    ],
  },
  {
    title: "Clients",
    icon: "plug",
    pages: [
      { segment: "connections", title: "Connections", list: Connections, detail: Connection },
      { segment: "events", title: "Client events", list: ClientEvents },
      { segment: "trace", title: "Trace", list: Trace, role: "administrator" },
    ],
  },
  { title: "Find a message", icon: "search", pages: [{ segment: "find", title: "Find a message", list: Find }] },
  {
    title: "Access",
    icon: "shield",
    pages: [
      { segment: "users", title: "Users", list: Users, detail: User, role: "administrator" },
      { segment: "roles", title: "Roles", list: Roles, detail: Role, role: "administrator" },
      { segment: "rules", title: "Rules", list: Rules, role: "administrator" },
      { segment: "identities", title: "Identities", list: Identities, role: "administrator" },
      { segment: "vhosts", title: "Tenants", list: VirtualHosts, role: "administrator" },
    ],
  },
  {
    title: "Administration",
    icon: "server",
    pages: [
      { segment: "cluster", title: "Cluster", list: Cluster, role: "monitoring" },
      { segment: "policies", title: "Policies", list: Policies },
      { segment: "quotas", title: "Quotas", list: Quotas },
      { segment: "memory", title: "Memory", list: Memory },
      { segment: "definitions", title: "Definitions", list: Definitions, role: "administrator" },
    ],
  },
];

const visiblePages = (entry) => entry?.pages.filter((page) => !page.role || hasRole(page.role)) ?? [];

const Brand = () => html`<span class="brand"><img src="console/logo.svg" alt="" />Trivium</span>`;

function Login() {
  const [status, setStatus] = useState({});
  const name = useRef();
  useEffect(() => {
    document.title = "Log in · Trivium";
    name.current.focus();
    const expired = takeProvider();
    if (expired) startSSO(expired); // returns at once if the user is still logged in there
  }, []);
  const providers = usePolling(listProviders, [], 0).data ?? [];
  const providerError = ssoError.use();
  const error = status.error ?? providerError;
  function onSubmit(event) {
    event.preventDefault();
    const form = new FormData(event.target);
    setStatus({ busy: true });
    ssoError.set(null);
    logIn(form.get("username"), form.get("password")).catch((error) => setStatus({ error }));
  }
  const reasons = {
    "Login failed": "Wrong user name or password. The guest user can only log in from the broker’s own machine.",
    "Not management user": "This user has none of the tags management, policymaker, monitoring or administrator.",
  };
  return html`
    <main class="login">
      <form class="card stack" onSubmit=${onSubmit}>
        <h1><${Brand} /></h1>
        <p>One log for AMQP, MQTT and Kafka.</p>
        <label class="form-label">User name<input class="form-control" name="username" autocomplete="username" required ref=${name} /></label>
        <label class="form-label">Password<input class="form-control" name="password" type="password" autocomplete="current-password" required /></label>
        ${error && html`<${Alert}>${reasons[error.message] ?? error.message}<//>`}
        <button class="btn btn-primary" disabled=${status.busy}>Log in</button>
        ${providers.map(
          (provider) => html`
          <button class="btn btn-plain" type="button" onClick=${() => startSSO(provider.name)}>Log in with ${provider.label}</button>`,
        )}
      </form>
    </main>`;
}

/** Says since when the page has not been refreshed, or whose part of it is missing. */
function Freshness() {
  const all = shortcomings.use();
  const [stale] = all.filter(({ error }) => error).sort((a, b) => b.since - a.since);
  const missing = [...new Set(all.flatMap((shortcoming) => shortcoming.missing ?? []))];
  if (stale) {
    const since = dateTime(stale.since).slice(now() - stale.since < 12 * 3600e3 ? 11 : 0, 19);
    return html`<div class="stale"><${Alert}><strong>Not refreshed since ${since}.</strong> ${stale.error.message}<//></div>`;
  }
  return (
    missing.length > 0 &&
    html`<p class="alert alert-warning incomplete">No answer from ${missing.join(", ")}. This page may be incomplete.</p>`
  );
}

/** Resolves to the cluster's alarms. The health check reports them with status 503. */
function loadAlarms(signal) {
  if (!hasRole("monitoring")) return [];
  return request("GET", "health/checks/alarms", { signal }).then(
    () => [],
    (error) => (error.status ? (error.body?.alarms ?? []) : Promise.reject(error)),
  );
}

/** Shows the alarms on the pages without the list of problems. */
function Alarms() {
  const alarms = usePolling(loadAlarms, [], 10000).data ?? [];
  return alarms.map(
    (alarm) =>
      html`<${Alert}><strong><span class="text-capitalize">${alarm.resource}</span> alarm</strong> on ${alarm.node}: ${alarm.detail}<//>`,
  );
}

function Navigation({ current }) {
  return html`
    <nav aria-label="Main">
      ${menu
        .filter((entry) => visiblePages(entry).length)
        .map(
          (entry) => html`
        <a href=${href(visiblePages(entry)[0].segment)} aria-current=${entry === current ? "true" : null}><${Icon} name=${entry.icon} />${entry.title}</a>`,
        )}
    </nav>`;
}

/** The pages of a menu entry that has several. */
function PageTabs({ entry, current }) {
  const pages = visiblePages(entry);
  return (
    pages.length > 1 &&
    html`
    <nav class="nav nav-underline" aria-label="Pages">
      ${pages.map(
        (page) => html`
        <a class="nav-link ${page === current ? "active" : ""}" href=${href(page.segment)} aria-current=${page === current ? "page" : null}>${page.title}</a>`,
      )}
    </nav>`
  );
}

function Content({ page, args }) {
  const [error] = useErrorBoundary((cause) => console.error(cause));
  const View = args.length ? page?.detail : page?.list;
  if (error) return html`<${Alert}>The page failed to render: ${error.message}<//>`;
  return View ? html`<${View} args=${args} />` : html`<${Empty} icon="search" title="Page not found" />`;
}

/** Loads the user's tenants. Resolves to {unknown}, the first of the named tenants that is none of them. */
async function loadVhosts(named, signal) {
  const names = (await request("GET", "vhosts?columns=name", { signal })).map((vhost) => vhost.name);
  vhosts.set(names.toSorted(compareNames));
  return { unknown: named.find((name) => !names.includes(name)) };
}

/** Returns what to show instead of a page that cannot be shown for the named tenants, or null. */
function tenantObstacle(page, named, { data, error }) {
  if (named.includes(data?.unknown)) {
    return html`
      <${Empty} icon="shield" title="No such tenant">
        The tenant ${data.unknown} does not exist, or you have no access to it.
        ${" "}<a href=${hrefWith({ tenant: null, vhost: null })}>Show your tenants</a>
      <//>`;
  }
  if (page?.list === Cluster || page?.list === Overview) return null; // they work without a quorum
  if (!data && !error) return html`<${Loading} />`;
  if (!page?.oneTenant || named.length || vhosts.get().length) return null;
  return error
    ? html`<${Alert}>${error.message}<//>`
    : html`<${Empty} icon="shield" title="You have access to no tenant" />`;
}

function Shell({ user }) {
  const {
    path,
    query,
    segments: [segment, ...args],
  } = route.use();
  const entry = menu.find((e) => e.pages.some((p) => p.segment === segment));
  const page = entry?.pages.find((p) => p.segment === segment);
  const [names, selected, dark] = [vhosts.use(), selectedVhost.use(), theme.use() === "dark"];
  const named = [query.tenant, query.vhost].filter(Boolean);
  const unlisted = named.filter((name) => !names.includes(name)); // they may have been created since the last poll
  const tenants = usePolling((signal) => loadVhosts(named, signal), [unlisted.join()], 30000);

  const main = useRef();
  useEffect(() => {
    scrollTo(0, 0);
    main.current.focus({ preventScroll: true });
  }, [path]);

  function selectVhost(event) {
    location.hash = hrefWith({ tenant: event.target.value, vhost: null, page: null, cursor: null, focus: null });
  }
  return html`
    <div class="shell">
      <button class="visually-hidden-focusable skip btn btn-primary" onClick=${() => main.current.focus()}>Skip to content</button>
      <aside>
        <a href=${href("")}><${Brand} /></a>
        <select class="form-select form-select-sm" aria-label="Tenant filter" value=${selected} onChange=${selectVhost}>
          <option value="">All tenants</option>
          ${[...new Set([...names, selected])].filter(Boolean).map((name) => html`<option value=${name}>${name}</option>`)}
        </select>
        <${Navigation} current=${entry} />
        <footer>
          <span class="user">${user.name}</span>
          <${Button} variant="quiet" icon=${dark ? "sun" : "moon"} label=${dark ? "Light theme" : "Dark theme"} onClick=${toggleTheme} />
          <${Button} variant="quiet" icon="log-out" label="Log out"
            onClick=${() => logOut().catch((cause) => notify(`Logged out of this browser, but the broker did not confirm it. ${cause.message}`))} />
        </footer>
      </aside>
      <main class="stack" ref=${main} tabindex="-1">
        <${Freshness} />
        ${page?.list !== Overview && html`<${Alarms} />`}
        ${args.length === 0 && html`<${PageTabs} entry=${entry} current=${page} />`}
        <${PageProblems} key=${"problems of " + path} segments=${[segment, ...args]} />
        ${tenantObstacle(page, named, tenants) ?? html`<${Content} key=${[path, query.kind, selected].join("\0")} page=${page} args=${args} />`}
      </main>
    </div>`;
}

function App() {
  const user = session.use();
  if (user === undefined) return null;
  return html`${user ? html`<${Shell} user=${user} />` : html`<${Login} />`}<${Dialogs} />`;
}

addEventListener("keydown", (event) => {
  const search = document.querySelector("main input[type=search]");
  if (event.key === "/" && search && !event.target.closest("input, textarea, select, dialog")) {
    event.preventDefault();
    search.focus();
  }
});

render(html`<${App} />`, document.getElementById("app"));
finishSSO().then((loggedIn) => loggedIn || restoreSession());

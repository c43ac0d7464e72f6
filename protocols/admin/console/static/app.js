// Entry point: the login form, the navigation and the table of pages.
import { render } from "./lib/preact.js";
import { useEffect, useErrorBoundary, useRef, useState } from "./lib/preact-hooks.js";
import { hasRole, logIn, logOut, request, restoreSession, session, takeProvider, useApi, usePolling } from "./api.js";
import { Alert, Button, Empty, Icon, Loading, html } from "./components.js";
import { Dialogs, notify } from "./dialogs.js";
import { ClientEvents } from "./pages/client-events.js";
import { Cluster } from "./pages/cluster.js";
import { Connection, Connections } from "./pages/connections.js";
import { Definitions } from "./pages/definitions.js";
import { Exchange, Exchanges } from "./pages/exchanges.js";
import { Find } from "./pages/find.js";
import { KafkaGroup, KafkaGroups } from "./pages/kafka.js";
import { Queue, Topic } from "./pages/log.js";
import { Retained, Session, Sessions } from "./pages/mqtt.js";
import { Overview } from "./pages/overview.js";
import { Policies } from "./pages/policies.js";
import { Queues, Topics } from "./pages/queues.js";
import { Memory } from "./pages/memory.js";
import { Quotas } from "./pages/quotas.js";
import { RouteTest } from "./pages/route-test.js";
import { Routes } from "./pages/routes.js";
import { Trace } from "./pages/trace.js";
import { Transactions } from "./pages/transactions.js";
import { Shovels } from "./pages/shovels.js";
import { Identities, Role, Roles } from "./pages/roles.js";
import { User, Users, VirtualHosts } from "./pages/users.js";
import { finishSSO, listProviders, ssoError, startSSO } from "./sso.js";
import { href, route, selectedVhost, setQuery, theme, toggleTheme, vhosts } from "./state.js";

// A page's detail view is shown if the route has more segments, and receives them as args.
const sections = {
  "": [{ segment: "", title: "Overview", icon: "layout-dashboard", list: Overview }],
  Messaging: [
    { segment: "queues", title: "Queues", icon: "layers", list: Queues, detail: Queue },
    { segment: "topics", title: "Topics", icon: "scroll-text", list: Topics, detail: Topic },
    { segment: "exchanges", title: "Exchanges", icon: "git-fork", list: Exchanges, detail: Exchange },
    { segment: "find", title: "Find a message", icon: "search", list: Find },
    { segment: "route-test", title: "Route test", icon: "play", list: RouteTest },
    { segment: "routes", title: "Routes", icon: "send", list: Routes },
    { segment: "shovels", title: "Shovels", icon: "upload", list: Shovels },
    { segment: "retained", title: "Retained messages", icon: "pin", list: Retained },
  ],
  Clients: [
    { segment: "connections", title: "Connections", icon: "plug", list: Connections, detail: Connection },
    { segment: "sessions", title: "MQTT sessions", icon: "radio-tower", list: Sessions, detail: Session },
    { segment: "events", title: "Client events", icon: "unplug", list: ClientEvents },
    { segment: "trace", title: "Trace", icon: "play", list: Trace, role: "administrator" },
    { segment: "groups", title: "Kafka groups", icon: "users-round", list: KafkaGroups, detail: KafkaGroup },
    { segment: "transactions", title: "Transactions", icon: "git-commit-horizontal", list: Transactions },
  ],
  Administration: [
    { segment: "users", title: "Users", icon: "shield", list: Users, detail: User, role: "administrator" },
    { segment: "roles", title: "Roles", icon: "shield", list: Roles, detail: Role, role: "administrator" },
    { segment: "identities", title: "Identities", icon: "users-round", list: Identities, role: "administrator" },
    { segment: "vhosts", title: "Virtual hosts", icon: "boxes", list: VirtualHosts, role: "administrator" },
    { segment: "policies", title: "Policies", icon: "sliders-horizontal", list: Policies },
    { segment: "quotas", title: "Quotas", icon: "pause", list: Quotas },
    { segment: "memory", title: "Memory", icon: "pause", list: Memory },
    { segment: "definitions", title: "Definitions", icon: "file-braces", list: Definitions, role: "administrator" },
    { segment: "cluster", title: "Cluster", icon: "server", list: Cluster, role: "monitoring" },
  ],
};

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
        ${providers.map((provider) => html`
          <button class="btn btn-plain" type="button" onClick=${() => startSSO(provider.name)}>Log in with ${provider.label}</button>`)}
      </form>
    </main>`;
}

/** Shows the cluster's alarms on every page. The health check reports them with status 503. */
function Alarms() {
  const alarms = useApi(hasRole("monitoring") ? "health/checks/alarms" : null, 10000).error?.body?.alarms ?? [];
  return alarms.map((alarm) => html`<${Alert}><strong><span class="text-capitalize">${alarm.resource}</span> alarm</strong> on ${alarm.node}: ${alarm.detail}<//>`);
}

function Navigation({ current }) {
  return html`
    <nav aria-label="Main">
      ${Object.entries(sections).map(([title, pages]) => html`
        ${title && html`<h2>${title}</h2>`}
        ${pages.filter((page) => !page.role || hasRole(page.role)).map((page) => html`
          <a href=${href(page.segment)} aria-current=${page === current ? "page" : null}><${Icon} name=${page.icon} />${page.title}</a>`)}`)}
    </nav>`;
}

function Content({ page, args }) {
  const [error] = useErrorBoundary((cause) => console.error(cause));
  const View = args.length ? page?.detail : page?.list;
  if (error) return html`<${Alert}>The page failed to render: ${error.message}<//>`;
  return View ? html`<${View} args=${args} />` : html`<${Empty} icon="search" title="Page not found" />`;
}

async function loadVhosts(signal) {
  const names = (await request("GET", "vhosts?columns=name", { signal })).map((vhost) => vhost.name);
  if (!names.includes(selectedVhost.get())) selectedVhost.set("");
  vhosts.set(names);
  return names;
}

function Shell({ user }) {
  const { path, query, segments: [segment, ...args] } = route.use();
  const page = Object.values(sections).flat().find((p) => p.segment === segment);
  const [names, selected, dark] = [vhosts.use(), selectedVhost.use(), theme.use() === "dark"];
  const { data, error } = usePolling(loadVhosts, [], 30000);
  const ready = data || error || page?.list === Cluster; // the cluster page works without a quorum

  const main = useRef();
  useEffect(() => {
    scrollTo(0, 0);
    main.current.focus({ preventScroll: true });
  }, [path]);

  function selectVhost(event) {
    selectedVhost.set(event.target.value);
    setQuery({ page: null });
  }
  return html`
    <div class="shell">
      <button class="visually-hidden-focusable skip btn btn-primary" onClick=${() => main.current.focus()}>Skip to content</button>
      <aside>
        <a href="#/"><${Brand} /></a>
        <select class="form-select form-select-sm" aria-label="Virtual host filter" value=${selected} onChange=${selectVhost}>
          <option value="">All virtual hosts</option>
          ${names.map((name) => html`<option value=${name}>${name}</option>`)}
        </select>
        <${Navigation} current=${page} />
        <footer>
          <span class="user">${user.name}</span>
          <${Button} variant="quiet" icon=${dark ? "sun" : "moon"} label=${dark ? "Light theme" : "Dark theme"} onClick=${toggleTheme} />
          <${Button} variant="quiet" icon="log-out" label="Log out"
            onClick=${() => logOut().catch((cause) => notify(`Logged out of this browser, but the broker did not confirm it. ${cause.message}`))} />
        </footer>
      </aside>
      <main class="stack" ref=${main} tabindex="-1">
        <${Alarms} />
        ${ready ? html`<${Content} key=${[path, query.kind, selected].join("\0")} page=${page} args=${args} />` : html`<${Loading} />`}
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

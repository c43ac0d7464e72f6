// Visits every page of the console, and checks that its address holds the tenant and the search, and that it says when
// it is stale. Arguments: those of onOneNodeAndWithOneHung.
const assert = require("node:assert");
const mqtt = require("mqtt");
const { api, entries, eventually, hasHungNode, openPage, origin, run, screenshot, whileHung } = require("./console_session.js");

const pages = ["Overview", "Flow map", "Queues", "Topics", "Find a message", ...Object.values(entries).flat()];
const details = ["queues/plant/jobs", "topics/plant/events", "exchanges/plant/amq.topic", "sessions/plant/valve", "users/guest"];

const selector = (page) => page.getByLabel("Tenant filter");
const stale = (page) => page.getByRole("alert").filter({ hasText: /Not refreshed since \d\d:\d\d:\d\d\./ });
const parameters = (page) => new URLSearchParams(page.url().split("?")[1]);

async function loaded(page) {
  await page.locator("main h1").waitFor();
  await page.getByText("Loading…").first().waitFor({ state: "hidden" });
}

/** Suspends the node until the page says so. The page's clock runs ahead, so that no timeout has to pass. */
async function reportsAHungNode(page, name) {
  await whileHung(() =>
    eventually(`the notice on ${name}`, async () => {
      await page.clock.fastForward(31000);
      return stale(page).count();
    }, 1),
  );
  await screenshot(page, `stale-${name.split("/")[0]}`);
  await page.clock.fastForward(5000);
  await stale(page).waitFor({ state: "hidden" });
}

async function eachPageKeepsItsAddress(page) {
  await selector(page).selectOption("plant");
  for (const name of pages) {
    await openPage(page, name);
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    await loaded(page);
    assert.strictEqual(parameters(page).get("tenant"), "plant", `the tenant in the address of ${name}`);

    const search = page.locator("main .search input");
    const hasSearch = (await search.count()) === 1;
    if (hasSearch) {
      await search.fill("wanted");
      await eventually(`the search in the address of ${name}`, () => parameters(page).get("search"), "wanted");
    }
    await page.reload();
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    await loaded(page);
    assert.strictEqual(await selector(page).inputValue(), "plant", `the tenant of ${name} after a reload`);
    if (hasSearch) assert.strictEqual(await search.inputValue(), "wanted", `the search of ${name} after a reload`);

    await reportsAHungNode(page, name);
  }

  for (const path of details) {
    await page.goto(`${origin}/#/${path}?tenant=plant`);
    await page.getByRole("heading", { name: path.split("/").at(-1), level: 1 }).waitFor();
    await loaded(page);
    const links = await page.locator('a[href^="#/"]').evaluateAll((all) => all.map((link) => link.hash));
    assert.deepStrictEqual(links.filter((link) => !link.includes("tenant=plant")), [], `links of ${path} without the tenant`);
    await reportsAHungNode(page, path);
  }
}

async function commandGoesToTheTenantOfTheAddress(page) {
  await page.goto(`${origin}/#/tree`);
  await eventually("the tenant of a page for one", () => parameters(page).get("vhost"), "/");
  await selector(page).selectOption("plant");
  await page.getByLabel("Topic filter").fill("valves/1/cmd");
  await page.getByRole("region", { name: "Topic valves/1/cmd" }).waitFor();
  await page.reload();

  await page.getByRole("button", { name: "Publish" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("Tenant plant").waitFor();
  await dialog.getByLabel("Payload").fill("open");
  await dialog.getByLabel("Retain").check();
  await dialog.getByRole("button", { name: "Publish" }).click();
  await dialog.waitFor({ state: "hidden" });
  const topicsOf = async (tenant) => (await api("GET", `mqtt/retained-topics/${tenant}`)).topics;
  assert.deepStrictEqual([await topicsOf("plant"), await topicsOf("%2F")], [["valves/1/cmd"], []], "the retained topics");

  await page.goBack();
  await eventually("the selection after Back", () => selector(page).inputValue(), "");
}

async function linksStayInTheirTenant(page) {
  await page.goto(`${origin}/#/flow?vhost=plant`);
  await page.getByRole("link", { name: "valves/#", exact: true }).click();
  await page.getByRole("button", { name: "Open valves/1/cmd" }).waitFor();

  await page.goto(`${origin}/#/events?tenant=plant`);
  await page.getByRole("row").filter({ hasText: "valve" }).first().waitFor();
  await selector(page).selectOption("/");
  await page.getByText("No recent events").waitFor();

  await page.goto(`${origin}/#/tree?tenant=gone`);
  await page.getByText("The tenant gone does not exist").waitFor();
}

async function partialListSaysSo(page) {
  await page.route(/api\/connections\?/, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, headers: { ...response.headers(), "x-missing-nodes": "trivium@9" } });
  });
  await page.goto(`${origin}/#/connections`);
  await page.getByText(/No answer from .*trivium@9.* This page may be incomplete/).waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });

  await page.goto(`${origin}/#/`);
  await page.getByText(hasHungNode ? "2 of 3 nodes up" : "1 of 1 node up").waitFor();
}

run(async (page) => {
  await api("PUT", "vhosts/plant");
  await api("PUT", "permissions/plant/guest", { configure: ".*", write: ".*", read: ".*" });
  await api("PUT", "queues/plant/jobs", { durable: true });
  await api("PUT", "topics/plant/events", {});
  await api("POST", "bindings/plant/e/amq.topic/q/events", { routing_key: "valves/#" });
  await mqtt.connectAsync(`mqtt://${process.argv[4]}`, { clientId: "valve", username: "plant:guest", password: "guest" });
  await page.reload();

  await commandGoesToTheTenantOfTheAddress(page);
  await linksStayInTheirTenant(page);
  await partialListSaysSo(page);

  await page.clock.install();
  await page.reload();
  await eachPageKeepsItsAddress(page);
});

// Runs a test of the web console in Chromium. The first argument of the process is the broker's HTTP address.
// Screenshots are saved in the directory $SCREENSHOTS, if it is set.
const assert = require("assert");
const axe = require("axe-core");
const { execFileSync } = require("child_process");
const { chromium } = require("playwright-core");

const origin = `http://${process.argv[2]}`;

/** How long a test waits for the page, in ms. A shorter $BROWSER_TIMEOUT reports a failure sooner. */
const timeout = Number(process.env.BROWSER_TIMEOUT ?? 60000);

/** Whether the broker is a cluster of three nodes of which the third is suspended. */
const hasHungNode = process.env.HAS_HUNG_NODE === "true";

/** Calls during while the node that serves the console is suspended. The test names its process in $CONSOLE_PID. */
async function whileHung(during) {
  const pid = Number(process.env.CONSOLE_PID);
  assert.ok(pid > 1, "the test has not named the node's process");
  process.kill(pid, "SIGSTOP");
  try {
    await during();
  } finally {
    process.kill(pid, "SIGCONT");
  }
}

/** Sends a request as guest, and returns the decoded answer. It fails unless the request succeeds. */
async function api(method, path, body) {
  const response = await fetch(`${origin}/api/${path}`, { method, body: JSON.stringify(body), headers: { Authorization: "Basic " + btoa("guest:guest") } });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${text}`);
  return text ? JSON.parse(text) : null;
}

async function logIn(page, name, password) {
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Log out" }).waitFor();
}

// The menu entries that have several pages.
const entries = {
  Routing: ["Exchanges", "Routes", "Shovels", "Links", "Route test"],
  MQTT: ["Topic tree", "Retained messages", "MQTT sessions"],
  Kafka: ["Kafka groups", "Transactions"],
  Clients: ["Connections", "Client events", "Trace"],
  Access: ["Users", "Roles", "Rules", "Identities", "Tenants"],
  Administration: ["Cluster", "Policies", "Quotas", "Memory", "Definitions"],
};

/** Goes to a page through the menu. */
async function openPage(page, name) {
  const link = (navigation, name) => page.getByRole("navigation", { name: navigation }).getByRole("link", { name, exact: true });
  const entry = Object.keys(entries).find((key) => entries[key].includes(name));
  await link("Main", entry ?? name).click();
  if (entry) await link("Pages", name).click();
}

const screenshot = (page, name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });

/** Checks the current page with all rules of axe-core, in both themes and on a phone. */
async function checkAccessibility(page, name) {
  const wide = page.viewportSize();
  await page.evaluate(axe.source);
  for (const [variant, colorScheme, size] of [["dark", "dark", wide], ["narrow", "light", { width: 390, height: 800 }], ["light", "light", wide]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    await page.locator(`html[data-bs-theme=${colorScheme}]`).waitFor();
    await eventually(`accessibility of ${name}, ${variant}`, async () => {
      const { violations } = await page.evaluate(() => window.axe.run());
      return violations.flatMap((v) => v.nodes.map((node) => `${v.id}: ${node.target}`));
    }, []);

    assert.strictEqual(await page.evaluate(() => document.documentElement.scrollWidth), size.width, `page width of ${name}, ${variant}`);
    await screenshot(page, `${name}-${variant}`);
  }
}

/** Repeats read until it returns want. */
async function eventually(what, read, want) {
  for (const deadline = Date.now() + timeout; ; await new Promise((resolve) => setTimeout(resolve, 100))) {
    const got = await read();
    try {
      return assert.deepStrictEqual(got, want, `${what}: got ${JSON.stringify(got)}, want ${JSON.stringify(want)}`);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

async function browse(test) {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  const problems = [];
  let page;
  try {
    page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
    page.setDefaultTimeout(timeout);
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("console", (m) => m.type() === "error" && !m.text().startsWith("Failed to load resource") && problems.push(m.text()));
    page.on("response", async (response) => {
      const text = response.status() === 400 ? await response.text().catch(() => "") : "";
      if (/unknown (field|query parameter)/.test(text)) problems.push(`${response.url()}: ${text}`);
    });
    await page.goto(origin);
    await logIn(page, "guest", "guest");
    await test(page);
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", (await page?.locator("body").innerText())?.slice(0, 3000));
    throw error;
  } finally {
    await browser.close();
  }
}

/** Calls test with a page on which guest has logged in, and then ends the process. */
const run = (test) => browse(test).then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

/**
 * Is run for steps that do not depend on each other. After a failure it goes on, so that one run reports all of them.
 * $STEPS, if it is set, is a regular expression for the names of the steps to run.
 */
function runSteps(prepare, steps) {
  return run(async (page) => {
    await prepare();
    const failed = [];
    for (const step of steps.filter(({ name }) => new RegExp(process.env.STEPS ?? "").test(name))) {
      try {
        await step(page);
      } catch (error) {
        failed.push(step.name);
        console.error(`${step.name}:`, error, "\nPage:\n", (await page.locator("body").innerText()).slice(0, 3000));
      }
      await page.unrouteAll({ behavior: "ignoreErrors" });
    }
    assert.deepStrictEqual(failed, [], "the steps that have failed");
  });
}

module.exports = { api, checkAccessibility, entries, eventually, hasHungNode, logIn, openPage, origin, run, runSteps, screenshot, whileHung };

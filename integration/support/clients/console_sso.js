// Logs in to the web console through oidc_provider.js. Args: the console's origin and the provider's URL.
const assert = require("assert");
const { execFileSync } = require("child_process");
const { chromium } = require("playwright-core");

const [origin, issuer] = process.argv.slice(2);

let page;
const problems = [];

const button = (name) => page.getByRole("button", { name, exact: true });

async function openBrowser(browser) {
  page = await browser.newPage();
  page.setDefaultTimeout(60000);
  page.on("pageerror", (error) => problems.push(error.stack));
  await page.route((url) => url.hostname !== "127.0.0.1", (route) => route.abort()); // the provider's pages load fonts
}

async function logIn(user) {
  await button("Log in with Example SSO").click();
  await page.locator("input[name=login]").fill(user);
  await page.locator("input[name=password]").fill("any");
  await button("Sign-in").click();
  await button("Continue").click();
}

async function operatorLogsIn() {
  await page.goto(`${origin}/#/exchanges`);
  await logIn("alice");
  await page.getByRole("link", { name: "amq.fanout", exact: true }).waitFor();
  assert.strictEqual(page.url(), `${origin}/#/exchanges`);
  assert.match(await page.locator("aside .user").innerText(), /alice/);
}

async function sessionSurvivesKeyRotationUntilLogout() {
  await fetch(`${issuer}/rotate`, { method: "POST" });
  await page.reload();
  await button("Log out").click();
  await button("Log in with Example SSO").waitFor();
}

async function endedSessionIsRenewedAtProvider() {
  await page.evaluate(() => localStorage.setItem("trivium.sso.provider", JSON.stringify({ provider: "oidc", started: 0 })));
  const finished = page.waitForResponse("**/sso/finish");
  await page.context().clearCookies({ name: /^trivium_session/ }); // the page notices at its next poll
  await page.evaluate(() => { location.hash = "#/queues"; }).catch(() => {});
  assert.strictEqual((await finished).status(), 200);
  await button("Log out").waitFor();
}

async function strangerIsRefused() {
  await page.goto(`${origin}/?code=stolen&state=stolen`);
  await page.getByText("The login was not started in this tab").waitFor();
  await logIn("mallory");
  await page.getByText("This user has none of the tags").waitFor();
}

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  try {
    await openBrowser(browser);
    await operatorLogsIn();
    await endedSessionIsRenewedAtProvider();
    await sessionSurvivesKeyRotationUntilLogout();
    await openBrowser(browser);
    await strangerIsRefused();
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:", page?.url(), "\n", (await page?.locator("body").innerText())?.slice(0, 3000));
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

// Manages a role and revokes an identity in the web console.
// Args: the HTTP address of an empty broker.
const assert = require("assert");
const { execFileSync } = require("child_process");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr] = process.argv.slice(2);

let page;
const problems = [];

const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const open = (name) => openPage(page, name);
const api = async (path) => (await fetch(`http://${httpAddr}/api/${path}`, { headers: { authorization: "Basic " + btoa("guest:guest") } })).json();

/** Fills in the open dialog, submits it and waits for its notification. */
async function submit(action, fields, notification) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const input = dialog.getByLabel(label, { exact: true });
    await (value === true ? input.check() : input.fill(value));
  }
  await button(action, dialog).click();
  await page.getByText(notification).waitFor();
}

async function manageRole() {
  await open("Roles");
  await button("Create role").click();
  await submit("Create", { Name: "device" }, "Created device.");
  await button("Add permissions").click();
  await submit("Save", { Write: "^amq", "Restrict routing keys and MQTT topics": true, "Publish keys": "^{username}" }, "Saved the permissions.");
  await page.getByText("^{username}", { exact: true }).waitFor();
  assert.deepStrictEqual((await api("roles/device")).permissions, [
    { vhost: "/", configure: "^$", write: "^amq", read: "^$", topics: [{ exchange: "amq.topic", write: "^{username}", read: "^$" }] },
  ]);
  await open("Users");
  await button("Create user").click();
  await submit("Create", { Name: "d1", Roles: "device" }, "Created d1.");
  assert.deepStrictEqual((await api("users/d1")).roles, ["device"]);
}

async function revokeIdentity() {
  await open("Identities");
  await button("Revoke by name").click();
  await submit("Revoke", { Name: "ext:idp:anna" }, "Revoked ext:idp:anna.");
  await button("Restore").click();
  await submit("Restore", {}, "Restored ext:idp:anna.");
  assert.deepStrictEqual(await api("identities"), []);
}

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
  });
  try {
    page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(60000);
    page.on("pageerror", (error) => problems.push(error.stack));
    await page.goto(`http://${httpAddr}`);
    await page.getByLabel("User name").fill("guest");
    await page.getByLabel("Password").fill("guest");
    await page.keyboard.press("Enter");
    await manageRole();
    await revokeIdentity();
    assert.deepStrictEqual(problems, []);
  } catch (error) {
    console.error("Browser errors:", problems, "\nPage:\n", await page?.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });

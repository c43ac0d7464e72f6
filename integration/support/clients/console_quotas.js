// Sets, edits and removes quotas in the web console.
// Args: the HTTP address of an empty broker. A screenshot is saved in the directory $SCREENSHOTS, if it is set.
const assert = require("assert");
const { execFileSync } = require("child_process");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr] = process.argv.slice(2);

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  try {
    const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(60000);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    const dialog = page.getByRole("dialog");
    const button = (name, within = page) => within.getByRole("button", { name, exact: true });
    const row = (text) => page.getByRole("row").filter({ hasText: text });
    const save = async (limit) => {
      await dialog.getByLabel("Limit").fill(limit);
      await button("Save", dialog).click();
      await dialog.waitFor({ state: "hidden" });
    };

    await page.goto(`http://${httpAddr}/`);
    await page.getByLabel("User name").fill("guest");
    await page.getByLabel("Password").fill("guest");
    await button("Log in").click();
    await openPage(page, "Quotas");
    await button("Tenant").click();
    await dialog.getByLabel("Quota", { exact: true }).selectOption("max-stored-bytes");
    await save("1048576");
    await row("max-stored-bytes").getByText("0 %").waitFor();
    await button("Each user").click();
    await save("100");
    await button("Edit", row("max-message-rate")).click();
    await save("250");
    await row("Each user").getByText("250/s").waitFor();
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/quotas.png` });
    await button("Delete max-stored-bytes").click();
    await button("Delete", dialog).click();
    await row("max-stored-bytes").waitFor({ state: "detached" });
    await openPage(page, "Memory");
    await page.getByRole("heading", { name: "Memory" }).waitFor();
    await page.locator("tbody .name").getByText("/", { exact: true }).waitFor();
    assert.deepStrictEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});

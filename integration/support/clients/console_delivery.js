// Pauses and resumes a queue with a delayed message in the web console.
// Args: the HTTP and AMQP addresses of an empty broker. A screenshot is saved in the directory $SCREENSHOTS, if it is set.
const assert = require("assert");
const { execFileSync } = require("child_process");
const amqp = require("amqplib");
const { chromium } = require("playwright-core");

const [httpAddr, amqpAddr] = process.argv.slice(2);

async function main() {
  const channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
  await channel.assertQueue("jobs", { arguments: { "x-order-by": "header:id", "x-delayed-retry-type": "all", "x-delayed-retry-min": 3600000 } });
  for (const body of ["delayed", "ready"]) channel.sendToQueue("jobs", Buffer.from(body));
  await channel.waitForConfirms();
  channel.nack(await channel.get("jobs"));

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
    const button = (name, within = page) => within.getByRole("button", { name, exact: true });
    const link = (name) => page.getByRole("link", { name, exact: true }).first();
    const confirm = async (name) => {
      await button(name).first().click();
      await button(name, page.getByRole("dialog")).click();
    };

    await page.goto(`http://${httpAddr}/`);
    await page.getByLabel("User name").fill("guest");
    await page.getByLabel("Password").fill("guest");
    await button("Log in").click();
    await link("Queues").click();
    await link("jobs").click();
    await page.getByText("waiting for a retry").waitFor();
    await confirm("Pause");
    await page.getByText("paused", { exact: true }).waitFor();
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/paused-queue.png` });
    assert.strictEqual(await channel.get("jobs"), false, "a paused queue delivered a message");
    await confirm("Resume");
    await page.getByText("Resumed jobs.").waitFor();
    assert.strictEqual(String((await channel.get("jobs")).content), "ready");
    assert.deepStrictEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});

// Checks that the web console asks before a lower limit discards messages, says since when a device is offline, and
// says why a group cannot be rewound.
// Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker. Screenshots are saved in the directory
// $SCREENSHOTS, if it is set.
const assert = require("assert");
const { execFileSync } = require("child_process");
const amqp = require("amqplib");
const mqtt = require("mqtt");
const { Kafka, logLevel } = require("kafkajs");
const { chromium } = require("playwright-core");
const { openPage } = require("./console_session.js");

const [httpAddr, amqpAddr, mqttAddr, kafkaAddr] = process.argv.slice(2);

async function main() {
  const connection = await amqp.connect(`amqp://${amqpAddr}`);
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue("jobs");
  for (let i = 0; i < 50; i++) channel.sendToQueue("jobs", Buffer.from("job"), { persistent: true });
  await channel.waitForConfirms();
  const ready = async () => (await channel.checkQueue("jobs")).messageCount;

  const device = await mqtt.connectAsync(`mqtt://${mqttAddr}`, { clientId: "meter", clean: false });
  await device.subscribeAsync("commands", { qos: 1 });
  await device.endAsync();

  const consumer = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING }).consumer({ groupId: "audit", maxWaitTimeInMs: 200 });
  await consumer.subscribe({ topic: "jobs", fromBeginning: true });
  await consumer.run({ eachMessage: async () => {} });

  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    chromiumSandbox: process.getuid() !== 0, // Chromium cannot sandbox itself as root
    args: ["--disable-gpu", "--disable-quic"],
  });
  try {
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
    page.setDefaultTimeout(60000);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    const dialog = page.getByRole("dialog");
    const button = (name, within = page) => within.getByRole("button", { name, exact: true });
    const screenshot = (name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });

    await page.goto(`http://${httpAddr}/`);
    await page.getByLabel("User name").fill("guest");
    await page.getByLabel("Password").fill("guest");
    await button("Log in").click();

    await openPage(page, "Policies");
    await button("Create policy").click();
    await dialog.getByLabel("Name").fill("cap");
    await dialog.getByLabel("Pattern").fill("^jobs$");
    await dialog.getByLabel("Definition").fill('{"max-length": 5}');
    await button("Save", dialog).click();
    await dialog.getByText("queue 'jobs' in tenant '/' would drop 45 of 50 messages").waitFor();
    await screenshot("discard");

    // Another limit needs another answer.
    await dialog.getByLabel("Definition").fill('{"max-length": 7}');
    await button("Save", dialog).click();
    await dialog.getByText("would drop 43 of 50 messages").waitFor();
    assert.strictEqual(await ready(), 50, "messages before the answer");
    await button("Save anyway", dialog).click();
    await dialog.waitFor({ state: "hidden" });
    while ((await ready()) !== 7) await page.waitForTimeout(100);

    await openPage(page, "MQTT sessions");
    await page.getByRole("row").filter({ hasText: "meter" }).getByText(/\d:\d\d/).waitFor();
    await screenshot("offline");

    await openPage(page, "Kafka groups");
    await page.getByRole("link", { name: "audit" }).click();
    await page.getByText("Stop the consumers to rewind").waitFor();
    assert(await button("Rewind").isDisabled(), "Rewind of a group with members is enabled");
    await screenshot("rewind");
    await page.getByRole("link", { name: "jobs" }).first().click();
    await page.getByRole("row").filter({ hasText: "Stop the consumers to rewind" }).waitFor();
    await screenshot("rewind-row");
    assert.deepStrictEqual(problems, []);
  } finally {
    await browser.close();
    await consumer.disconnect();
    await connection.close();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});

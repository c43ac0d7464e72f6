// Checks conditions, otherwise queues and links in the web console.
// Args: the HTTP, AMQP and MQTT addresses of an empty broker.
const assert = require("node:assert");
const amqp = require("amqplib");
const { formSteps } = require("./console_form_helpers.js");
const { api, checkAccessibility, eventually, openPage, runSteps } = require("./console_session.js");

const [, amqpAddr, mqttAddr] = process.argv.slice(2);
const withCondition = { option: "With a condition" };
let channel;

const ready = async (queue) => (await channel.checkQueue(queue)).messageCount;
const shows = (within, text) => within.getByText(text).first().waitFor();
const definitionOf = async (name) => (await api("GET", `parameters/shovel/%2F/${name}`)).value;

/** Declares a queue with ten orders, whose amounts go from 495 to 504. */
async function fillOrders(queue, options = {}) {
  await channel.assertQueue(queue, options);
  for (let n = 0; n < 10; n++) channel.sendToQueue(queue, Buffer.from(JSON.stringify({ n, amount: 495 + n, queue })));
  await channel.waitForConfirms();
}

async function searchTakesSeveralConditions(page) {
  const { button, visit, field, dialog, submit } = formSteps(page);
  await fillOrders("orders");
  await channel.assertQueue("replayed");

  for (const [address, onceLoaded, found] of [
    ["find", "Searches all queues", "2 copies found"],
    ["queues/%2F/orders?tab=search", "waiting for a consumer", "2 found in 10 messages"],
  ]) {
    async function search(jsonField, condition, want) {
      await page.getByLabel("JSON field").fill(jsonField);
      await page.getByLabel("Condition").fill(condition);
      await button("Search").click();
      await shows(page, want);
    }

    await visit(address);
    await shows(page, onceLoaded);
    await search("amount>498 and n<6", "", "use “Condition” for and, or and not");
    assert.strictEqual(await page.getByText(/No message matches|No copy found/).count(), 0, "claims that nothing matches");
    await search("", "amount > 498 and", "an error at position 17");
    await search("", "amount>498 and n<6 and queue = 'orders'", found);
  }
  await checkAccessibility(page, "search-condition");

  await button("Replay these").click();
  await field("Target name").fill("replayed");
  await button("Continue", dialog).click();
  await shows(dialog, "amount>498 and n<6");
  await submit("Replay 2 messages", {}, "Replayed 2 messages.");
}

async function moveAndRedriveTakeConditions(page) {
  const { button, visit, fill, dialog, submit, refuse } = formSteps(page);
  await channel.assertQueue("failed");
  await channel.assertQueue("large");
  await fillOrders("work", { deadLetterExchange: "", deadLetterRoutingKey: "failed" });

  await visit("queues/%2F/work");
  await button("Move").click();
  const byField = { "To queue": "large", Messages: { option: "With a JSON field" }, Name: "amount", Value: "498 or n>7" };
  await refuse("Move", byField, "Choose “With a condition”");
  await refuse("Move", { Messages: withCondition, Condition: "amount = = 498" }, "an error at position 10");
  await submit("Move", { Condition: "amount = 498 or n > 7" }, "Moved 3 messages.");

  for (let n = 0; n < 7; n++) channel.reject(await channel.get("work"), false);
  await eventually("the dead letters", () => ready("failed"), 7);
  await visit("queues/%2F/failed");
  await button("Send dead letters back").click();
  await fill({ Messages: withCondition, Condition: "not (n between 1 and 5)" });
  await button("Continue", dialog).click();
  await submit("Send back 3 messages", {}, "Sent back 3 messages.");
}

async function shovelSortsAQueue(page) {
  const { button, visit, field, submit, refuse } = formSteps(page);
  await fillOrders("incoming");

  await visit("shovels");
  await button("Create shovel").click();
  const values = { Name: "sort", "Source name": "incoming", "Target name": "small", Messages: withCondition, Condition: "amount < 498" };
  await refuse("Create", values, "the other messages would be lost");
  await refuse("Create", { "Otherwise queue": "incoming" }, "source");
  await checkAccessibility(page, "shovel-otherwise");
  await submit("Create", { "Otherwise queue": "rest" }, "Created sort.");
  await page.getByRole("link", { name: "7 messages sent to rest" }).waitFor();
  await eventually("the selected messages", () => ready("small"), 3);

  await visit("shovels/%2F/sort");
  await page.getByRole("link", { name: "rest", exact: true }).waitFor();
  await button("Edit").click();
  assert.strictEqual(await field("Condition").inputValue(), "amount < 498", "the stored condition");
  await submit("Save", { Condition: "amount < 500" }, "Saved sort.");
  const stored = await definitionOf("sort");
  assert.deepStrictEqual([stored["src-filter"], stored["otherwise-queue"]], [{ where: "amount < 500" }, "rest"]);
}

async function linkShowsItsState(page) {
  const { button, visit, submit } = formSteps(page);
  await visit("shovels");
  await button("Create shovel").click();
  const uplink = {
    Name: "uplink",
    "Source name": "outbox",
    Target: { option: "MQTT" },
    "Target broker": `mqtt://${mqttAddr}`,
    "State topic": "$SYS/broker/connection/lyon/state",
  };
  await submit("Create", uplink, "Created uplink.");

  await openPage(page, "Links");
  const row = page.getByRole("row").filter({ hasText: "lyon" });
  await row.getByText("up", { exact: true }).waitFor();
  await api("DELETE", "shovels/vhost/%2F/uplink");
  await row.getByText("down", { exact: true }).waitFor();
  await shows(page, "A link is down");
  await checkAccessibility(page, "links");

  await button("Delete lyon").click();
  await submit("Delete", {}, "Deleted lyon.");
  await row.waitFor({ state: "detached" });
}

async function connect() {
  channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
}

runSteps(connect, [searchTakesSeveralConditions, moveAndRedriveTakeConditions, shovelSortsAQueue, linkShowsItsState]);

// Checks that the web console asks before it copies or repeats messages, starts such work once, and shows true states.
// Args: the HTTP, AMQP, MQTT and Kafka addresses of an empty broker.
const assert = require("node:assert");
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const { formSteps } = require("./console_form_helpers.js");
const { api, checkAccessibility, eventually, runSteps, screenshot } = require("./console_session.js");

const [, amqpAddr, , kafkaAddr] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [kafkaAddr], logLevel: logLevel.NOTHING });
let channel;

const ready = async (queue) => (await channel.checkQueue(queue)).messageCount;
const shows = (within, text) => within.getByText(text).first().waitFor();
const states = (page) => page.locator("tbody tr.expandable td:last-child").allInnerTexts();
const deadLettersTo = (queue) => ({ deadLetterExchange: "", deadLetterRoutingKey: queue });
const localTime = (ms) => new Date(ms).toLocaleString("sv-SE").replace(" ", "T").replace(/:00$/, "");

async function fill(queue, messages, payloadOf = (n) => JSON.stringify({ n }), options = {}) {
  await channel.assertQueue(queue, options);
  for (let n = 0; n < messages; n++) channel.sendToQueue(queue, Buffer.from(payloadOf(n)), { persistent: true });
  await channel.waitForConfirms();
}

/** Takes messages from a queue, and acknowledges or rejects them. */
async function settle(queue, messages, verb = "ack") {
  for (let n = 0; n < messages; n++) channel[verb](await channel.get(queue), false);
  await channel.checkQueue(queue);
}

/** Resolves to the start of the next second, once that has begun. */
async function nextSecond() {
  const start = Math.ceil(Date.now() / 1000 + 0.001) * 1000;
  await eventually("the next second", () => Date.now() >= start, true);
  return start;
}

async function askToReplay(page, source, target) {
  const { button, visit, field, dialog } = formSteps(page);
  await visit(`queues/%2F/${source}?tab=search&searched=true&field=n`);
  await button("Replay these").click();
  await field("Target name").fill(target);
  await button("Continue", dialog).click();
  await shows(dialog, "The search finds");
}

async function replaySaysWhatItCopies(page) {
  const { button, visit, field, dialog, submit } = formSteps(page);
  await fill("orders", 700);
  await settle("orders", 120);
  await visit("queues/%2F/orders?tab=search");
  await page.getByLabel("JSON field").fill("n>=100");
  await button("Search").click();
  await shows(page, "200 found");

  await page.getByLabel("JSON field").fill("n>=600");
  await shows(page, "The fields have changed since this search.");
  assert.ok(await button("Replay these").isDisabled(), "Replay is offered for the search before the edit");
  await page.getByLabel("JSON field").fill("n>=100");
  await button("Replay these").click();
  await field("Target name").fill("orders");
  await button("Continue", dialog).dblclick();

  await shows(dialog, "The search finds 600 messages.");
  assert.match(await dialog.innerText(), /JSON field\s+n>=100.*Copied to\s+orders.*580 of them are still in orders/s);
  await checkAccessibility(page, "replay");
  await field("Leave out the messages that still wait").uncheck();
  await button("Replay 600 messages").waitFor();
  await submit("Replay 20 messages", { "Leave out the messages that still wait": true }, "Replayed 20 messages.");
  assert.strictEqual(await ready("orders"), 600, "the messages that wait after the replay");
}

async function replayStartsOnce(page) {
  const { button, dialog, submit } = formSteps(page);
  await fill("invoices", 100);
  await channel.assertQueue("invoices.again");
  await askToReplay(page, "invoices", "invoices.again");

  // The broker gets the first request, and its answer is lost. Later a request for the status fails.
  await page.route(/\/replay\?/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await page.route(/api\/shovels\/vhost/, (route) => route.abort(), { times: 1 });
  await button("Replay 100 messages").click();
  await shows(dialog, "Trying again in this dialog does not start it twice.");
  await submit("Replay 100 messages", {}, "Replayed 100 messages.");

  const replays = (await api("GET", "shovels")).filter((s) => s.dest_queue === "invoices.again");
  assert.deepStrictEqual([replays.length, await ready("invoices.again")], [1, 100], "the replays and their copies");
}

async function replayThatLeavesMessagesOutIsNotOfferedAgain(page) {
  const { button, visit, field, dialog, submit } = formSteps(page);
  await fill("unbound", 10);
  await visit("queues/%2F/unbound?tab=search&searched=true&field=n&since=2020-01-01T00:00:00Z");
  await button("Replay these").click();
  await field("Target").selectOption("exchange");
  await field("Target name").fill("amq.direct");
  await button("Continue", dialog).click();

  await shows(dialog, /The oldest stored message is from \d{4}-\d\d-\d\d \d\d:\d\d:\d\d, so/);
  await submit("Replay 10 messages", {}, "It left 10 messages out.");
}

async function redriveSaysWhereLettersGo(page) {
  const { button, visit, fill: type, dialog, submit } = formSteps(page);
  await fill("failed", 1, () => "timeout, and no dead letter");
  for (const [queue, letters] of [["billing", 3], ["shipping", 2]]) {
    await fill(queue, letters, (n) => (n === 0 ? "other" : "Timeout"), deadLettersTo("failed"));
    await settle(queue, letters, "reject");
  }
  await eventually("the dead letters", () => ready("failed"), 6);

  await visit("queues/%2F/failed");
  await button("Send dead letters back").click();
  await type({ Messages: { option: "text" }, Value: "TIMEOUT" });
  await button("Continue", dialog).click();

  await shows(dialog, "This sends 3 dead letters back");
  assert.match(await dialog.innerText(), /The text “TIMEOUT”.*billing\s+2 messages.*shipping\s+1 message.*It leaves 1 message/s);
  await screenshot(page, "redrive");
  await submit("Send back 3 messages", {}, "Sent back 3 messages.");
  assert.deepStrictEqual([await ready("billing"), await ready("shipping")], [2, 1], "the returned messages");
}

async function rewindGivesItsNumber(page) {
  const { button, visit, dialog, submit } = formSteps(page);
  await fill("done", 131);
  await settle("done", 131);
  await visit("queues/%2F/done");
  await button("Rewind done").click();
  await button("Rewind", dialog).click();

  await shows(dialog, "This brings back 131 messages");
  await shows(dialog, "The group continues at the oldest message. It has no consumer at present.");
  assert.strictEqual(await ready("done"), 0, "the messages before the answer");
  await screenshot(page, "rewind");
  await submit("Rewind", {}, "Moved done, and brought back 131 messages.");
}

async function lowerLimitsNameWhoLoses(page) {
  const { button, visit, fill: type, dialog, cancel } = formSteps(page);
  await api("PUT", "topics/%2F/readings", { partitions: 1 });
  await fill("capped", 40, undefined, deadLettersTo("capped.dead"));
  const [producer, admin] = [kafka.producer({ createPartitioner: () => () => 0 }), kafka.admin()];
  await Promise.all([producer.connect(), admin.connect()]);
  await producer.send({ topic: "readings", messages: Array.from({ length: 10 }, () => ({ value: "m" })) });
  await admin.setOffsets({ groupId: "reports", topic: "readings", partitions: [{ partition: 0, offset: "4" }] });
  await Promise.all([producer.disconnect(), admin.disconnect()]);

  await visit("topics/%2F/readings");
  await page.getByRole("link", { name: "Settings", exact: true }).click();
  await button("Edit settings").click();
  await type({ "retention.ms": "1ms" });
  await button("Save", dialog).click();
  await shows(dialog, "up to 6 that the Kafka group 'reports' has not read");
  await screenshot(page, "retention");
  await cancel();

  await visit("policies");
  await button("Create policy").click();
  await type({ Name: "cap", Pattern: "^capped$", Definition: '{"max-length": 10}' });
  await button("Save", dialog).click();
  await shows(dialog, "would dead-letter 30 of 40 messages");
  await cancel();
}

async function kafkaGroupLearnsWhatIsGone(page) {
  const { button, visit, fill: type, dialog, submit } = formSteps(page);
  await api("PUT", "topics/%2F/events", { partitions: 1 });
  const [producer, admin] = [kafka.producer({ createPartitioner: () => () => 0 }), kafka.admin()];
  await Promise.all([producer.connect(), admin.connect()]);
  await producer.send({ topic: "events", messages: Array.from({ length: 60 }, () => ({ value: "m" })) });
  await admin.setOffsets({ groupId: "audit", topic: "events", partitions: [{ partition: 0, offset: "0" }] });
  await admin.deleteTopicRecords({ topic: "events", partitions: [{ partition: 0, offset: "15" }] });

  await visit("topics/%2F/events");
  await shows(page, "15 messages deleted unread");
  assert.strictEqual(await page.locator("tr.group .lag").innerText(), "45", "the lag");

  await visit("groups/%2F/audit");
  await button("Rewind").click();
  await type({ "New position": { option: "time" }, Time: "2020-01-01T00:00" });
  await button("Rewind", dialog).click();
  await shows(dialog, "so the time before that is not covered.");
  await submit("Rewind", {}, "Moved audit");
}

async function timesAreThoseOfTheArrival(page) {
  const { button, visit, fill: type, dialog, submit } = formSteps(page);
  await channel.assertQueue("late.dead");
  await fill("late", 10, undefined, deadLettersTo("late.dead"));
  const since = localTime(await nextSecond());
  await settle("late", 4, "reject");
  await settle("late", 6);
  await eventually("the dead letters", () => ready("late.dead"), 4);

  await visit("queues/%2F/late.dead?tab=search");
  await page.getByLabel("From").fill(since);
  const from = await page.getByLabel("From").boundingBox();
  assert.ok(from.width >= 220, `the field From has ${from.width} px, which cuts off AM and PM`);
  await button("Search").click();
  await shows(page, "4 found");

  await api("POST", "queues/%2F/late.dead/redrive", {});
  await eventually("the states of the matches", () => states(page), Array(4).fill("Settled"));
  await settle("late", 4);
  await visit("queues/%2F/late");
  await button("Rewind late").click();
  await type({ "New position": { option: "time" }, Time: since });
  await button("Rewind", dialog).click();
  await shows(dialog, "This brings back 4 messages");
  await submit("Rewind", {}, "brought back 4 messages.");
}

async function matchesFollowTheirConsumers(page) {
  const { visit } = formSteps(page);
  await fill("sparse", 1500, (n) => (n % 1400 === 0 ? "wanted" : "other"));
  await visit("queues/%2F/sparse?tab=search&searched=true&text=wanted");
  await eventually("the states at first", () => states(page), ["Ready", "Ready"]);

  const held = await channel.get("sparse");
  await eventually("the states after a delivery", () => states(page), ["Unacked", "Ready"]);
  channel.ack(held);
  await channel.purgeQueue("sparse");
  await eventually("the states at the end", () => states(page), ["Settled", "Settled"]);
}

async function waitingDeadLettersAreNamed(page) {
  const { button, visit, dialog, submit } = formSteps(page);
  await channel.assertQueue("narrow.dead", { maxLength: 1, overflow: "reject-publish" });
  await fill("narrow", 4, undefined, deadLettersTo("narrow.dead"));
  await settle("narrow", 4, "reject");

  await visit("queues/%2F/narrow?tab=messages");
  await page.locator(".stats .card", { hasText: /Dead letters\s*3\s*wait for their target/ }).waitFor();
  await eventually("the states", () => states(page), ["Unacked", "Unacked", "Unacked", "Settled or dead-lettered"]);
  await page.getByTitle("or a dead letter that waits for its target").first().waitFor();
  await screenshot(page, "waiting-dead-letters");

  await button("Purge").click();
  await shows(dialog, "This discards 3 messages.");
  await submit("Purge", {}, "Purged narrow, and discarded 3 messages.");
}

async function findSaysWhatItCannotKnow(page) {
  const { visit } = formSteps(page);
  await channel.assertQueue("mail.dead");
  await fill("mail", 1, () => "letter-4711", deadLettersTo("mail.dead"));
  await settle("mail", 1, "reject");
  await eventually("the dead letter", () => ready("mail.dead"), 1);
  await channel.purgeQueue("mail.dead");
  await visit("find?searched=true&text=letter-4711");
  await shows(page.getByRole("region", { name: "Queue mail.dead" }), "acknowledged, rejected, expired, dropped or purged");
  await channel.deleteQueue("mail.dead");
  await visit("find?searched=true&text=letter-4711");
  await shows(page, "or its dead letter is no longer stored");

  await channel.assertQueue("mixed");
  const producer = kafka.producer({ transactionalId: "open", createPartitioner: () => () => 0 });
  await producer.connect();
  const transaction = await producer.transaction();
  await transaction.send({ topic: "mixed", messages: [{ value: "uncommitted" }] });
  await fill("mixed", 1, () => "behind-4712");
  await visit("find?searched=true&text=behind-4712");
  await shows(page, "No copy found in what could be searched");
  await shows(page, "Failed to search all of mixed");
  await transaction.abort();
}

async function shovelFormRefusesWhatCopiesNothing(page) {
  const { button, visit, submit, refuse } = formSteps(page);
  const long = "replicate.customer-orders.to-the-warehouse.in-the-second-region";
  await visit("shovels");
  await button("Create shovel").click();
  const source = { Name: long, Source: { option: "exchange" }, "Source name": "amq.topic" };
  await refuse("Create", { ...source, Target: { option: "mqtt" }, "Target broker": `amqp://${amqpAddr}` }, "must begin with mqtt://");
  await refuse("Create", { Target: { option: "queue" }, "Target broker": "", "Target name": long }, "# takes all of its messages");
  await submit("Create", { "Source key": "#" }, `Created ${long}.`);

  const { x, width } = await button(`Delete ${long}`).boundingBox();
  const table = await page.locator(".table-responsive").boundingBox();
  assert.ok(x + width <= table.x + table.width, `the buttons end at ${x + width} px, beyond the table`);
  await screenshot(page, "shovels");

  await api("PUT", "parameters/shovel/%2F/keyless", { value: { "src-exchange": "amq.topic", "dest-queue": "keyless" } });
  await visit("shovels/%2F/keyless");
  await shows(page, "only messages without a routing key are copied");
}

async function webhookPageFollowsAnEdit(page) {
  const { button, visit, submit } = formSteps(page);
  const server = `http://${process.argv[2]}`; // the webhook is stopped, and calls nothing
  await api("PUT", "parameters/shovel/%2F/hook", { value: { "src-exchange": "amq.fanout", "dest-uri": `${server}/old` }, stopped: true });
  await visit("shovels/%2F/hook");
  await button("Show the whole URL").click();
  await shows(page, `${server}/old`);

  await button("Edit").click();
  await submit("Save", { URL: `${server}/new` }, "Saved hook.");

  await shows(page, `${server}/new`);
}

async function deletedShovelRepeatsNothing(page) {
  const { button, visit, submit } = formSteps(page);
  await fill("paced.from", 2000);
  await channel.assertQueue("paced.to");
  await api("PUT", "vhost-limits/%2F/max-message-rate", { value: 60 });
  await api("PUT", "parameters/shovel/%2F/paced", { value: { "src-queue": "paced.from", "dest-queue": "paced.to" } });
  await eventually("the first messages", async () => (await ready("paced.to")) > 30, true);

  await visit("shovels/%2F/paced");
  await button("Delete paced").click();
  await submit("Delete", {}, "Deleted paced");

  await eventually("the messages in both queues", async () => (await ready("paced.from")) + (await ready("paced.to")), 2000);
  await api("DELETE", "vhost-limits/%2F/max-message-rate");
}

async function connect() {
  channel = await (await amqp.connect(`amqp://${amqpAddr}`)).createConfirmChannel();
}

runSteps(connect, [
  replaySaysWhatItCopies,
  replayStartsOnce,
  replayThatLeavesMessagesOutIsNotOfferedAgain,
  redriveSaysWhereLettersGo,
  rewindGivesItsNumber,
  lowerLimitsNameWhoLoses,
  kafkaGroupLearnsWhatIsGone,
  timesAreThoseOfTheArrival,
  matchesFollowTheirConsumers,
  waitingDeadLettersAreNamed,
  findSaysWhatItCannotKnow,
  shovelFormRefusesWhatCopiesNothing,
  webhookPageFollowsAnEdit,
  deletedShovelRepeatsNothing,
]);

// Takes the pictures of the console's guide, in about two minutes, and saves them in docs/images.
// Arguments: the HTTP, AMQP, MQTT and Kafka addresses of `trivium demo --watch`.
const amqp = require("amqplib");
const { Kafka, logLevel } = require("kafkajs");
const mqtt = require("mqtt");
const { api, origin, run } = require("./console_session.js");

const [, , , amqpAddress, mqttAddress, kafkaAddress] = process.argv;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Opens a page in a window of the given size, and saves it once it has the text. */
async function take(page, name, hash, [width, height], text) {
  await page.setViewportSize({ width, height });
  await page.goto(`${origin}/#/${hash}`);
  await page.getByText(text).filter({ visible: true }).first().waitFor();
  await page.mouse.move(0, 0);
  await sleep(6000); // for the rates of a second poll
  await page.screenshot({ path: `${__dirname}/../../../docs/images/${name}.png` });
}

async function startWorker(name, queue, prefetch, ms) {
  const connection = await amqp.connect(`amqp://${amqpAddress}`, { clientProperties: { connection_name: name } });
  const channel = await connection.createChannel();
  await channel.prefetch(prefetch);
  await channel.consume(queue, (message) => setTimeout(() => channel.ack(message), ms), { consumerTag: name });
}

/** Gives the queue shipments a publisher, and consumers of all three protocols that fall behind. */
async function startShipments() {
  await api("PUT", "queues/%2F/shipments", { durable: true, arguments: { "x-queue-type": "quorum" } });
  await startWorker("packing-1", "shipments", 10, 1700);
  await startWorker("packing-2", "shipments", 10, 1700);
  await startWorker("customs-1", "$share/customs/shipments", 10, 300);

  const scanner = await mqtt.connectAsync(`mqtt://${mqttAddress}`, { clientId: "scanner-7", protocolVersion: 5, properties: { receiveMaximum: 5 } });
  scanner.handleMessage = (_, done) => setTimeout(done, 1000);
  await scanner.subscribeAsync("$share/shipments/shipments", { qos: 1 });

  const kafka = new Kafka({ brokers: [kafkaAddress], clientId: "reports-1", logLevel: logLevel.NOTHING });
  const reports = kafka.consumer({ groupId: "reports" });
  await reports.subscribe({ topic: "shipments", fromBeginning: true });
  await reports.run({ autoCommitThreshold: 5, eachMessage: () => sleep(110) });

  const shop = await mqtt.connectAsync(`mqtt://${mqttAddress}`);
  let parcel = 0;
  setInterval(() => shop.publish("shipments", JSON.stringify({ parcel: parcel++ }), { qos: 1 }), 66);
}

async function causeTwoProblems() {
  const full = { "x-max-length": 3, "x-overflow": "reject-publish" };
  const stuck = { "x-queue-type": "quorum", "x-message-ttl": 1, "x-overflow": "reject-publish", "x-dead-letter-strategy": "at-least-once", "x-dead-letter-exchange": "amq.fanout" };
  for (const [name, settings] of Object.entries({ thumbnails: full, invoices: stuck })) {
    await api("PUT", `queues/%2F/${name}`, { durable: true, arguments: settings });
    for (let i = 0; i < 3; i++) await api("POST", `publish/%2F?queue=${name}`, { i });
  }
}

run(async (page) => {
  await page.getByRole("button", { name: "Dismiss the first steps" }).click();
  await sleep(45000); // for the charts
  await take(page, "flow-map", "flow", [1280, 700], "orders.log");
  await take(page, "topic-tree", "tree?topic=sensor/3/temperature", [1280, 900], "stored messages, then live");

  await causeTwoProblems();
  await startShipments();
  await sleep(25000);
  await take(page, "console", "queues/%2F/shipments", [1440, 820], "reports-1");
  await take(page, "overview", "", [1360, 770], "Dead letters are stuck");
});

// A worker that also publishes, with confirms.
const amqp = require("amqp-connection-manager");

const { NAME, AMQP_URLS } = process.env;
const connection = amqp.connect(AMQP_URLS.split(","));
connection.on("disconnect", ({ err }) => console.log(`${err}`));

const channel = connection.createChannel({
  setup: (opened) => opened.assertQueue(NAME, { arguments: { "x-queue-type": "quorum" } }),
});
channel.on("error", console.log);
channel.consume(NAME, (job) => {
  console.log(`received ${job.content}`);
  channel.ack(job);
});

setInterval(() => {
  const body = `${NAME} ${Date.now()}`;
  channel.sendToQueue("reports", body, { persistent: true }).then(() => console.log(`confirmed ${body}`), console.log);
}, 3000);

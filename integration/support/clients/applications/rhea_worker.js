// An AMQP 1.0 worker that also publishes. With the argument "settled", it asks for no confirms.
const rhea = require("rhea");

const { NAME, HOST, PORT, LOGIN, PASSWORD } = process.env;
const settled = process.argv[2] === "settled";

const connection = rhea.connect({ host: HOST, port: PORT, username: LOGIN, password: PASSWORD });
connection.open_receiver(`/queues/${NAME}`).on("message", ({ message }) => console.log(`received ${message.body.content}`));

const sender = connection.open_sender({ target: "/queues/reports", snd_settle_mode: settled ? 1 : 0 });
const bodies = new WeakMap();
sender.on("accepted", ({ delivery }) => console.log(`confirmed ${bodies.get(delivery)}`));

setInterval(() => {
  if (sender.sendable()) {
    const body = `${NAME} ${Date.now()}`;
    bodies.set(sender.send({ durable: true, body: rhea.message.data_section(Buffer.from(body)) }), body);
  }
}, 5000);

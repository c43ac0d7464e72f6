// Sends requests over AMQP 1.0 and gets their replies through a dynamic queue. Args: host:port count.
const rhea = require("rhea");
const assert = require("assert");

const [host, port] = process.argv[2].split(":");
const count = Number(process.argv[3]);
const connect = () => rhea.create_container().connect({ host, port, username: "guest", password: "guest", reconnect: false });
const guard = setTimeout(() => { console.error("timed out"); process.exit(1); }, 60000);

const server = connect();
const replies = server.open_sender({ target: {} });
server.open_receiver("rhea-requests").on("message", ({ message }) => {
  replies.send({ to: message.reply_to, correlation_id: message.message_id, body: { answer: message.body.n + 1 } });
});

const client = connect();
const answers = client.open_receiver({ source: { dynamic: true } });
let sent = 0;
let seen = 0;
answers.on("receiver_open", () => {
  const requests = client.open_sender("rhea-requests");
  requests.on("sendable", () => {
    for (; sent < count && requests.sendable(); sent++) {
      requests.send({ message_id: sent, reply_to: answers.source.address, body: { n: sent } });
    }
  });
});
answers.on("message", ({ message }) => {
  assert.deepStrictEqual([message.correlation_id, message.body], [seen, { answer: seen + 1 }]);
  if (++seen === count) {
    console.log(`ok ${seen}`);
    clearTimeout(guard);
    client.close();
    server.close();
  }
});

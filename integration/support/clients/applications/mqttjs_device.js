// A device with a clean session and a retained will. The argument is the protocol level, 4 or 5.
const mqtt = require("mqtt");

const { NAME, HOST, PORT, LOGIN, PASSWORD } = process.env;
const client = mqtt.connect(`mqtt://${HOST}:${PORT}`, {
  username: LOGIN,
  password: PASSWORD,
  protocolVersion: Number(process.argv[2]),
  will: { topic: `status/${NAME}`, payload: "offline", qos: 1, retain: true },
});

client.on("error", (error) => console.log(`${error}`));
client.on("message", (topic, job) => console.log(`received ${job}`));
client.on("connect", () => {
  console.log("CONNACK");
  client.subscribe(`jobs/${NAME}`, { qos: 1 });
  client.publish(`status/${NAME}`, "online", { qos: 1, retain: true });
});

setInterval(() => {
  const body = `${NAME} ${Date.now()}`;
  client.publish(`reports/${NAME}`, body, { qos: 1 }, (error) => console.log(error ? `${error}` : `confirmed ${body}`));
}, 3000);

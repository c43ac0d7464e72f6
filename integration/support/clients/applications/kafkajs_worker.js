// A member of a consumer group that also produces.
const { Kafka } = require("kafkajs");

const { NAME, ADDRESSES, LOGIN, PASSWORD } = process.env;
const kafka = new Kafka({ brokers: ADDRESSES.split(","), sasl: { mechanism: "plain", username: LOGIN, password: PASSWORD } });

async function main() {
  const consumer = kafka.consumer({ groupId: NAME });
  await consumer.connect();
  await consumer.subscribe({ topic: NAME, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => console.log(`received ${message.value}`) });

  const producer = kafka.producer();
  await producer.connect();
  setInterval(() => {
    const value = `${NAME} ${Date.now()}`;
    producer
      .send({ topic: "kafka-reports", messages: [{ value }] })
      .then(() => console.log(`confirmed ${value}`), (error) => console.log(`${error}`));
  }, 3000);
}

main();

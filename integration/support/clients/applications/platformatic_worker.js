// A member of a consumer group, and two idempotent producers that take turns. A consumer's stream ends with an error once
// the library's retries are used up, and a producer's sequence is then in doubt, so the program replaces either.
const { setTimeout: sleep } = require("node:timers/promises");
const { Consumer, Producer, stringDeserializers, stringSerializers } = require("@platformatic/kafka");

const { NAME, ADDRESSES, LOGIN, PASSWORD } = process.env;
const options = {
  clientId: NAME,
  bootstrapBrokers: ADDRESSES.split(","),
  sasl: { mechanism: "PLAIN", username: LOGIN, password: PASSWORD },
};

function discard(client, error) {
  console.log(`${error}`);
  client.close(true).catch((closeError) => console.log(`${closeError}`));
}

async function consume() {
  for (;;) {
    const consumer = new Consumer({ ...options, groupId: NAME, deserializers: stringDeserializers });
    try {
      const stream = await consumer.consume({ topics: [NAME], mode: "committed", fallbackMode: "earliest", autocommit: false });
      for await (const message of stream) {
        console.log(`received ${message.value}`);
        await message.commit();
      }
    } catch (error) {
      discard(consumer, error);
    }
    await sleep(1000);
  }
}

// All reports have one key, so that both producers write to the same partition.
async function produce() {
  const newProducer = () => new Producer({ ...options, idempotent: true, serializers: stringSerializers });
  const producers = [newProducer(), newProducer()];
  for (let turn = 0; ; turn = 1 - turn) {
    const value = `${NAME} ${Date.now()}`;
    try {
      await producers[turn].send({ messages: [{ topic: "kafka-reports", key: NAME, value }] });
      console.log(`confirmed ${value}`);
    } catch (error) {
      discard(producers[turn], error);
      producers[turn] = newProducer();
    }
    await sleep(1500);
  }
}

consume();
produce();

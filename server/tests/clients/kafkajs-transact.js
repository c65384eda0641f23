// The program of `Libraries` in test_transactions.py. The arguments are SERVERS TOPIC.
const { Kafka, Partitioners, logLevel } = require("kafkajs");

async function transact([servers, topic]) {
  const kafka = new Kafka({ brokers: servers.split(","), logLevel: logLevel.NOTHING });
  const createPartitioner = Partitioners.DefaultPartitioner;
  const producer = kafka.producer({ transactionalId: topic, idempotent: true, createPartitioner });
  await producer.connect();
  for (let number = 1; number <= 4; number++) {
    const transaction = await producer.transaction();
    await transaction.send({ topic, messages: [{ value: `v${number}` }] });
    const topics = [{ topic: "input", partitions: [{ partition: 0, offset: `${number}` }] }];
    await transaction.sendOffsets({ consumerGroupId: topic, topics });
    await (number % 2 ? transaction.commit() : transaction.abort());
  }
  await producer.disconnect();
  const consumer = kafka.consumer({ groupId: "js-reader", maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((done) => {
    const eachMessage = async ({ message }) => {
      console.log(`${message.value}`);
      if (`${message.value}` === "v3") done();
    };
    consumer.run({ eachMessage });
  });
  await consumer.disconnect();
}

transact(process.argv.slice(2));

// The step `consume` of journey.py with kafkajs. The arguments are SERVERS TOPIC COUNT.
const { Kafka, logLevel } = require("kafkajs");

async function consume([servers, topic, count]) {
  const kafka = new Kafka({ brokers: servers.split(","), logLevel: logLevel.NOTHING });
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((done) => {
    const eachMessage = async ({ partition, message }) => {
      console.log(`${partition} ${message.offset} ${message.key} ${message.value} h=${message.headers.h}`);
      if (--count === 0) done();
    };
    consumer.run({ eachMessage });
  });
  await consumer.disconnect();
}

consume(process.argv.slice(2));

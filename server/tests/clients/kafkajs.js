// Uses the servers in the first argument with kafkajs. Fails if an answer is wrong.
const assert = require("node:assert/strict");
const { CompressionTypes, ConfigResourceTypes, Kafka, Partitioners, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: process.argv[2].split(","), logLevel: logLevel.NOTHING });
const topic = "js";

async function produce() {
  for (const idempotent of [false, true]) {
    const producer = kafka.producer({ idempotent, createPartitioner: Partitioners.DefaultPartitioner });
    await producer.connect();
    const messages = [{ key: "k", value: "paid", headers: { a: "1" } }, { key: "k", value: null }];
    await producer.send({ topic, messages, compression: idempotent ? CompressionTypes.GZIP : undefined });
    await producer.disconnect();
  }
}

async function consume() {
  const [consumer, read] = [kafka.consumer({ groupId: "js", maxWaitTimeInMs: 500 }), []];
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((done) => {
    const eachMessage = async ({ message }) => {
      read.push(`${message.offset} ${message.key} ${message.value} ${message.headers.a}`);
      if (read.length === 4) done();
    };
    consumer.run({ eachMessage });
  });
  await consumer.disconnect();
  assert.deepEqual(read, ["0 k paid 1", "1 k null undefined", "2 k paid 1", "3 k null undefined"]);
}

async function administer() {
  const [admin, type] = [kafka.admin(), ConfigResourceTypes.TOPIC];
  await admin.connect();
  const [{ partitions }] = await admin.fetchOffsets({ groupId: "js", topics: [topic] });
  assert.equal(partitions[0].offset, "4");
  const configEntries = [{ name: "retention.ms", value: "86400000" }];
  await admin.alterConfigs({ resources: [{ type, name: topic, configEntries }] });
  const { resources } = await admin.describeConfigs({ resources: [{ type, name: topic, configNames: ["retention.ms"] }] });
  assert.deepEqual(resources[0].configEntries.map((entry) => entry.configValue), ["86400000"]);
  assert.equal(await admin.createTopics({ topics: [{ topic: "js2", numPartitions: 2 }] }), true);
  assert.equal((await admin.describeGroups(["js"])).groups[0].state, "Empty");
  await admin.deleteTopics({ topics: [topic, "js2"] });
  await admin.disconnect();
}

produce().then(consume).then(administer);

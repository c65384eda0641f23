import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/** The journey with the Java client. */
public class Plain extends Journey {
    public static void main(String[] words) throws Exception {
        new Plain().run(words);
    }

    private Admin admin() {
        return Admin.create(config(servers));
    }

    private ConfigResource resource() {
        return new ConfigResource(ConfigResource.Type.TOPIC, topic);
    }

    void create() throws Exception {
        try (var admin = admin()) {
            var wanted = new NewTopic(topic, 3, nodes()).configs(Map.of("retention.ms", "86400000"));
            admin.createTopics(List.of(wanted)).all().get();
        }
    }

    void produce(int from, int to) throws Exception {
        try (var producer = new KafkaProducer<String, String>(config(servers))) {
            var sent = IntStream.range(from, to).mapToObj(it -> producer.send(record(it))).toList();
            for (int number = from; number < to; number++) {
                var place = sent.get(number - from).get();
                System.out.println(place.partition() + " " + place.offset() + " v" + number);
            }
        }
    }

    /** By default, `close` commits. */
    void consume(int count) {
        try (var consumer = new KafkaConsumer<String, String>(consumerConfig())) {
            consumer.subscribe(List.of(topic));
            while (count > 0) {
                var records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(Journey::print);
                count -= records.count();
            }
        }
    }

    void describe() throws Exception {
        try (var admin = admin()) {
            System.out.println("nodes " + admin.describeCluster().nodes().get().size());
            var described = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
            System.out.println("partitions " + described.partitions().size());
            var configs = admin.describeConfigs(List.of(resource())).all().get().get(resource());
            System.out.println("retention.ms " + configs.get("retention.ms").value());
            admin.listGroups().all().get().forEach(it -> System.out.println("groups " + it.groupId()));
            var group = admin.describeConsumerGroups(List.of(topic)).all().get().get(topic);
            System.out.println("state " + group.groupState());
            for (var it : admin.listConsumerGroupOffsets(topic).all().get().get(topic).entrySet()) {
                var partition = it.getKey();
                var end = admin.listOffsets(Map.of(partition, OffsetSpec.latest()));
                System.out.println("committed " + partition.partition() + " " + it.getValue().offset());
                long offset = end.partitionResult(partition).get().offset();
                System.out.println("end " + partition.partition() + " " + offset);
            }
        }
    }

    void change() throws Exception {
        try (var admin = admin()) {
            var front = Map.of(new TopicPartition(topic, 0), RecordsToDelete.beforeOffset(2));
            admin.deleteRecords(front).all().get();
            var days = new ConfigEntry("retention.ms", "172800000");
            var set = new AlterConfigOp(days, AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(resource(), List.of(set))).all().get();
            admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(4))).all().get();
        }
    }

    void remove() throws Exception {
        try (var admin = admin()) {
            admin.deleteConsumerGroups(List.of(topic)).all().get();
            admin.deleteTopics(List.of(topic)).all().get();
        }
    }
}

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The Java client with other settings than its defaults: STEP SERVERS COUNT [NAME=VALUE...]. */
public class Features {
    private static final String TOPIC = "t";
    /** It stays open from one step to the next. */
    private static KafkaConsumer<String, String> consumer;

    public static void main(String[] words) throws Exception {
        var config = Journey.config(words[1], Arrays.copyOfRange(words, 3, words.length));
        int count = Integer.parseInt(words[2]);
        switch (words[0]) {
            case "produce" -> produce(config, count);
            case "consume" -> consume(config, count);
            case "close" -> close();
            case "transact" -> {
                try (var producer = new KafkaProducer<String, String>(config)) {
                    producer.initTransactions();
                }
            }
            case "share" -> {
                try (var shared = new KafkaShareConsumer<String, String>(config)) {
                    shared.subscribe(List.of(TOPIC));
                    while (shared.poll(Duration.ofMillis(200)).isEmpty()) continue;
                }
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    private static void produce(Map<String, Object> config, int count) throws Exception {
        try (var producer = new KafkaProducer<String, String>(config)) {
            for (int number = 0; number < count; number++) {
                producer.send(new ProducerRecord<>(TOPIC, 0, null, ("v" + number).repeat(1000))).get();
            }
        }
    }

    /** Prints the offset and the leader epoch of each record, and then those of the commit. */
    private static void consume(Map<String, Object> config, int count) {
        if (consumer == null) {
            consumer = new KafkaConsumer<>(config);
            consumer.subscribe(List.of(TOPIC));
        }
        while (count > 0) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println(record.offset() + " " + record.leaderEpoch().orElse(-1));
                count--;
            }
        }
        consumer.commitSync();
        var partition = new TopicPartition(TOPIC, 0);
        var committed = consumer.committed(Set.of(partition)).get(partition);
        System.out.println(committed.offset() + " " + committed.leaderEpoch().orElse(-1));
    }

    private static void close() {
        try (var closing = consumer) {
            consumer = null;
        }
    }
}

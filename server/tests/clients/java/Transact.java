import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/** The program of `Libraries` in test_transactions.py. The arguments are SERVERS TOPIC. */
public class Transact {
    public static void main(String[] words) throws Exception {
        var name = words[1];
        var partition = new TopicPartition(name, 0);
        Map<String, Object> config = Map.of("bootstrap.servers", words[0], "transactional.id", name, "group.id", name,
                "isolation.level", "read_committed", "enable.auto.commit", false);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            producer.initTransactions();
            for (int number = 1; number <= 4; number++) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name, "v" + number)).get();
                var offsets = Map.of(new TopicPartition("input", 0), new OffsetAndMetadata(number));
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                if (number % 2 == 1) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            while (consumer.position(partition) < 8) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> System.out.println(record.value()));
            }
        }
    }
}

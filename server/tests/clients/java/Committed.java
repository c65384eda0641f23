import java.time.Duration;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Takes SERVERS PROTOCOL. For each byte of input, it prints the offset of the group g in t-0. */
public class Committed {
    public static void main(String[] words) throws Exception {
        Map<String, Object> config =
                Map.of("bootstrap.servers", words[0], "group.id", "g", "group.protocol", words[1]);
        var partition = new TopicPartition("t", 0);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            while (System.in.read() >= 0) {
                var offsets = consumer.committed(Set.of(partition), Duration.ofSeconds(100));
                System.out.println(offsets.get(partition).offset());
            }
        }
    }
}

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/** Makes one call for each line of input. test_differences.py describes the lines. */
public class Calls {
    private final Map<String, Object> config = new HashMap<>();
    private final String topic;
    private final KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> consumer;
    private int sent;

    private Calls(String servers, String topic, int timeout) {
        this.topic = topic;
        config.putAll(Map.of("bootstrap.servers", servers, "auto.offset.reset", "earliest"));
        if (timeout > 0) {
            config.putAll(Map.of("transactional.id", topic, "transaction.timeout.ms", timeout));
        }
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        if (timeout > 0) {
            producer.initTransactions();
        }
    }

    public static void main(String[] words) throws Exception {
        var calls = new Calls(words[0], words[1], Integer.parseInt(words[2]));
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            try {
                System.out.println(calls.call(new Scanner(input.nextLine())));
            } catch (KafkaException | ExecutionException | IllegalStateException error) {
                var cause = error.getCause() == null ? error : error.getCause();
                System.out.println(cause.getClass().getSimpleName());
            }
        }
    }

    private String call(Scanner line) throws Exception {
        switch (line.next()) {
            case "send" -> send(line.nextInt(), line.nextInt(), line.nextInt(), line.nextInt());
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "read" -> {
                return read();
            }
            default -> throw new IllegalArgumentException("unknown call");
        }
        return "ok";
    }

    private void send(int count, int size, int partitions, int headers) throws Exception {
        var results = new ArrayList<Future<RecordMetadata>>();
        for (int index = 0; index < count; index++) {
            var value = sent++ + " ".repeat(size);
            var record = new ProducerRecord<String, String>(topic, index % partitions, null, value);
            for (int header = 0; header < headers; header++) {
                record.headers().add("h", null);
            }
            results.add(producer.send(record));
        }
        for (var result : results) {
            result.get();
        }
    }

    private String read() {
        if (consumer == null) {
            config.put("max.poll.records", 1);
            consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.assign(List.of(new TopicPartition(topic, 0)));
        }
        return consumer.poll(Duration.ofHours(1)).iterator().next().value().strip();
    }
}

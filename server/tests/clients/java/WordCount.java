import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.StateRestoreListener;

/**
 * Counts words with Kafka Streams, in all and for each hour. It runs between the steps, in Shell.
 * The steps are: start SERVERS DIRECTORY [GROUP_PROTOCOL], check, restored, and stop.
 */
public class WordCount implements StateRestoreListener {
    private static final Map<String, Long> restored = new ConcurrentHashMap<>();
    private static KafkaStreams streams;
    private static volatile Throwable failure;

    public static void main(String[] words) throws Throwable {
        switch (words[0]) {
            case "start" -> start(words[1], words[2], words.length > 3 ? words[3] : null);
            case "stop" -> streams.close(
                    CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            case "restored" -> restored.forEach((topic, count) -> System.out.println(topic + " " + count));
            case "check" -> {}
            default -> throw new IllegalArgumentException(words[0]);
        }
        if (failure != null) {
            throw failure;
        }
    }

    private static Topology topology() {
        var builder = new StreamsBuilder();
        KGroupedStream<String, String> words = builder.<String, String>stream("words")
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.as("words"));
        words.count(Materialized.as("total")).toStream().mapValues(count -> count.toString()).to("counts");
        words.windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofHours(1), Duration.ofDays(1)))
                .count(Materialized.as("hourly"))
                .toStream((window, count) -> window.key() + "@" + window.window().start())
                .mapValues(count -> count.toString())
                .to("hourly");
        return builder.build();
    }

    private static void start(String servers, String directory, String protocol) {
        var config = new Properties();
        config.putAll(Map.of("application.id", "count", "bootstrap.servers", servers, "state.dir", directory));
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        // Without the cache, each update reaches the changelog.
        config.put("statestore.cache.max.bytes", 0);
        config.put("commit.interval.ms", 200);
        config.put("repartition.purge.interval.ms", 200);
        config.put("enable.metrics.push", false);
        if (protocol != null) {
            config.put("group.protocol", protocol);
        }
        restored.clear();
        failure = null;
        streams = new KafkaStreams(topology(), config);
        streams.setGlobalStateRestoreListener(new WordCount());
        streams.setUncaughtExceptionHandler(thrown -> {
            failure = thrown;
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }

    public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

    public void onBatchRestored(TopicPartition partition, String store, long end, long count) {}

    public void onRestoreEnd(TopicPartition partition, String store, long count) {
        restored.merge(partition.topic(), count, Long::sum);
    }
}

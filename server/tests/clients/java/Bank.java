import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

/**
 * Moves money with Kafka Streams, exactly once: Bank SERVERS DIRECTORY. It reads "FROM TO AMOUNT" from
 * the topic transfers, and writes each new balance to the topic balances.
 */
public class Bank {
    public static void main(String[] words) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("transfers")
                .mapValues(line -> line.split(" "))
                .flatMap((key, parts) ->
                        List.of(KeyValue.pair(parts[0], "-" + parts[2]), KeyValue.pair(parts[1], parts[2])))
                .groupByKey(Grouped.as("bookings"))
                .reduce((sum, more) -> "" + (Long.parseLong(sum) + Long.parseLong(more)), Materialized.as("accounts"))
                .toStream()
                .to("balances");
        var config = new Properties();
        config.putAll(Map.of("application.id", "bank", "bootstrap.servers", words[0], "state.dir", words[1]));
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        config.put("statestore.cache.max.bytes", 0);
        // A restart then need not wait for the session of the killed program.
        config.put("group.instance.id", "teller");
        config.put("topic.max.compaction.lag.ms", 500);
        config.put("repartition.purge.interval.ms", 500);
        config.put("enable.metrics.push", false);
        var streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(thrown -> {
            thrown.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }
}

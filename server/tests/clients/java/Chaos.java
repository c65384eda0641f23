import java.time.Duration;
import java.util.*;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;

/**
 * The clients of ../test_chaos.py: SERVERS TOPIC PARTITIONS. They report each event, and the test
 * judges. The first line of input stops the producers, and the second the consumers.
 */
public class Chaos {
    private static final Duration PATIENCE = Duration.ofSeconds(3);
    private static String servers, topic;
    private static int partitions;
    private static volatile boolean isProducing = true, isConsuming = true;

    public static void main(String[] words) throws Exception {
        servers = words[0];
        topic = words[1];
        partitions = Integer.parseInt(words[2]);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> report("a client failed", error));
        List<Thread> producers = new ArrayList<>(), consumers = new ArrayList<>();
        IntStream.range(0, 3).forEach(number -> {
            producers.add(new Thread(() -> produce(number)));
            consumers.add(new Thread(() -> consume(number)));
        });
        consumers.add(new Thread(Chaos::watchCommits));
        Stream.concat(producers.stream(), consumers.stream()).forEach(Thread::start);
        // Without its test, this program must not stay behind.
        if (System.in.read() < 0) System.exit(1);
        isProducing = false;
        for (var thread : producers) thread.join();
        report("produced");
        if (System.in.read() < 0) System.exit(1);
        isConsuming = false;
        for (var thread : consumers) thread.join();
        report("done");
    }

    private static void report(Object... fields) {
        System.out.println(Stream.of(fields).map(String::valueOf).collect(Collectors.joining("\t")));
    }

    private static void pause(int millis) {
        java.util.concurrent.locks.LockSupport.parkNanos(millis * 1_000_000L);
    }

    private static void produce(int number) {
        var compression = "compression.type=" + List.of("none", "lz4", "zstd").get(number);
        var config = Journey.config(
            servers, compression, "request.timeout.ms=2000", "delivery.timeout.ms=300000");
        try (var producer = new KafkaProducer<String, String>(config)) {
            for (int count = 1; isProducing; count++) {
                var value = number + " " + count + " " + ".".repeat(200);
                producer.send(new ProducerRecord<>(topic, count % partitions, null, value), (it, error) -> {
                    if (error == null) report("acknowledged", it.partition(), it.offset(), value);
                    else report("a producer got", error);
                });
                if (count % 3 == 0) pause(10);
            }
        }
    }

    /** With `auto.offset.reset=none`, a lost offset or a truncated log is an exception. */
    private static KafkaConsumer<String, String> consumer() {
        return new KafkaConsumer<>(Journey.config(
            servers, "group.id=chaos", "auto.offset.reset=none", "enable.auto.commit=false",
            "session.timeout.ms=6000", "heartbeat.interval.ms=500", "request.timeout.ms=3000"));
    }

    private static void consume(int number) {
        try (var consumer = consumer()) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsRevoked(Collection<TopicPartition> revoked) {}

                public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
                    assigned.forEach(it -> report("assigned", number, it.partition()));
                }
            });
            for (long nextCommit = System.nanoTime(); isConsuming; ) {
                var records = consumer.poll(Duration.ofMillis(100));
                records.forEach(it -> report("consumed", number, it.partition(), it.offset(), it.value()));
                if (!records.isEmpty() && System.nanoTime() - nextCommit >= 0) {
                    commit(consumer, records.nextOffsets());
                    nextCommit = System.nanoTime() + ThreadLocalRandom.current().nextInt(300_000_000);
                }
            }
        }
    }

    private static void commit(Consumer<?, ?> consumer, Map<TopicPartition, OffsetAndMetadata> offsets) {
        try {
            consumer.commitSync(offsets, PATIENCE);
            offsets.forEach((partition, it) -> report("committed", partition.partition(), it.offset()));
        } catch (RetriableException | CommitFailedException | RebalanceInProgressException expected) {
            // A later commit takes its place.
        }
    }

    private static void watchCommits() {
        var all = IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it)).toList();
        for (var watcher = consumer(); isConsuming; pause(200)) {
            try {
                report("asking");
                var listed = watcher.committed(Set.copyOf(all), PATIENCE);
                var offsets = all.stream().map(listed::get).map(it -> it == null ? -1 : it.offset());
                report(Stream.concat(Stream.of("listed"), offsets).toArray());
            } catch (RetriableException expected) {
                // This consumer would hand the late answer to the next call.
                watcher.close(CloseOptions.timeout(Duration.ZERO));
                watcher = consumer();
            }
        }
    }
}

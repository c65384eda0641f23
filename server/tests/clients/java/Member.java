import java.time.Duration;
import java.util.*;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a group. members.py describes its arguments and its output. */
public class Member implements ConsumerRebalanceListener {
    private final String name;

    private Member(String name) {
        this.name = name;
    }

    public static void main(String[] words) throws Exception {
        String name = words[1], topic = words[2], protocol = words[3], assignor = words[4], instance = words[5];
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", words[0], "group.id", "g",
                "client.id", name, "group.protocol", protocol, "auto.offset.reset", "earliest",
                "auto.commit.interval.ms", 200));
        if (protocol.equals("consumer")) {
            config.put("group.remote.assignor", assignor);
        } else {
            config.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
            config.put("heartbeat.interval.ms", 200);
        }
        if (!instance.isEmpty()) {
            config.put("group.instance.id", instance);
        }
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            if (topic.startsWith("^")) {
                consumer.subscribe(new SubscriptionPattern(topic), new Member(name));
            } else {
                consumer.subscribe(List.of(topic), new Member(name));
            }
            while (System.in.available() == 0) {
                poll(name, consumer);
            }
        }
    }

    private static void poll(String name, Consumer<String, String> consumer) {
        try {
            for (var it : consumer.poll(Duration.ofMillis(100))) {
                System.out.print(name + " read " + it.topic() + ":" + it.partition() + " " + it.offset() + "\n");
            }
        } catch (RetriableException error) {
            System.err.println(error);
        }
    }

    private void say(String what, Collection<TopicPartition> partitions) {
        var names = partitions.stream().map(it -> " " + it.topic() + ":" + it.partition());
        System.out.print(name + " " + what + names.collect(Collectors.joining()) + "\n");
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        say("gets", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        say("gives", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        say("loses", partitions);
    }
}

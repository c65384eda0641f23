import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The steps that ../journey.py describes. The arguments are STEP SERVERS TOPIC [NUMBER...]. */
abstract class Journey {
    String servers, topic;

    abstract void create() throws Exception;

    abstract void produce(int from, int to) throws Exception;

    abstract void consume(int count) throws Exception;

    abstract void describe() throws Exception;

    abstract void change() throws Exception;

    abstract void remove() throws Exception;

    void run(String[] words) throws Exception {
        servers = words[1];
        topic = words[2];
        switch (words[0]) {
            case "create" -> create();
            case "produce" -> produce(Integer.parseInt(words[3]), Integer.parseInt(words[4]));
            case "consume" -> consume(Integer.parseInt(words[3]));
            case "describe" -> describe();
            case "change" -> change();
            case "remove" -> remove();
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    /** Each of `more` is NAME=VALUE. */
    static Map<String, Object> config(String servers, String... more) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", servers));
        for (var part : new String[] {"key", "value"}) {
            config.put(part + ".serializer", StringSerializer.class);
            config.put(part + ".deserializer", StringDeserializer.class);
        }
        for (var setting : more) {
            config.put(setting.split("=", 2)[0], setting.split("=", 2)[1]);
        }
        return config;
    }

    Map<String, Object> consumerConfig() {
        return config(servers, "group.id=" + topic, "auto.offset.reset=earliest");
    }

    short nodes() {
        return (short) servers.split(",").length;
    }

    ProducerRecord<String, String> record(int number) {
        var record = new ProducerRecord<>(topic, "k" + number % 20, "v" + number);
        record.headers().add("h", ("h" + number).getBytes(UTF_8));
        return record;
    }

    static void print(ConsumerRecord<String, String> it) {
        var header = new String(it.headers().lastHeader("h").value(), UTF_8);
        System.out.printf("%d %d %s %s h=%s%n", it.partition(), it.offset(), it.key(), it.value(), header);
    }
}

import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.*;

/** The journey with Spring Kafka. */
public class Spring extends Journey {
    public static void main(String[] words) throws Exception {
        new Spring().run(words);
    }

    @EnableKafka
    public static class Listener {
        public String topic;
        CountDownLatch missing;

        @KafkaListener(topics = "#{__listener.topic}")
        public void listen(ConsumerRecord<String, String> record) {
            print(record);
            missing.countDown();
        }
    }

    private KafkaAdmin admin() {
        var admin = new KafkaAdmin(config(servers));
        admin.setFatalIfBrokerNotAvailable(true);
        admin.setModifyTopicConfigs(true);
        return admin;
    }

    /** An application declares its topics, and its start creates or changes them. */
    private void declare(int partitions, String retention) {
        var wanted = TopicBuilder.name(topic).partitions(partitions).replicas(nodes());
        wanted.config("retention.ms", retention).config("min.insync.replicas", "" + (nodes() / 2 + 1));
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean(KafkaAdmin.class, this::admin);
            context.registerBean(NewTopic.class, wanted::build);
            context.refresh();
        }
    }

    void create() {
        declare(3, "86400000");
    }

    void produce(int from, int to) throws Exception {
        var factory = new DefaultKafkaProducerFactory<String, String>(config(servers));
        var template = new KafkaTemplate<>(factory);
        for (var sent : IntStream.range(from, to).mapToObj(it -> template.send(record(it))).toList()) {
            var place = sent.get().getRecordMetadata();
            var value = sent.get().getProducerRecord().value();
            System.out.println(place.partition() + " " + place.offset() + " " + value);
        }
        factory.destroy();
    }

    /** By default, the container commits after each batch. */
    void consume(int count) throws Exception {
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(consumerConfig()));
        var listener = new Listener();
        listener.topic = topic;
        listener.missing = new CountDownLatch(count);
        try (var context = new AnnotationConfigApplicationContext()) {
            context.getBeanFactory().registerSingleton("kafkaListenerContainerFactory", factory);
            context.registerBean(Listener.class, () -> listener);
            context.refresh();
            listener.missing.await();
        }
    }

    void describe() {
        System.out.println("partitions " + admin().describeTopics(topic).get(topic).partitions().size());
    }

    void change() {
        declare(4, "172800000");
    }

    void remove() {
        admin().deleteTopics(topic);
    }
}

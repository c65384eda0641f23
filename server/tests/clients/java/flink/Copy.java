import java.util.HashMap;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.*;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies the topic numbers to the topic copies, exactly once: Copy SERVERS DIRECTORY [CHECKPOINT]. */
public class Copy {
    public static void main(String[] words) throws Exception {
        var config = new HashMap<String, String>();
        config.put("execution.checkpointing.interval", "500 ms");
        config.put("execution.checkpointing.dir", "file://" + words[1]);
        for (var key : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            config.put(key, "127.0.0.1");
        }
        if (words.length > 2) {
            config.put("execution.state-recovery.path", "file://" + words[2]);
        }
        var source = KafkaSource.<String>builder().setBootstrapServers(words[0]).setTopics("numbers")
                .setValueOnlyDeserializer(new SimpleStringSchema());
        var records = KafkaRecordSerializationSchema.builder().setTopic("copies")
                .setValueSerializationSchema(new SimpleStringSchema());
        var sink = KafkaSink.<String>builder().setBootstrapServers(words[0]).setRecordSerializer(records.build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("copy");
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, Configuration.fromMap(config));
        environment.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "numbers").sinkTo(sink.build());
        environment.execute();
    }
}

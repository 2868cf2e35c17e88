import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The Java consumers of python/deleted_topic.py: Subscribers BOOTSTRAP TOPICS GROUP... See python/subscribers.py. */
public record Subscribers(String bootstrap, List<String> topics) {
    public static void main(String[] arguments) throws IOException {
        var subscribers = new Subscribers(arguments[0], List.of(arguments[1].split(",")));
        for (String group : List.of(arguments).subList(2, arguments.length)) {
            new Thread(() -> subscribers.consume(group)).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void consume(String group) {
        String[] parts = group.split("\\.");
        boolean isAutomatic = parts[2].equals("auto");
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "group.id", group, "group.protocol", parts[1],
            "enable.auto.commit", isAutomatic, "allow.auto.create.topics", false, "enable.metrics.push", false);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(topics);
        while (true) {
            for (var record : consumer.poll(Duration.ofMillis(500))) {
                System.out.println(group + " read " + record.value());
                if (!isAutomatic && record.value().endsWith("0")) {
                    var next = new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), "");
                    try {
                        consumer.commitSync(Map.of(new TopicPartition(record.topic(), record.partition()), next));
                    } catch (KafkaException error) {
                        System.out.println(group + " failed " + error.getClass().getSimpleName());
                    }
                }
            }
        }
    }
}

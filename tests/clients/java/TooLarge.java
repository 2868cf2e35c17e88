import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends a record of each size with a new idempotent producer: TooLarge BOOTSTRAP TOPIC SIZE... It prints the offset or
 * the error of each. The batches leave together, so that the second is in flight when the first is refused.
 */
public final class TooLarge {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "linger.ms", 1_000, "batch.size", 4_000);
        List<Future<RecordMetadata>> awaited = new ArrayList<>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int at = 2; at < arguments.length; at++) {
                awaited.add(producer.send(new ProducerRecord<>(arguments[1], 0, null, "x".repeat(Integer.parseInt(arguments[at])))));
            }
        }
        for (Future<RecordMetadata> sent : awaited) {
            try {
                System.out.println(sent.get().offset());
            } catch (ExecutionException error) {
                System.out.println(error.getCause().getClass().getSimpleName());
            }
        }
    }
}

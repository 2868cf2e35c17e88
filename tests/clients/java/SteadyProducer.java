import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes at a steady rate until SIGTERM, with the client's defaults (idempotence and acks=all):
 * SteadyProducer BOOTSTRAP TOPIC PARTITIONS PREFIX RATE. It prints the same lines as verifiable_producer.py.
 *
 * <p>Kafka's VerifiableProducer cannot do this job: its shutdown hook closes the producer while the main thread may be
 * in send(), and that record then fails whatever the brokers do. Here the thread that sends also closes.
 */
public final class SteadyProducer {
    /** After a longer delay, the missed records are not sent in a burst. */
    private static final long BACKLOG_MAX_NS = TimeUnit.MILLISECONDS.toNanos(100);

    private static volatile boolean stopping;

    public static void main(String[] arguments) {
        CompletableFuture<Void> ended = new CompletableFuture<>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            ended.join();
        }));
        try {
            long sent;
            try (KafkaProducer<String, String> producer = connect(arguments[0])) {
                sent = produce(producer, arguments[1], Integer.parseInt(arguments[2]), arguments[3], Integer.parseInt(arguments[4]));
            }
            System.out.println(line("tool_data").put("sent", sent));
        } finally {
            ended.complete(null);
        }
    }

    private static KafkaProducer<String, String> connect(String bootstrap) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap));
        String timeout = System.getenv("KLAMM_CHAOS_TIMEOUT_MS");
        if (timeout != null) {
            settings.put("request.timeout.ms", timeout);
        }
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Returns the number of records sent. */
    private static long produce(KafkaProducer<String, String> producer, String topic, int partitions, String prefix, int rate) {
        long sent = 0;
        for (long due = System.nanoTime(); !stopping; sent++) {
            String value = prefix + "." + sent;
            ProducerRecord<String, String> record = new ProducerRecord<>(topic, (int) (sent % partitions), null, value);
            producer.send(record, (stored, error) -> System.out.println(result(stored, error).put("value", value)));
            due = Math.max(due + TimeUnit.SECONDS.toNanos(1) / rate, System.nanoTime() - BACKLOG_MAX_NS);
            LockSupport.parkNanos(due - System.nanoTime());
        }
        return sent;
    }

    private static ObjectNode result(RecordMetadata stored, Exception error) {
        if (error != null) {
            return line("producer_send_error").put("exception", error.getClass().getName()).put("message", error.toString());
        }
        return line("producer_send_success").put("partition", stored.partition()).put("offset", stored.offset());
    }

    private static ObjectNode line(String name) {
        return JsonNodeFactory.instance.objectNode().put("name", name).put("timestamp", System.currentTimeMillis());
    }
}

import java.util.Collections;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Warms a cluster's code for transactions: TransactionLoad BOOTSTRAP TOPIC SECONDS
 *
 * <p>A JVM compiles a method after some thousand calls. Many producers with small transactions make those calls on all
 * brokers much sooner than one producer does.
 */
public final class TransactionLoad {
    private static final int PRODUCERS = 16;

    private TransactionLoad() {}

    public static void main(String[] arguments) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(Long.parseLong(arguments[2]));
        Callable<Void> work = () -> {
            commitUntil(arguments[0], arguments[1], end);
            return null;
        };
        ExecutorService threads = Executors.newFixedThreadPool(PRODUCERS);
        try {
            for (Future<Void> done : threads.invokeAll(Collections.nCopies(PRODUCERS, work))) {
                done.get();
            }
        } finally {
            threads.shutdown();
        }
    }

    private static void commitUntil(String bootstrap, String topic, long end) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "transactional.id", UUID.randomUUID().toString(), "linger.ms", 0);
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            for (int number = 0; System.nanoTime() < end; number++) {
                producer.beginTransaction();
                // The keys spread the transactions over the partitions.
                producer.send(new ProducerRecord<>(topic, Integer.toString(number).getBytes(), new byte[100]));
                producer.commitTransaction();
            }
        }
    }
}

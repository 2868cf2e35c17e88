import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Measures how long share consumers with the default settings stall: ShareStalls BOOTSTRAP TOPIC PARTITIONS CONSUMERS.
 *
 * <p>A producer writes to each partition every 20 ms. For each line of its input, the program waits until each partition has
 * had 20 more confirmed acknowledgements. Then it prints the longest time between two of them in any partition since the
 * last line, in milliseconds. The time includes the stall of the producer.
 */
public final class ShareStalls {
    private static long[] confirmedAt;
    private static long[] confirmations;
    private static long longest;

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        confirmedAt = new long[partitions];
        confirmations = new long[partitions];
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (int i = 0; i < Integer.parseInt(arguments[3]); i++) {
            new Thread(() -> consume(bootstrap, topic)).start();
        }
        new Thread(() -> produce(bootstrap, topic, partitions)).start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            System.out.println(awaitProgress());
        }
        Runtime.getRuntime().halt(0);
    }

    private static void produce(String bootstrap, String topic, int partitions) {
        var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", bootstrap), new StringSerializer(), new StringSerializer());
        while (true) {
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, "job"));
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(20));
        }
    }

    private static void consume(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.setAcknowledgementCommitCallback((offsets, failure) -> {
            if (failure == null) {
                offsets.keySet().forEach(partition -> onConfirmed(partition.partition()));
            }
        });
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofMillis(100));
        }
    }

    private static synchronized void onConfirmed(int partition) {
        long now = System.nanoTime();
        if (confirmedAt[partition] != 0) {
            longest = Math.max(longest, now - confirmedAt[partition]);
        }
        confirmedAt[partition] = now;
        confirmations[partition]++;
        ShareStalls.class.notifyAll();
    }

    private static synchronized long awaitProgress() throws InterruptedException {
        Arrays.fill(confirmations, 0);
        while (Arrays.stream(confirmations).anyMatch(count -> count < 20)) {
            ShareStalls.class.wait();
        }
        long millis = TimeUnit.NANOSECONDS.toMillis(longest);
        longest = 0;
        return millis;
    }
}

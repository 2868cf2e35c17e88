import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer and a consumer that follows it: StreamingLoad BOOTSTRAP TOPIC RECORDS RECORD_BYTES RATE BATCH_BYTES.
 *
 * <p>Records are sent by the clock, and their latencies count from when they were due. Prints the results of the producer and of
 * the consumer in the format of `klamm perf latency`.
 */
public final class StreamingLoad {
    /** How long the consumer may take for the last records. */
    private static final long LAST_WAIT_SECONDS = 120;

    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> consumer;
    private final String topic;

    /** The latencies of a stream in nanoseconds, and its records per second. */
    private record Result(long[] acknowledged, long[] read, double rate) {}

    private StreamingLoad(String bootstrap, String topic, int batchBytes) {
        this.topic = topic;
        Map<String, Object> producing =
                Map.of("bootstrap.servers", bootstrap, "acks", "all", "linger.ms", 1, "batch.size", batchBytes);
        producer = new KafkaProducer<>(producing, new ByteArraySerializer(), new ByteArraySerializer());
        Map<String, Object> consuming = Map.of("bootstrap.servers", bootstrap, "max.partition.fetch.bytes", 10 << 20);
        consumer = new KafkaConsumer<>(consuming, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        List<TopicPartition> partitions =
                producer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        consumer.endOffsets(partitions).forEach(consumer::seek);
    }

    public static void main(String[] arguments) throws Exception {
        int records = Integer.parseInt(arguments[2]);
        int recordBytes = Integer.parseInt(arguments[3]);
        double rate = Double.parseDouble(arguments[4]);
        StreamingLoad load = new StreamingLoad(arguments[0], arguments[1], Integer.parseInt(arguments[5]));
        // First a stream during which Java compiles. Its records are counted, since the caller divides CPU time by them,
        // but the rate and the latencies are those of the second stream.
        int first = Math.max(records / 4, 1);
        load.stream(first, recordBytes, rate);
        Result result = load.stream(records, recordBytes, rate);
        print(first + records, result.rate(), result.acknowledged());
        print(first + records, result.rate(), result.read());
        load.producer.close();
        // Without a timeout, it waits for the response to its last fetch.
        load.consumer.close(CloseOptions.timeout(Duration.ZERO));
    }

    private Result stream(int records, int recordBytes, double rate) throws Exception {
        CompletableFuture<long[]> reading = CompletableFuture.supplyAsync(() -> read(records), StreamingLoad::inBackground);
        long[] acknowledged = new long[records];
        AtomicReference<Exception> failure = new AtomicReference<>();
        // The producer copies a value before `send` returns.
        ByteBuffer value = ByteBuffer.allocate(recordBytes);
        long start = System.nanoTime();
        for (int number = 0; number < records && failure.get() == null; number++) {
            int index = number;
            long due = start + (long) (number * 1e9 / rate);
            for (long early = due - System.nanoTime(); early > 0; early = due - System.nanoTime()) {
                LockSupport.parkNanos(early);
            }
            producer.send(new ProducerRecord<>(topic, value.putLong(0, due).array()), (metadata, error) -> {
                acknowledged[index] = System.nanoTime() - due;
                if (error != null) {
                    failure.set(error);
                }
            });
        }
        producer.flush();
        if (failure.get() != null) {
            throw failure.get();
        }
        long[] read = reading.get(LAST_WAIT_SECONDS, TimeUnit.SECONDS);
        return new Result(acknowledged, read, records * 1e9 / (System.nanoTime() - start));
    }

    private long[] read(int records) {
        long[] latencies = new long[records];
        for (int count = 0; count < records; ) {
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(100))) {
                latencies[count++] = System.nanoTime() - ByteBuffer.wrap(record.value()).getLong();
            }
        }
        return latencies;
    }

    /** On a thread that does not keep the program alive after an error. */
    private static void inBackground(Runnable work) {
        Thread thread = new Thread(work);
        thread.setDaemon(true);
        thread.start();
    }

    private static void print(int records, double rate, long[] latencies) {
        Arrays.sort(latencies);
        System.out.printf(
                Locale.ROOT,
                "{\"seconds\":%f,\"records\":%d,\"latency\":{\"p50_ms\":%f,\"p99_ms\":%f}}%n",
                records / rate,
                records,
                latencies[latencies.length / 2] / 1e6,
                latencies[(int) (latencies.length * 0.99)] / 1e6);
    }
}

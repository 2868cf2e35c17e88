import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * How fast transactions are: TransactionRate BOOTSTRAP TOPIC TRANSACTIONS RECORDS BROKER_PID...
 *
 * <p>One producer writes that many transactions of that many records of 1 KiB, one after the other. A producer without
 * transactions writes the same, and waits for the acknowledgements as often; the two take turns. Then come transactions of
 * one record, while a consumer reads what is committed.
 */
public final class TransactionRate {
    private static final int RECORD_BYTES = 1024;
    /** Before anything counts, so that Java has compiled what runs. */
    private static final int WARM_UP = 150;
    private static final int TURNS = 4;
    private static final int PATIENCE_SECONDS = 60;
    /** A flush reports no errors, and records that were refused must not count as fast. */
    private static final AtomicReference<Exception> FAILURE = new AtomicReference<>();

    private TransactionRate() {}

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String topic = arguments[1];
        int transactions = Integer.parseInt(arguments[2]);
        int records = Integer.parseInt(arguments[3]);
        List<ProcessHandle> brokers =
            Arrays.stream(arguments).skip(4).map(pid -> ProcessHandle.of(Long.parseLong(pid)).orElseThrow()).toList();
        int perTurn = Math.max(transactions / TURNS, 1);
        long[] begun = new long[transactions + WARM_UP];
        long[] committing = new long[begun.length];
        long[] committed = new long[begun.length];
        long[] seen = new long[begun.length];
        Cost cost = new Cost(brokers);
        Cost plainCost = new Cost(brokers);
        try (KafkaProducer<byte[], byte[]> producer = producer(bootstrap, Map.of("transactional.id", topic));
                KafkaProducer<byte[], byte[]> plain = producer(bootstrap, Map.of("enable.idempotence", true))) {
            producer.initTransactions();
            Runnable with = () -> {
                producer.beginTransaction();
                send(producer, topic, records);
                producer.commitTransaction();
            };
            Runnable without = () -> {
                send(plain, topic, records);
                plain.flush();
            };
            new Cost(brokers).add(WARM_UP, with);
            new Cost(brokers).add(WARM_UP, without);
            for (int turn = 0; turn < TURNS; turn++) {
                cost.add(perTurn, with);
                plainCost.add(perTurn, without);
            }
            long last = plain.send(new ProducerRecord<>(topic, 0, null, new byte[0])).get().offset();
            Semaphore arrived = new Semaphore(0);
            Thread reader = new Thread(() -> read(bootstrap, topic, seen, last + 1, arrived));
            reader.setDaemon(true);
            reader.start();
            for (int number = 0; number < begun.length; number++) {
                if (number == WARM_UP) {
                    // The start of the consumer is no part of the measurement.
                    await(arrived, WARM_UP);
                }
                begun[number] = System.nanoTime();
                producer.beginTransaction();
                send(producer, topic, 1);
                committing[number] = System.nanoTime();
                producer.commitTransaction();
                committed[number] = System.nanoTime();
            }
            await(arrived, transactions);
        }
        if (FAILURE.get() != null) {
            throw FAILURE.get();
        }
        double[] small = millis(begun, committed);
        double[] visible = millis(committing, seen);
        System.out.printf(
            Locale.ROOT,
            "{\"per_second\":%f,\"plain_per_second\":%f,\"cpu_ms\":%f,\"plain_cpu_ms\":%f,"
                + "\"small_p50_ms\":%f,\"small_p99_ms\":%f,\"visible_p50_ms\":%f,\"visible_p99_ms\":%f}%n",
            cost.perSecond(), plainCost.perSecond(), cost.cpuMillis(), plainCost.cpuMillis(),
            part(small, 0.5), part(small, 0.99), part(visible, 0.5), part(visible, 0.99));
    }

    /** The time and the brokers' CPU time of repeated work. */
    private static final class Cost {
        private final List<ProcessHandle> brokers;
        private long repetitions;
        private long nanos;
        private long cpuNanos;

        Cost(List<ProcessHandle> brokers) {
            this.brokers = brokers;
        }

        void add(int count, Runnable work) {
            long cpu = cpuOfBrokers();
            long begun = System.nanoTime();
            for (int number = 0; number < count; number++) {
                work.run();
            }
            nanos += System.nanoTime() - begun;
            cpuNanos += cpuOfBrokers() - cpu;
            repetitions += count;
        }

        double perSecond() {
            return repetitions * 1e9 / nanos;
        }

        double cpuMillis() {
            return cpuNanos / 1e6 / repetitions;
        }

        private long cpuOfBrokers() {
            return brokers.stream().mapToLong(broker -> broker.info().totalCpuDuration().orElseThrow().toNanos()).sum();
        }
    }

    private static void await(Semaphore arrived, int records) throws InterruptedException {
        if (!arrived.tryAcquire(records, PATIENCE_SECONDS, TimeUnit.SECONDS)) {
            throw new IllegalStateException("the consumer did not get all committed records");
        }
    }

    private static KafkaProducer<byte[], byte[]> producer(String bootstrap, Map<String, Object> more) {
        Map<String, Object> settings = new java.util.HashMap<>(Map.of("bootstrap.servers", bootstrap, "acks", "all"));
        settings.putAll(more);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, int records) {
        for (int record = 0; record < records; record++) {
            producer.send(
                new ProducerRecord<>(topic, 0, null, new byte[RECORD_BYTES]),
                (metadata, error) -> FAILURE.compareAndSet(null, error));
        }
    }

    /** Notes when each record arrives. */
    private static void read(String bootstrap, String topic, long[] seen, long from, Semaphore arrived) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        TopicPartition place = new TopicPartition(topic, 0);
        try (KafkaConsumer<byte[], byte[]> consumer =
                new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(place));
            consumer.seek(place, from);
            for (int count = 0; count < seen.length; ) {
                for (ConsumerRecord<byte[], byte[]> ignored : consumer.poll(Duration.ofSeconds(1))) {
                    seen[count++] = System.nanoTime();
                    arrived.release();
                }
            }
        }
    }

    /** The times between the moments of each transaction that counts, in order of length. */
    private static double[] millis(long[] from, long[] until) {
        double[] times = new double[from.length - WARM_UP];
        Arrays.setAll(times, place -> (until[place + WARM_UP] - from[place + WARM_UP]) / 1e6);
        Arrays.sort(times);
        return times;
    }

    private static double part(double[] ordered, double share) {
        return ordered[(int) ((ordered.length - 1) * share)];
    }
}

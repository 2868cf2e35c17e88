import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * How fast transactions are: TransactionRate BOOTSTRAP TOPIC TRANSACTIONS RECORDS.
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

    private TransactionRate() {}

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String topic = arguments[1];
        int transactions = Integer.parseInt(arguments[2]);
        int records = Integer.parseInt(arguments[3]);
        int perTurn = Math.max(transactions / TURNS, 1);
        long[] begun = new long[transactions + WARM_UP];
        long[] committing = new long[begun.length];
        long[] committed = new long[begun.length];
        long[] seen = new long[begun.length];
        double seconds = 0;
        double plainSeconds = 0;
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
            time(WARM_UP, with);
            time(WARM_UP, without);
            for (int turn = 0; turn < TURNS; turn++) {
                seconds += time(perTurn, with);
                plainSeconds += time(perTurn, without);
            }
            long last = plain.send(new ProducerRecord<>(topic, 0, null, new byte[0])).get().offset();
            Thread reader = new Thread(() -> read(bootstrap, topic, seen, last + 1));
            reader.start();
            for (int number = 0; number < begun.length; number++) {
                begun[number] = System.nanoTime();
                producer.beginTransaction();
                send(producer, topic, 1);
                committing[number] = System.nanoTime();
                producer.commitTransaction();
                committed[number] = System.nanoTime();
            }
            reader.join();
        }
        double[] small = millis(begun, committed);
        System.out.printf(
            "{\"per_second\":%f,\"plain_per_second\":%f,\"small_p50_ms\":%f,\"small_p99_ms\":%f,\"visible_p50_ms\":%f}%n",
            perTurn * TURNS / seconds, perTurn * TURNS / plainSeconds, part(small, 0.5), part(small, 0.99),
            part(millis(committing, seen), 0.5));
    }

    /** The seconds that this many repetitions take. */
    private static double time(int repetitions, Runnable work) {
        long begun = System.nanoTime();
        for (int number = 0; number < repetitions; number++) {
            work.run();
        }
        return (System.nanoTime() - begun) / 1e9;
    }

    private static KafkaProducer<byte[], byte[]> producer(String bootstrap, Map<String, Object> more) {
        Map<String, Object> settings = new java.util.HashMap<>(Map.of("bootstrap.servers", bootstrap, "acks", "all"));
        settings.putAll(more);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, int records) {
        for (int record = 0; record < records; record++) {
            producer.send(new ProducerRecord<>(topic, 0, null, new byte[RECORD_BYTES]));
        }
    }

    /** Notes when each record arrives. */
    private static void read(String bootstrap, String topic, long[] seen, long from) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        TopicPartition place = new TopicPartition(topic, 0);
        try (KafkaConsumer<byte[], byte[]> consumer =
                new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(place));
            consumer.seek(place, from);
            for (int count = 0; count < seen.length; ) {
                for (ConsumerRecord<byte[], byte[]> ignored : consumer.poll(Duration.ofSeconds(1))) {
                    seen[count++] = System.nanoTime();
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

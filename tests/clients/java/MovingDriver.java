import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java's clients in an application that moves between clusters. The README beside this directory lists the commands. */
public final class MovingDriver {
    private static final int PATIENCE_MS = 180_000;
    private static final int KEYS = 10;
    private static final Duration POLL = Duration.ofMillis(100);

    private final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();
    private final List<Future<?>> sent = new ArrayList<>();
    private String bootstrap;

    private MovingDriver() {}

    public static void main(String[] arguments) throws Exception {
        // Otherwise each attempt to reach a killed broker would be logged.
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
        MovingDriver driver = new MovingDriver();
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            driver.run(input.nextLine().split(" "));
            System.out.println("done");
        }
    }

    private void run(String[] words) throws Exception {
        switch (words[0]) {
            case "connect" -> bootstrap = words[1];
            case "start" -> start(words[1], words[2], words.length > 3);
            case "begin" -> producers.get(words[1]).beginTransaction();
            case "send" -> send(producers.get(words[1]), words[2], Integer.parseInt(words[3]), words[4], Integer.parseInt(words[5]));
            case "flush" -> flush();
            case "commit" -> producers.get(words[1]).commitTransaction();
            case "abort" -> producers.get(words[1]).abortTransaction();
            case "close" -> producers.remove(words[1]).close();
            case "read" -> read(new TopicPartition(words[1], Integer.parseInt(words[2])));
            case "consume" -> consume(words[1], words[2], Integer.parseInt(words[3]));
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    private void start(String name, String codec, boolean isTransactional) {
        Map<String, Object> settings = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap, "enable.idempotence", true, "compression.type", codec,
            "max.block.ms", PATIENCE_MS, "delivery.timeout.ms", PATIENCE_MS, "retry.backoff.ms", 20));
        if (isTransactional) {
            settings.put("transactional.id", name);
            settings.put("transaction.timeout.ms", 900_000);
        }
        producers.put(name, new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
        if (isTransactional) {
            producers.get(name).initTransactions();
        }
    }

    private void send(KafkaProducer<String, String> producer, String topic, int partition, String prefix, int count) {
        for (int number = 0; number < count; number++) {
            sent.add(producer.send(new ProducerRecord<>(topic, partition, "key-" + number % KEYS, prefix + "-" + number)));
        }
    }

    private void flush() throws Exception {
        for (Future<?> delivery : sent) {
            delivery.get();
        }
        sent.clear();
    }

    private KafkaConsumer<String, String> consumer(Map<String, Object> own) {
        Map<String, Object> settings = new HashMap<>(own);
        settings.putAll(Map.of(
            "bootstrap.servers", bootstrap, "isolation.level", "read_committed", "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "fetch.max.wait.ms", 20, "default.api.timeout.ms", PATIENCE_MS));
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private void read(TopicPartition at) {
        try (KafkaConsumer<String, String> consumer = consumer(Map.of())) {
            consumer.assign(List.of(at));
            long end = consumer.endOffsets(List.of(at)).get(at);
            while (consumer.position(at) < end) {
                consumer.poll(POLL).forEach(MovingDriver::print);
            }
        }
    }

    private void consume(String group, String topic, int count) {
        try (KafkaConsumer<String, String> consumer = consumer(Map.of("group.id", group, "max.poll.records", 1))) {
            consumer.subscribe(List.of(topic));
            for (int left = count; left > 0; ) {
                for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                    print(record);
                    left--;
                }
            }
            consumer.commitSync();
        }
    }

    private static void print(ConsumerRecord<String, String> record) {
        System.out.println(record.offset() + " " + record.timestamp() + " " + record.key() + " " + record.value());
    }
}

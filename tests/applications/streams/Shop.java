import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;

/**
 * The Java applications that run while an operator makes mistakes: Shop BOOTSTRAP TOPIC.
 *
 * <p>A producer, two groups, a queue and two Streams applications share the process. tests/clients/README.md describes
 * what they print, and the files that they obey.
 */
public record Shop(String bootstrap, String topic) {
    private static final Duration STEP = Duration.ofMillis(500);

    public static void main(String[] arguments) throws IOException {
        Shop shop = new Shop(arguments[0], arguments[1]);
        shop.produce("java");
        shop.consume("classic-group", Map.of("group.protocol", "classic", "heartbeat.interval.ms", "1000"));
        shop.consume("new-group", Map.of("group.protocol", "consumer"));
        shop.work("queue");
        // A thread that is replaced may stay in its group until its session ends.
        shop.stream("classic-streams", Map.of("session.timeout.ms", "6000", "heartbeat.interval.ms", "1000"));
        shop.stream("new-streams", Map.of("group.protocol", "streams"));
        shop.readResults();
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void produce(String role) {
        var producer = new KafkaProducer<>(settings(role, Map.of()), new StringSerializer(), new StringSerializer());
        repeat(role, () -> {
            sleep(STEP);
            if (isSet("quiet")) {
                producer.flush();
                report(role, "idle", System.currentTimeMillis());
                return;
            }
            String value = role + "@" + System.currentTimeMillis();
            producer.send(new ProducerRecord<>(topic, value, value), (stored, error) -> {
                if (error == null) {
                    report(role, "acknowledged", value + " " + stored.partition());
                } else {
                    report(role, "failed", error);
                }
            });
        });
    }

    private void consume(String role, Map<String, String> protocol) {
        Properties settings = settings(role, protocol);
        settings.putAll(Map.of("group.id", topic + "-" + role, "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        repeat(role, () -> {
            sleep(STEP);
            if (isSet("busy")) {
                consumer.pause(consumer.assignment());
            } else {
                consumer.resume(consumer.paused());
            }
            var records = consumer.poll(STEP);
            reportEach(role, "processed", records);
            if (!records.isEmpty()) {
                // By default, the client repeats a commit for a deleted topic for a minute.
                consumer.commitSync(records.nextOffsets(), Duration.ofSeconds(3));
                reportEach(role, "committed", records);
            } else if (consumer.assignment().isEmpty()) {
                report(role, "idle", System.currentTimeMillis());
            }
        });
    }

    private void work(String role) {
        Properties settings = settings(role, Map.of("group.id", topic + "-" + role));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        repeat(role, () -> {
            sleep(STEP);
            if (isSet("busy")) {
                return;
            }
            var records = consumer.poll(STEP);
            reportEach(role, "processed", records);
            consumer.commitSync().forEach((partition, error) -> {
                error.ifPresent(cause -> report(role, "failed", cause));
                if (error.isEmpty()) {
                    records.records(partition.topicPartition()).forEach(record -> report(role, "committed", record.value()));
                }
            });
        });
    }

    /** Copies each record to the topic of results exactly once, with the role as its key. */
    private void stream(String role, Map<String, String> protocol) {
        Properties settings = settings(role, protocol);
        settings.putAll(Map.of("application.id", topic + "-" + role, "state.dir", role));
        settings.putAll(Map.of("processing.guarantee", "exactly_once_v2", "commit.interval.ms", "2000"));
        // On a busy machine, the default of ten seconds can abort every transaction.
        settings.put("transaction.timeout.ms", "30000");
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String()))
            .selectKey((key, value) -> role)
            .to(topic + "-results", Produced.with(Serdes.String(), Serdes.String()));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        // A thread ends if its source topic is missing, on Apache Kafka too. KIP-662 leaves the remedy to this handler.
        streams.setUncaughtExceptionHandler(error -> {
            report(role, "failed", error);
            sleep(Duration.ofSeconds(1));
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
        repeat(role, () -> {
            sleep(STEP);
            if (isSet("busy")) {
                streams.pause();
            } else if (streams.isPaused()) {
                streams.resume();
            }
        });
    }

    /** Reports for the Streams applications, whose work counts once its transaction is committed. */
    private void readResults() {
        Properties settings = settings("results", Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(new TopicPartition(topic + "-results", 0)));
        repeat("results", () -> consumer.poll(STEP).forEach(record -> {
            report(record.key(), "processed", record.value());
            report(record.key(), "committed", record.value());
        }));
    }

    private Properties settings(String role, Map<String, String> more) {
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "client.id", role, "metric.reporters", "", "enable.metrics.push", "false"));
        settings.put("fetch.max.wait.ms", "1000");
        settings.putAll(more);
        return settings;
    }

    /** Repeats a step in a thread of its own. After an error it goes on with the same client. */
    private static void repeat(String role, Runnable step) {
        new Thread(() -> {
            while (true) {
                try {
                    step.run();
                } catch (KafkaException | IllegalStateException error) {
                    report(role, "failed", error);
                    sleep(STEP);
                }
            }
        }, role).start();
    }

    private static boolean isSet(String file) {
        return Files.exists(Path.of(file));
    }

    private static void sleep(Duration time) {
        try {
            Thread.sleep(time.toMillis());
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private static void reportEach(String role, String event, ConsumerRecords<String, String> records) {
        records.forEach(record -> report(role, event, record.value()));
    }

    private static void report(String role, String event, Object detail) {
        System.out.println(role + " " + event + " " + detail.toString().replace('\n', ' '));
    }
}

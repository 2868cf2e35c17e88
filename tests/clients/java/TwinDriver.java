import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The calls of the twin runs, on kafka-clients: TwinDriver BOOTSTRAP. An instance has the clients of one program.
 *
 * <p>The README beside this directory describes the calls and the events.
 */
public final class TwinDriver implements ConsumerRebalanceListener {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int NUMBER_LENGTH = 8;

    private final ExecutorService thread = Executors.newSingleThreadExecutor();
    private final String name;
    private final String bootstrap;
    private KafkaProducer<String, byte[]> producer;
    private KafkaConsumer<byte[], byte[]> consumer;

    private TwinDriver(String name, String bootstrap) {
        this.name = name;
        this.bootstrap = bootstrap;
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, TwinDriver> programs = new HashMap<>();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            JsonNode call = JSON.readTree(line);
            TwinDriver program = programs.computeIfAbsent(call.get("program").asText(), name -> new TwinDriver(name, arguments[0]));
            program.thread.execute(() -> {
                try {
                    program.run(call);
                    program.emit(program.event("returned"), null);
                } catch (RuntimeException error) {
                    program.emit(program.event("returned"), error);
                }
            });
        }
        // A call that hangs must not keep the process.
        Runtime.getRuntime().halt(0);
    }

    private ObjectNode event(String event) {
        return JSON.createObjectNode().put("program", name).put("event", event);
    }

    private void emit(ObjectNode line, Exception error) {
        if (error != null) {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            line.putObject("error").put("name", cause.getClass().getSimpleName())
                .put("is_retriable", error instanceof RetriableException).put("text", error + " / " + cause);
        }
        System.out.println(line);
    }

    private void run(JsonNode call) {
        Duration wait = Duration.ofMillis(call.path("wait_ms").asLong());
        TopicPartition at = partitionOf(call);
        switch (call.get("call").asText()) {
            case "open_producer" -> openProducer(call);
            case "init" -> producer.initTransactions();
            case "begin" -> producer.beginTransaction();
            case "send" -> send(call);
            case "flush" -> producer.flush();
            case "send_offsets" -> producer.sendOffsetsToTransaction(offsetsOf(call), consumer.groupMetadata());
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "close_producer" -> producer.close(wait);
            case "open_consumer" -> openConsumer(call);
            case "subscribe" -> subscribe(call);
            case "rebalance" -> {
                consumer.unsubscribe();
                subscribe(call);
            }
            case "poll" -> consumer.poll(wait).forEach(this::onRead);
            case "seek" -> assigned(at).forEach(partition -> consumer.seek(partition, call.get("offset").asLong()));
            case "pause" -> consumer.pause(assigned(at));
            case "resume" -> consumer.resume(consumer.paused());
            case "commit_offsets" -> consumer.commitSync(offsetsOf(call), Duration.ofMillis(call.get("timeout_ms").asLong()));
            case "close_consumer" -> consumer.close();
            default -> {
                System.err.println("no such call: " + call);
                Runtime.getRuntime().halt(1);
            }
        }
    }

    private Map<String, Object> settings() {
        return new HashMap<>(Map.of("bootstrap.servers", bootstrap, "client.id", name, "metadata.max.age.ms", 5000,
            "request.timeout.ms", 5000, "metric.reporters", "", "enable.metrics.push", false));
    }

    private void openProducer(JsonNode call) {
        int expiry = call.get("expiry_ms").asInt();
        Map<String, Object> settings = settings();
        settings.putAll(Map.of("linger.ms", call.get("linger_ms").asInt(), "compression.type", call.get("codec").asText(),
            "delivery.timeout.ms", expiry, "max.block.ms", expiry, "request.timeout.ms", Math.min(5000, expiry / 2)));
        if (call.get("is_transactional").asBoolean()) {
            settings.putAll(Map.of("transactional.id", name, "transaction.timeout.ms", expiry));
        }
        producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer());
    }

    private void send(JsonNode call) {
        Long timestamp = call.hasNonNull("timestamp") ? call.get("timestamp").asLong() : null;
        for (int index = 0; index < call.get("count").asInt(); index++) {
            int number = call.get("first").asInt() + index;
            byte[] value = new byte[NUMBER_LENGTH + call.get("padding").asInt()];
            ThreadLocalRandom.current().nextBytes(value);
            System.arraycopy("%08d".formatted(number).getBytes(StandardCharsets.UTF_8), 0, value, 0, NUMBER_LENGTH);
            var record = new ProducerRecord<>(call.get("topic").asText(), null, timestamp, call.get("key").asText(), value);
            producer.send(record, (stored, error) -> emit(
                event("delivered").put("number", number).put("partition", stored.partition()).put("offset", stored.offset()), error));
        }
    }

    private void openConsumer(JsonNode call) {
        String protocol = call.get("protocol").asText();
        Map<String, Object> settings = settings();
        settings.putAll(Map.of("group.id", name, "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "fetch.max.wait.ms", 1000));
        if (protocol.equals("consumer")) {
            settings.put("group.protocol", "consumer");
        } else {
            Class<?> assignor = protocol.equals("eager") ? RangeAssignor.class : CooperativeStickyAssignor.class;
            settings.putAll(Map.of("partition.assignment.strategy", assignor.getName(), "session.timeout.ms", 10_000,
                "heartbeat.interval.ms", 1000));
        }
        consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        subscribe(call);
    }

    private void subscribe(JsonNode call) {
        List<String> topics = new ArrayList<>();
        call.get("topics").forEach(topic -> topics.add(topic.asText()));
        consumer.subscribe(topics, this);
    }

    private void onRead(ConsumerRecord<byte[], byte[]> record) {
        int number = Integer.parseInt(new String(record.value(), 0, NUMBER_LENGTH, StandardCharsets.UTF_8));
        emit(event("read").put("number", number).put("topic", record.topic()).put("partition", record.partition())
            .put("offset", record.offset()), null);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(at -> emit(event("assigned").put("topic", at.topic()).put("partition", at.partition()), null));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

    private List<TopicPartition> assigned(TopicPartition at) {
        return consumer.assignment().contains(at) ? List.of(at) : List.of();
    }

    private static TopicPartition partitionOf(JsonNode fields) {
        return new TopicPartition(fields.path("topic").asText(), fields.path("partition").asInt());
    }

    private static Map<TopicPartition, OffsetAndMetadata> offsetsOf(JsonNode call) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        call.get("offsets").forEach(at -> offsets.put(partitionOf(at), new OffsetAndMetadata(at.get("offset").asLong())));
        return offsets;
    }
}

// Produces records for topics with schema validation. ../README.md describes the input and the output.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class ValidationDriver {
    private static final HexFormat HEX = HexFormat.of();

    public static void main(String[] arguments) throws Exception {
        List<CompletableFuture<String>> outcomes = new ArrayList<>();
        KafkaProducer<byte[], byte[]> producer = null;
        for (String line : new BufferedReader(new InputStreamReader(System.in)).lines().toList()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "producer" -> {
                    if (producer != null) {
                        producer.flush();
                        producer.close();
                    }
                    producer = newProducer(arguments[0], words);
                }
                case "send" -> outcomes.add(send(producer, words));
                case "flush" -> producer.flush();
                case "begin" -> producer.beginTransaction();
                case "commit" -> outcomes.add(CompletableFuture.completedFuture(commit(producer)));
                default -> throw new IllegalArgumentException(line);
            }
        }
        producer.close();
        outcomes.forEach(outcome -> System.out.println(outcome.join()));
    }

    /** An idempotent producer that sends each record in a request of its own, with five in flight. */
    private static KafkaProducer<byte[], byte[]> newProducer(String bootstrap, String[] words) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.put("compression.type", words[1]);
        properties.put("enable.idempotence", "true");
        properties.put("batch.size", "0");
        properties.put("linger.ms", "0");
        properties.put("max.in.flight.requests.per.connection", "5");
        if (words.length > 2) {
            properties.put("transactional.id", words[2]);
        }
        var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer());
        if (words.length > 2) {
            producer.initTransactions();
        }
        return producer;
    }

    private static CompletableFuture<String> send(KafkaProducer<byte[], byte[]> producer, String[] words) {
        var record = new ProducerRecord<>(words[1], HEX.parseHex(words[2]), HEX.parseHex(words[3]));
        for (int at = 4; at < words.length; at++) {
            String[] pair = words[at].split("=");
            record.headers().add(pair[0], HEX.parseHex(pair[1]));
        }
        var outcome = new CompletableFuture<String>();
        producer.send(record, (metadata, error) ->
            outcome.complete(error == null ? "ok" : error instanceof InvalidRecordException ? "invalid" : error.toString()));
        return outcome;
    }

    private static String commit(KafkaProducer<byte[], byte[]> producer) {
        producer.flush();
        try {
            producer.commitTransaction();
            return "committed";
        } catch (KafkaException error) {
            producer.abortTransaction();
            return "aborted";
        }
    }
}

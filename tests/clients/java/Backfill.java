// Sends each line of a file as a record: Backfill BOOTSTRAP TOPIC CODEC FILE.

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Backfill {
    public static void main(String[] arguments) throws Exception {
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", arguments[0]);
        if (!arguments[2].equals("default")) {
            config.put("compression.type", arguments[2]);
            config.put("batch.size", 16_000_000);
            config.put("linger.ms", 60_000);
            config.put("max.request.size", 100_000_000);
            config.put("buffer.memory", 200_000_000);
        }
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var sent = Files.readAllLines(Path.of(arguments[3])).stream()
                .map(line -> producer.send(new ProducerRecord<>(arguments[1], line.substring(0, 8), line)))
                .toList();
            producer.flush();
            for (var result : sent) {
                result.get();
            }
        }
    }
}

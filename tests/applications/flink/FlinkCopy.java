import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Optional;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A job of Flink, with a cluster in its own process: FlinkCopy BOOTSTRAP DIRECTORY SOURCE TARGET [SAVEPOINT].
 *
 * <p>It copies SOURCE to TARGET exactly once, and continues from the newest checkpoint in DIRECTORY. When the file
 * DIRECTORY/stop appears, it stops with a savepoint in DIRECTORY/savepoints. With SAVEPOINT it starts from one that was
 * made on another cluster, as the manual's page on moving from Kafka says.
 */
public final class FlinkCopy {
    private FlinkCopy() {}

    public static void main(String[] arguments) throws Exception {
        Path home = Path.of(arguments[1]);
        Path checkpoints = Files.createDirectories(home.resolve("checkpoints"));
        Configuration settings = new Configuration();
        for (String name : new String[] {
            "rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host"
        }) {
            settings.setString(name, "127.0.0.1");
        }
        settings.setString("rest.bind-port", "0");
        settings.setString("web.submit.enable", "false");
        settings.setString("io.tmp.dirs", home.toString());
        settings.setString("web.tmpdir", home.toString());
        settings.setString("execution.checkpointing.interval", "500ms");
        settings.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
        settings.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        // A node that is killed must not make a task fail.
        settings.setString("restart-strategy.type", "none");
        newest(checkpoints).ifPresent(path -> settings.setString("execution.state-recovery.path", path.toUri().toString()));
        String sinkId = "sink";
        if (arguments.length > 4) {
            // The sink's state names transactions of the other cluster, which the stop has committed there.
            sinkId = "moved-sink";
            settings.setString("execution.state-recovery.path", Path.of(arguments[4]).toUri().toString());
            settings.setString("execution.state-recovery.ignore-unclaimed-state", "true");
        }

        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics(arguments[2])
            .setGroupId("flink")
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic(arguments[3])
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            // Flink's default is above transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "600000")
            .build();
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "source").uid("source").sinkTo(sink).uid(sinkId);
        JobClient client = job.executeAsync("copy");
        Future<?> result = client.getJobExecutionResult();
        while (!result.isDone()) {
            if (Files.deleteIfExists(home.resolve("stop"))) {
                client.stopWithSavepoint(false, home.resolve("savepoints").toUri().toString(), SavepointFormatType.CANONICAL);
            }
            Thread.sleep(100);
        }
        result.get();
    }

    /** The complete checkpoint with the highest number, which is in a directory JOB/chk-NUMBER. */
    private static Optional<Path> newest(Path checkpoints) throws IOException {
        try (Stream<Path> files = Files.walk(checkpoints)) {
            return files.filter(file -> file.endsWith("_metadata"))
                .map(Path::getParent)
                .max(Comparator.comparingLong(path -> Long.parseLong(path.getFileName().toString().replace("chk-", ""))));
        }
    }
}

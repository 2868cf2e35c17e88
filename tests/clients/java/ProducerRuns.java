import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.tools.ProducerPerformance;

/**
 * Runs Kafka's producer benchmark once for each line of the input, which has its arguments with tabs between them.
 * The output of each run ends with the line "done". All runs share one JVM, so the later ones run compiled code.
 */
public final class ProducerRuns {
    private ProducerRuns() {}

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            ProducerPerformance.main(line.split("\t"));
            System.out.println("done");
        }
    }
}

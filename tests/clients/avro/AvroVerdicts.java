import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Reads a file with a reader's and a writer's schema on each line, separated by a tab. For each line it prints
 * "invalid", or the verdict and both schemas as the library prints them.
 */
public class AvroVerdicts {
    public static void main(String[] arguments) throws IOException {
        try (PrintStream out = new PrintStream(new BufferedOutputStream(System.out), false, StandardCharsets.UTF_8)) {
            for (String line : Files.readAllLines(Path.of(arguments[0]))) {
                out.println(judge(line.split("\t")));
            }
        }
    }

    private static String judge(String[] texts) {
        Schema reader;
        Schema writer;
        try {
            reader = new Schema.Parser().parse(texts[0]);
            writer = new Schema.Parser().parse(texts[1]);
        } catch (RuntimeException refused) {
            return "invalid";
        }
        return verdict(reader, writer) + "\t" + reader + "\t" + writer;
    }

    private static String verdict(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().toString();
        } catch (AvroRuntimeException error) {
            // The library gives no verdict if the aliases of a field match several fields of the writer, even in
            // a branch of a union whose name does not match.
            if (error.getMessage().contains("matches multiple fields")) {
                return "NONE";
            }
            throw error;
        }
    }
}

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;

/**
 * Runs Kafka's authorizer on the lines of standard input, and prints ALLOWED or DENIED for each question.
 *
 * <pre>
 * new ALLOW_EVERYONE SUPER_USERS
 * acl TYPE PATTERN NAME PRINCIPAL HOST OPERATION PERMISSION
 * ask PRINCIPAL HOST OPERATION TYPE NAME
 * any PRINCIPAL HOST OPERATION TYPE
 * </pre>
 */
public final class KafkaAuthorizer {
    private record Client(KafkaPrincipal principal, InetAddress clientAddress) implements AuthorizableRequestContext {
        public String listenerName() { return "PLAINTEXT"; }
        public SecurityProtocol securityProtocol() { return SecurityProtocol.PLAINTEXT; }
        public int requestType() { return 0; }
        public int requestVersion() { return 0; }
        public String clientId() { return ""; }
        public int correlationId() { return 0; }
    }

    public static void main(String[] arguments) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var answers = new StringBuilder();
        StandardAuthorizer authorizer = null;
        var added = new HashSet<StandardAcl>();
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "new" -> {
                    authorizer = new StandardAuthorizer();
                    authorizer.configure(Map.of("allow.everyone.if.no.acl.found", words[1], "super.users", words[2]));
                    authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
                    authorizer.completeInitialLoad();
                    added.clear();
                }
                case "acl" -> {
                    var acl = new StandardAcl(
                        ResourceType.valueOf(words[1]), words[3], PatternType.valueOf(words[2]), words[4], words[5],
                        AclOperation.valueOf(words[6]), AclPermissionType.valueOf(words[7]));
                    // The controller never adds a rule twice.
                    if (added.add(acl)) {
                        authorizer.addAcl(Uuid.randomUuid(), acl);
                    }
                }
                default -> answers.append(answer(authorizer, words)).append('\n');
            }
        }
        System.out.print(answers);
    }

    private static Object answer(StandardAuthorizer authorizer, String[] words) throws Exception {
        var client = new Client(new KafkaPrincipal("User", words[1].split(":")[1]), InetAddress.getByName(words[2]));
        var operation = AclOperation.valueOf(words[3]);
        var type = ResourceType.valueOf(words[4]);
        if (words[0].equals("any")) {
            return authorizer.authorizeByResourceType(client, operation, type);
        }
        var resource = new ResourcePattern(type, words[5], PatternType.LITERAL);
        return authorizer.authorize(client, List.of(new Action(operation, resource, 1, false, false))).get(0);
    }
}

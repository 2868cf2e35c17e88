import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import javax.security.auth.callback.Callback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;

/** Logs in with the Java client: LoginDriver FILE. The README beside this directory describes the file and the answer. */
public final class LoginDriver {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<String, String> MODULES = Map.of(
        "PLAIN", "plain.PlainLoginModule", "OAUTHBEARER", "oauthbearer.OAuthBearerLoginModule");

    /** Claims to be valid, so that the node sees an expired token too. */
    private record Token(String value) implements OAuthBearerToken {
        public Set<String> scope() { return Set.of(); }
        public long lifetimeMs() { return System.currentTimeMillis() + 3_600_000; }
        public String principalName() { return "user"; }
        public Long startTimeMs() { return null; }
    }

    /** Takes the password of the login module for its token. */
    public static final class Tokens implements AuthenticateCallbackHandler {
        private Token token;

        public void configure(Map<String, ?> settings, String mechanism, List<AppConfigurationEntry> modules) {
            token = new Token((String) modules.get(0).getOptions().get("password"));
        }

        public void handle(Callback[] callbacks) {
            if (callbacks[0] instanceof OAuthBearerTokenCallback callback) {
                callback.token(token);
            }
        }

        public void close() {}
    }

    private static Map<String, Object> settings(JsonNode attempt) {
        Map<String, Object> settings = new HashMap<>(Map.of(
            "bootstrap.servers", attempt.get("bootstrap").asText(),
            "security.protocol", attempt.get("protocol").asText(),
            "ssl.truststore.type", "PEM",
            "ssl.truststore.location", attempt.get("ca").asText(),
            "request.timeout.ms", attempt.get("patience_ms").asInt(),
            "default.api.timeout.ms", attempt.get("patience_ms").asInt()));
        String mechanism = attempt.get("mechanism").asText();
        if (mechanism.isEmpty()) {
            settings.put("ssl.keystore.type", "PEM");
            settings.put("ssl.keystore.location", attempt.get("certificate").asText());
            return settings;
        }
        settings.put("sasl.mechanism", mechanism);
        settings.put("sasl.jaas.config", "org.apache.kafka.common.security.%s required username=\"%s\" password=\"%s\";"
            .formatted(MODULES.getOrDefault(mechanism, "scram.ScramLoginModule"), attempt.get("user").asText(),
                attempt.get("password").asText()));
        if (mechanism.equals("OAUTHBEARER")) {
            settings.put("sasl.login.callback.handler.class", Tokens.class);
        }
        return settings;
    }

    private static Map<String, Object> outcome(JsonNode attempt) throws InterruptedException {
        Admin admin = Admin.create(settings(attempt));
        try {
            return Map.of("topics", admin.listTopics().names().get());
        } catch (ExecutionException error) {
            return Map.of("error", error.getCause().toString());
        } finally {
            admin.close(Duration.ZERO);
        }
    }

    public static void main(String[] arguments) throws Exception {
        List<Callable<Map<String, Object>>> attempts = new ArrayList<>();
        JSON.readTree(new File(arguments[0])).forEach(attempt -> attempts.add(() -> outcome(attempt)));
        var threads = Executors.newCachedThreadPool();
        var ended = threads.invokeAll(attempts);
        threads.shutdown();
        List<Map<String, Object>> outcomes = new ArrayList<>();
        for (var attempt : ended) {
            outcomes.add(attempt.get());
        }
        System.out.println(JSON.writeValueAsString(outcomes));
    }
}

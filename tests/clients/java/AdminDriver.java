import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;

/** Calls every function of Kafka's own admin interface: AdminDriver NAME BOOTSTRAP. See the README. */
public final class AdminDriver {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Set<String> uncalled = new TreeSet<>();
    private final String name;
    private final TopicPartition at;
    /** Notes the name of each function that is called. */
    private final Admin admin;
    private String function;

    private AdminDriver(String name, Admin real) {
        this.name = name;
        this.at = new TopicPartition(name, 0);
        for (Method method : Admin.class.getMethods()) {
            uncalled.add(method.getName());
        }
        // These send no request.
        uncalled.removeAll(Set.of("create", "close", "metrics", "registerMetricForSubscription", "unregisterMetricFromSubscription"));
        this.admin = (Admin) Proxy.newProxyInstance(Admin.class.getClassLoader(), new Class<?>[] {Admin.class}, (self, method, arguments) -> {
            function = method.getName();
            uncalled.remove(function);
            try {
                return method.invoke(real, arguments);
            } catch (InvocationTargetException failed) {
                throw failed.getCause();
            }
        });
    }

    public static void main(String[] arguments) throws Exception {
        try (Admin real = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[1]))) {
            AdminDriver driver = new AdminDriver(arguments[0], real);
            driver.cluster();
            driver.topics();
            driver.otherGroups();
            driver.groups();
            driver.transactions();
            driver.security();
            for (String function : driver.uncalled) {
                emit(function, "", "", "it is not called");
            }
        }
    }

    private static void emit(String function, String expected, String result, String error) throws Exception {
        Map<String, String> line = new HashMap<>(Map.of("function", function, "expected", expected, "result", result));
        line.put("error", error);
        System.out.println(JSON.writeValueAsString(line));
    }

    private void call(String expected, Callable<Object> call) throws Exception {
        try {
            Object result = call.call();
            result = result instanceof KafkaFuture<?> future ? future.get() : result;
            emit(function, expected, String.valueOf(result), null);
        } catch (Exception error) {
            emit(function, expected, "", error.toString());
        }
    }

    private void cluster() throws Exception {
        call("kLaMm", () -> admin.describeCluster().clusterId());
        call("metadata.version", () -> admin.describeFeatures().featureMetadata());
        FeatureUpdate upgrade = new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE);
        call("!InvalidUpdateVersion", () -> admin.updateFeatures(Map.of("no.such.feature", upgrade)).all());
        call("leaderId=1", () -> admin.describeMetadataQuorum().quorumInfo());
        Set<RaftVoterEndpoint> endpoints = Set.of(new RaftVoterEndpoint("CONTROLLER", "127.0.0.1", 1));
        // Node 1 is a voter already, so the address is not used.
        call("!DuplicateVoter", () -> admin.addRaftVoter(1, Uuid.randomUuid(), endpoints).all());
        call("!VoterNotFound", () -> admin.removeRaftVoter(9, Uuid.randomUuid()).all());
        call("!BrokerIdNotRegistered", () -> admin.unregisterBroker(9).all());
        call("!still votes", () -> admin.unregisterController(1).all());
        call("!Telemetry is not enabled", () -> admin.clientInstanceId(Duration.ZERO));
        call("[]", () -> admin.listClientMetricsResources().all());
        call(name + "-0", () -> admin.describeLogDirs(List.of(1)).allDescriptions());
        TopicPartitionReplica replica = new TopicPartitionReplica(name, 0, 1);
        call("currentReplicaLogDir=/", () -> admin.describeReplicaLogDirs(List.of(replica)).all());
        call("!LogDirNotFound", () -> admin.alterReplicaLogDirs(Map.of(replica, "/none")).all());
    }

    private void topics() throws Exception {
        String topic = name + "-new";
        call("1", () -> admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).numPartitions(topic));
        call("", () -> admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3))).all());
        call("partition=2", () -> admin.describeTopics(List.of(topic)).allTopicNames());
        call(topic, () -> admin.listTopics().names());
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        AlterConfigOp set = new AlterConfigOp(new ConfigEntry("retention.ms", "1234567"), AlterConfigOp.OpType.SET);
        call("", () -> admin.incrementalAlterConfigs(Map.of(resource, List.of(set))).all());
        call("1234567", () -> admin.describeConfigs(List.of(resource)).all());
        call(topic, () -> admin.listConfigResources().all());
        call("", () -> admin.deleteTopics(List.of(topic)).all());
        call("!ElectionNotNeeded", () -> admin.electLeaders(ElectionType.PREFERRED, Set.of(at)).all());
        call("", () -> admin.alterPartitionReassignments(Map.of(at, Optional.of(new NewPartitionReassignment(List.of(1))))).all());
        call("{}", () -> admin.listPartitionReassignments().reassignments());
        call("", () -> admin.deleteRecords(Map.of(at, RecordsToDelete.beforeOffset(2))).all());
        call("offset=2", () -> admin.listOffsets(Map.of(at, OffsetSpec.earliest())).all());
    }

    private void groups() throws Exception {
        call(name, () -> admin.listGroups().all());
        call(name, () -> admin.listConsumerGroups().all());
        call("Empty", () -> admin.describeConsumerGroups(List.of(name)).all());
        call("Empty", () -> admin.describeClassicGroups(List.of(name)).all());
        call("", () -> admin.alterConsumerGroupOffsets(name, Map.of(at, new OffsetAndMetadata(7))).all());
        call("offset=7", () -> admin.listConsumerGroupOffsets(name).all());
        var member = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("none")));
        call("!UnknownMemberId", () -> admin.removeMembersFromConsumerGroup(name, member).all());
        call("", () -> admin.deleteConsumerGroupOffsets(name + "-other", Set.of(at)).all());
        call("", () -> admin.deleteConsumerGroups(List.of(name)).all());
    }

    /** Share groups and Streams groups. Some of their functions use the requests of consumer groups. */
    private void otherGroups() throws Exception {
        String group = name + "-streams";
        call("!GroupIdNotFound", () -> admin.describeStreamsGroups(List.of(group)).all());
        call("", () -> admin.alterStreamsGroupOffsets(group, Map.of(at, new OffsetAndMetadata(7))).all());
        call("offset=7", () -> admin.listStreamsGroupOffsets(Map.of(group, new ListStreamsGroupOffsetsSpec())).all());
        call("", () -> admin.deleteStreamsGroupOffsets(group, Set.of(at)).all());
        call("!GroupIdNotFound", () -> admin.deleteStreamsGroups(List.of("none")).all());
        String workers = name + "-share";
        call("", () -> admin.alterShareGroupOffsets(workers, Map.of(at, 7L)).all());
        call("Empty", () -> admin.describeShareGroups(List.of(workers)).all());
        call("startOffset=7", () -> admin.listShareGroupOffsets(Map.of(workers, new ListShareGroupOffsetsSpec())).all());
        call("", () -> admin.deleteShareGroupOffsets(workers, Set.of(name)).all());
        call("", () -> admin.deleteShareGroups(List.of(workers)).all());
    }

    private void transactions() throws Exception {
        call(name, () -> admin.listTransactions().all());
        call("1", () -> admin.fenceProducers(List.of(name)).epochId(name));
        call("", () -> admin.forceTerminateTransaction(name).result());
        call("producerEpoch=2", () -> admin.describeTransactions(List.of(name)).all());
        call("activeProducers", () -> admin.describeProducers(List.of(at)).all());
        call("", () -> admin.abortTransaction(new AbortTransactionSpec(at, 999, (short) 0, 0)).all());
    }

    private void security() throws Exception {
        AclBinding acl = new AclBinding(
            new ResourcePattern(ResourceType.TOPIC, name, PatternType.LITERAL),
            new AccessControlEntry("User:" + name, "*", AclOperation.READ, AclPermissionType.ALLOW));
        call("", () -> admin.createAcls(List.of(acl)).all());
        call("User:" + name, () -> admin.describeAcls(acl.toFilter()).values());
        call("User:" + name, () -> admin.deleteAcls(List.of(acl.toFilter())).all());
        var credential = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4321);
        call("", () -> admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(name, credential, "password"))).all());
        call("4321", () -> admin.describeUserScramCredentials(List.of(name)).all());
        var rate = new ClientQuotaAlteration.Op("producer_byte_rate", 4321.0);
        var quota = new ClientQuotaAlteration(new ClientQuotaEntity(Map.of("user", name)), List.of(rate));
        call("", () -> admin.alterClientQuotas(List.of(quota)).all());
        var filter = ClientQuotaFilter.contains(List.of(ClientQuotaFilterComponent.ofEntity("user", name)));
        call("4321", () -> admin.describeClientQuotas(filter).entities());
        // Tokens are for users that have logged in.
        String anonymous = "!UnsupportedByAuthentication";
        call(anonymous, () -> admin.createDelegationToken().delegationToken());
        call(anonymous, () -> admin.renewDelegationToken(new byte[64]).expiryTimestamp());
        call(anonymous, () -> admin.expireDelegationToken(new byte[64]).expiryTimestamp());
        call(anonymous, () -> admin.describeDelegationToken().delegationTokens());
    }
}

import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.REJECT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RENEW;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.GroupAuthorizationException;
import org.apache.kafka.common.errors.InvalidRecordStateException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs scenarios of Java's share consumer side by side: ShareScenarios BOOTSTRAP NAME...
 *
 * <p>Each has a topic and a group of its name, and prints "ok NAME" or "failed NAME: REASON". The brokers must allow locks
 * of three seconds, and have an authorizer that allows access to resources without ACLs.
 */
public final class ShareScenarios {
    private static final Duration PATIENCE = Duration.ofSeconds(90);
    private static final Duration POLL = Duration.ofMillis(100);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();

    private static String bootstrap;
    private static Admin admin;
    private static KafkaProducer<String, String> producer;

    private final String name;

    private ShareScenarios(String name) {
        this.name = name;
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        if (arguments[1].equals("--crash")) {
            ShareScenarios scenario = new ShareScenarios(arguments[2]);
            scenario.next(scenario.consumer());
            Runtime.getRuntime().halt(0);
        }
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
        producer = producer(Map.of());
        List<Future<String>> results = new ArrayList<>();
        for (String name : List.of(arguments).subList(1, arguments.length)) {
            results.add(THREADS.submit(() -> new ShareScenarios(name).report()));
        }
        for (Future<String> result : results) {
            System.out.println(result.get());
        }
        System.exit(0);
    }

    private String report() {
        try {
            switch (name) {
                case "accept" -> accept();
                case "release" -> release();
                case "reject" -> reject();
                case "renew" -> renew();
                case "expiry" -> expiry();
                case "crash" -> crash();
                case "poison" -> poison();
                case "crowd" -> crowd();
                case "slow" -> slow();
                case "transactions" -> transactions();
                case "delay" -> delay();
                case "postponed" -> postponed();
                case "scattered" -> scattered();
                case "latest" -> latest();
                case "deleted" -> deleted();
                case "forbidden" -> forbidden();
                case "quota" -> quota();
                default -> throw new IllegalArgumentException("there is no such scenario");
            }
            return "ok " + name;
        } catch (Exception | AssertionError failure) {
            failure.printStackTrace();
            return "failed " + name + ": " + failure;
        }
    }

    /** The default consumer accepts the records of a poll with its next poll, and at its end. */
    private void accept() throws Exception {
        create(3, Map.of());
        produce(3_000);
        List<String> values = new ArrayList<>();
        try (var consumer = consumer(Map.of())) {
            until(() -> {
                consumer.poll(POLL).forEach(record -> values.add(record.value()));
                return values.size() >= 3_000;
            });
            commit(consumer);
        }
        check(List.of(3_000, 3_000), List.of(values.size(), Set.copyOf(values).size()));
        awaitNoLag();
    }

    private void release() throws Exception {
        create(1, Map.of());
        produce(2);
        try (var consumer = consumer()) {
            var seen = process(consumer, 4, record -> record.offset() == 0 && count(record) < 3 ? RELEASE : ACCEPT);
            check(List.of("0#1", "0#2", "0#3", "1#1"), seen);
        }
        awaitNoLag();
    }

    private void reject() throws Exception {
        createWithDeadLetters();
        produce(3);
        try (var consumer = consumer()) {
            check(List.of("0#1", "1#1", "2#1"), process(consumer, 3, record -> record.offset() == 1 ? REJECT : ACCEPT));
        }
        awaitNoLag();
        check(List.of("1", "1", "1"), deadLetter());
    }

    /** A member that renews keeps its record for longer than two locks, while another one asks for it. */
    private void renew() throws Exception {
        create(1, Map.of("share.record.lock.duration.ms", "4000"));
        produce(1);
        try (var holder = consumer(); var rival = consumer()) {
            var record = next(holder);
            check(Optional.of(4_000), holder.acquisitionLockTimeoutMs());
            long end = System.nanoTime() + Duration.ofSeconds(9).toNanos();
            while (System.nanoTime() < end) {
                holder.acknowledge(record, RENEW);
                commit(holder);
                record = next(holder);
                check(1, count(record));
                check(0, rival.poll(POLL).count());
            }
            holder.acknowledge(record, ACCEPT);
            commit(holder);
        }
        awaitNoLag();
    }

    private void expiry() throws Exception {
        create(1, Map.of("share.record.lock.duration.ms", "3000"));
        produce(1);
        try (var slow = consumer(); var rival = consumer()) {
            var record = next(slow);
            var again = next(rival);
            slow.acknowledge(record, ACCEPT);
            check(InvalidRecordStateException.class, failure(slow).orElseThrow().getClass());
            if (count(again) != 2) {
                // The slow member had begun another fetch, and got the second delivery itself.
                check(List.of(2, 3), List.of(count(next(slow)), count(again)));
            }
        }
    }

    /** The records of a process that dies come again long before their lock would expire. */
    private void crash() throws Exception {
        create(1, Map.of("share.record.lock.duration.ms", "60000"));
        produce(1);
        String java = ProcessHandle.current().info().command().orElseThrow();
        String classes = System.getProperty("java.class.path");
        var command = List.of(java, "-XX:TieredStopAtLevel=1", "-cp", classes, "ShareScenarios", bootstrap, "--crash", name);
        check(0, new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start().waitFor());
        long died = System.nanoTime();
        try (var consumer = consumer()) {
            check(List.of("0#2"), process(consumer, 1, record -> ACCEPT));
        }
        check(true, System.nanoTime() - died < Duration.ofSeconds(45).toNanos());
        awaitNoLag();
    }

    /** Each poll that has record 5 fails as a whole. Only that record becomes a dead letter. */
    private void poison() throws Exception {
        createWithDeadLetters();
        produce(8);
        Set<Long> accepted = ConcurrentHashMap.newKeySet();
        List<Integer> deliveries = new ArrayList<>();
        try (var consumer = consumer()) {
            until(() -> {
                List<ConsumerRecord<String, String>> records = new ArrayList<>();
                consumer.poll(POLL).forEach(records::add);
                var poison = records.stream().filter(record -> record.offset() == 5).findAny();
                poison.ifPresent(record -> deliveries.add(count(record)));
                records.forEach(record -> consumer.acknowledge(record, poison.isPresent() ? RELEASE : ACCEPT));
                records.stream().filter(record -> poison.isEmpty()).forEach(record -> accepted.add(record.offset()));
                commit(consumer);
                return accepted.size() == 7 && deliveries.size() == 5;
            });
        }
        check(List.of(1, 2, 3, 4, 5), deliveries);
        awaitNoLag();
        check(List.of("5", "5", "5"), deadLetter());
    }

    /** Four members on one partition all get records, and no record comes twice. */
    private void crowd() throws Exception {
        create(1, Map.of());
        Set<Integer> served = ConcurrentHashMap.newKeySet();
        Set<Long> offsets = ConcurrentHashMap.newKeySet();
        Future<Integer> produced = THREADS.submit(() -> {
            int sent = 0;
            for (long end = System.nanoTime() + PATIENCE.toNanos(); served.size() < 4 && System.nanoTime() < end; sent += 10) {
                produce(10);
                Thread.sleep(20);
            }
            return sent;
        });
        List<Future<?>> members = new ArrayList<>();
        for (int number : List.of(0, 1, 2, 3)) {
            members.add(THREADS.submit(() -> {
                try (var consumer = consumer(Map.of("share.acquire.mode", "record_limit", "max.poll.records", "3"))) {
                    until(() -> {
                        var records = consumer.poll(POLL);
                        check(true, records.count() <= 3);
                        for (var record : records) {
                            check(true, offsets.add(record.offset()));
                            served.add(number);
                        }
                        commit(consumer);
                        return produced.isDone() && offsets.size() == result(produced);
                    });
                }
            }));
        }
        members.forEach(ShareScenarios::result);
        check(4, served.size());
        awaitNoLag();
    }

    /** Three workers with the default settings share the jobs of one batch. One alone would need longer than its locks last. */
    private void slow() throws Exception {
        create(1, Map.of("klamm.share.member.max.record.locks", "2", "share.record.lock.duration.ms", "15000"));
        Set<Long> done = ConcurrentHashMap.newKeySet();
        List<Future<Integer>> workers = new ArrayList<>();
        for (int number = 0; number < 3; number++) {
            workers.add(THREADS.submit(() -> {
                int jobs = 0;
                try (var consumer = consumer(Map.of())) {
                    for (long end = System.nanoTime() + PATIENCE.toNanos(); done.size() < 100 && System.nanoTime() < end; ) {
                        for (var record : consumer.poll(POLL)) {
                            Thread.sleep(200);
                            check(true, done.add(record.offset()));
                            jobs++;
                        }
                    }
                    commit(consumer);
                }
                return jobs;
            }));
        }
        until(this::hasMembers);
        until(() -> {
            var members = result(admin.describeShareGroups(List.of(name)).all()).get(name).members().stream();
            return members.filter(member -> !member.assignment().topicPartitions().isEmpty()).count() == 3;
        });
        try (var lingering = producer(Map.of("linger.ms", "60000"))) {
            for (int number = 0; number < 100; number++) {
                lingering.send(new ProducerRecord<>(name, "job"));
            }
        }
        List<Integer> shares = workers.stream().map(ShareScenarios::result).toList();
        check(List.of(), shares.stream().filter(jobs -> jobs < 20).toList());
        check(100, done.size());
        awaitNoLag();
    }

    private void transactions() throws Exception {
        create(1, Map.of("share.isolation.level", "read_committed"));
        try (var transactional = producer(Map.of("transactional.id", name))) {
            transactional.initTransactions();
            for (String outcome : List.of("aborted", "committed")) {
                transactional.beginTransaction();
                transactional.send(new ProducerRecord<>(name, outcome)).get();
                if (outcome.equals("aborted")) {
                    transactional.abortTransaction();
                } else {
                    transactional.commitTransaction();
                }
            }
        }
        try (var consumer = consumer()) {
            check(List.of("2#1"), process(consumer, 1, record -> ACCEPT));
            until(() -> consumer.poll(POLL).isEmpty() && lag() == 0);
        }
    }

    /** A record with a due time lets the next one pass, and a released record waits for its backoff. */
    private void delay() throws Exception {
        create(1, Map.of("klamm.share.delivery.delay.max.ms", "60000", "klamm.share.retry.backoff.ms", "500"));
        produce(1);
        try (var consumer = consumer()) {
            consumer.acknowledge(next(consumer), RELEASE);
            long released = System.currentTimeMillis();
            check(List.of("0#2"), process(consumer, 1, record -> ACCEPT));
            check(true, System.currentTimeMillis() >= released + 500);

            long due = System.currentTimeMillis() + 5_000;
            var later = new ProducerRecord<String, String>(name, "later");
            later.headers().add("klamm-deliver-at", Long.toString(due).getBytes(StandardCharsets.UTF_8));
            producer.send(later);
            produce(1);
            check(List.of("2#1"), process(consumer, 1, record -> ACCEPT));
            check(List.of("1#1"), process(consumer, 1, record -> ACCEPT));
            check(true, System.currentTimeMillis() >= due);
        }
        awaitNoLag();
    }

    /** The group's delay counts from the timestamp of a record. */
    private void postponed() throws Exception {
        create(1, Map.of("klamm.share.delivery.delay.ms", "3000"));
        producer.send(new ProducerRecord<>(name, 0, System.currentTimeMillis() - 3_000, null, "old")).get();
        try (var consumer = consumer()) {
            check(List.of("0#1"), process(consumer, 1, record -> ACCEPT));
            long produced = System.currentTimeMillis();
            produce(1);
            check(List.of("1#1"), process(consumer, 1, record -> ACCEPT));
            check(true, System.currentTimeMillis() >= produced + 3_000);
        }
        awaitNoLag();
    }

    /** Most records of each batch wait, so the broker sends trimmed batches. */
    private void scattered() throws Exception {
        create(1, Map.of("klamm.share.delivery.delay.max.ms", "3600000"));
        byte[] later = Long.toString(System.currentTimeMillis() + 3_600_000).getBytes();
        try (var batching = producer(Map.of("linger.ms", "60000"))) {
            for (int number = 0; number < 30; number++) {
                var record = new ProducerRecord<String, String>(name, "job");
                if (number % 7 != 3) {
                    record.headers().add("klamm-deliver-at", later);
                }
                batching.send(record);
                if (number % 10 == 9) {
                    batching.flush();
                }
            }
        }
        try (var consumer = consumer()) {
            check(List.of("10#1", "17#1", "24#1", "3#1"), process(consumer, 4, record -> ACCEPT));
        }
        until(() -> lag() == 26);
    }

    /** A group that has acknowledged nothing gets what was written while it had no member. Kafka skips these records. */
    private void latest() throws Exception {
        admin.createTopics(List.of(new NewTopic(name, Optional.of(1), Optional.empty()))).all().get();
        produce(1);
        try (var first = consumer()) {
            until(() -> {
                check(0, first.poll(POLL).count());
                return hasMembers() && lag() == 0;
            });
        }
        produce(2);
        try (var second = consumer()) {
            check(List.of("1#1", "2#1"), process(second, 2, record -> ACCEPT));
        }
    }

    /** Kafka also delivers the deleted records of the batch with the log start. */
    private void deleted() throws Exception {
        create(1, Map.of());
        try (var batching = producer(Map.of("linger.ms", "60000"))) {
            for (int number = 0; number < 5; number++) {
                batching.send(new ProducerRecord<>(name, "job"));
            }
        }
        admin.deleteRecords(Map.of(new TopicPartition(name, 0), RecordsToDelete.beforeOffset(3))).all().get();
        try (var consumer = consumer()) {
            check(List.of("3#1", "4#1"), process(consumer, 2, record -> ACCEPT));
        }
        awaitNoLag();
    }

    /** A member that is at work loses its access to the topic, and then another one to the group. */
    private void forbidden() throws Exception {
        create(1, Map.of());
        check(TopicAuthorizationException.class, failureWithoutRead(ResourceType.TOPIC).getClass());
        check(GroupAuthorizationException.class, failureWithoutRead(ResourceType.GROUP).getClass());
    }

    private AuthorizationException failureWithoutRead(ResourceType type) throws Exception {
        var entry = new AccessControlEntry("User:*", "*", AclOperation.DESCRIBE, AclPermissionType.ALLOW);
        var onlyDescribe = new AclBinding(new ResourcePattern(type, name, PatternType.LITERAL), entry);
        // The leader may not know yet that the last ACL is gone.
        until(() -> {
            try (var writer = producer(Map.of())) {
                return writer.send(new ProducerRecord<>(name, "job")).get() != null;
            } catch (ExecutionException | InterruptedException failure) {
                return false;
            }
        });
        var consumer = consumer();
        process(consumer, 1, record -> ACCEPT);
        admin.createAcls(List.of(onlyDescribe)).all().get();
        try {
            until(() -> !consumer.poll(POLL).isEmpty());
            throw new AssertionError("a record came");
        } catch (AuthorizationException failure) {
            return failure;
        } finally {
            admin.deleteAcls(List.of(onlyDescribe.toFilter())).all().get();
            consumer.close(Duration.ZERO);
        }
    }

    private void quota() throws Exception {
        create(1, Map.of());
        var client = new ClientQuotaEntity(Map.of(ClientQuotaEntity.CLIENT_ID, name));
        var limit = new ClientQuotaAlteration.Op("consumer_byte_rate", 10_000.0);
        admin.alterClientQuotas(List.of(new ClientQuotaAlteration(client, List.of(limit)))).all().get();
        try (var consumer = consumer(Map.of("client.id", name))) {
            until(() -> {
                produce(500);
                consumer.poll(POLL);
                var metrics = consumer.metrics().values().stream();
                return metrics.anyMatch(it -> it.metricName().name().equals("fetch-throttle-time-max") && (double) it.metricValue() > 0);
            });
        }
    }

    private boolean hasMembers() {
        var groups = result(admin.listGroups().all()).stream();
        return groups.anyMatch(group -> group.groupId().equals(name) && group.groupState().equals(Optional.of(GroupState.STABLE)));
    }

    private void create(int partitions, Map<String, String> settings) throws Exception {
        admin.createTopics(List.of(new NewTopic(name, Optional.of(partitions), Optional.empty()))).all().get();
        configure(settings);
    }

    private void configure(Map<String, String> settings) throws Exception {
        List<AlterConfigOp> changes = new ArrayList<>();
        Map<String, String> all = new HashMap<>(settings);
        all.put("share.auto.offset.reset", "earliest");
        all.forEach((key, value) -> changes.add(new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET)));
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), changes)).all().get();
    }

    private void createWithDeadLetters() throws Exception {
        var topic = new NewTopic("dlq." + name, Optional.of(1), Optional.empty());
        admin.createTopics(List.of(topic.configs(Map.of("errors.deadletterqueue.group.enable", "true")))).all().get();
        create(1, Map.of("errors.deadletterqueue.topic.name", topic.name(), "errors.deadletterqueue.copy.record.enable", "true"));
    }

    /** The value, the offset and the delivery count of the only dead letter. */
    private List<String> deadLetter() throws Exception {
        ShareScenarios reader = new ShareScenarios("dlq." + name);
        reader.configure(Map.of());
        try (var consumer = reader.consumer()) {
            var letter = reader.next(consumer);
            Function<String, String> header =
                key -> new String(letter.headers().lastHeader("__dlq.errors." + key).value(), StandardCharsets.UTF_8);
            return List.of(letter.value(), header.apply("offset"), header.apply("delivery.count"));
        }
    }

    private static KafkaProducer<String, String> producer(Map<String, String> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Writes the numbers from 0 on. */
    private void produce(int count) {
        List<Future<?>> sent = new ArrayList<>();
        for (int number = 0; number < count; number++) {
            sent.add(producer.send(new ProducerRecord<>(name, Integer.toString(number), Integer.toString(number))));
        }
        sent.forEach(ShareScenarios::result);
    }

    private KafkaShareConsumer<String, String> consumer() {
        return consumer(Map.of("share.acknowledgement.mode", "explicit"));
    }

    private KafkaShareConsumer<String, String> consumer(Map<String, String> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "group.id", name));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name));
        return consumer;
    }

    /** The only record of the next poll that has any. */
    private ConsumerRecord<String, String> next(KafkaShareConsumer<String, String> consumer) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        until(() -> {
            consumer.poll(POLL).forEach(records::add);
            return !records.isEmpty();
        });
        check(1, records.size());
        return records.get(0);
    }

    /** Acknowledges at least this many deliveries, and returns them as OFFSET#COUNT, sorted. */
    private List<String> process(
            KafkaShareConsumer<String, String> consumer, int deliveries, Function<ConsumerRecord<String, String>, AcknowledgeType> decide) {
        List<String> seen = new ArrayList<>();
        until(() -> {
            for (var record : consumer.poll(POLL)) {
                seen.add(record.offset() + "#" + count(record));
                consumer.acknowledge(record, decide.apply(record));
            }
            commit(consumer);
            return seen.size() >= deliveries;
        });
        return seen.stream().sorted().toList();
    }

    private static int count(ConsumerRecord<String, String> record) {
        return record.deliveryCount().orElseThrow();
    }

    private static Optional<KafkaException> failure(KafkaShareConsumer<String, String> consumer) {
        return consumer.commitSync().values().stream().flatMap(Optional::stream).findAny();
    }

    private static void commit(KafkaShareConsumer<String, String> consumer) {
        check(Optional.empty(), failure(consumer));
    }

    /** A partition without a start offset counts as 1, and so does a group without partitions. */
    private long lag() {
        var offsets = admin.listShareGroupOffsets(Map.of(name, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(name);
        var partitions = result(offsets).values();
        return partitions.isEmpty() ? 1 : partitions.stream().mapToLong(info -> info == null ? 1 : info.lag().orElse(1L)).sum();
    }

    private void awaitNoLag() {
        until(() -> lag() == 0);
    }

    private static void until(BooleanSupplier condition) {
        for (long end = System.nanoTime() + PATIENCE.toNanos(); !condition.getAsBoolean(); ) {
            if (System.nanoTime() > end) {
                throw new AssertionError("a condition did not hold within " + PATIENCE);
            }
        }
    }

    private static <T> T result(Future<T> future) {
        try {
            return future.get();
        } catch (Exception failure) {
            throw new AssertionError(failure);
        }
    }

    private static void check(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }
}

//! Every difference between what Kafka's tools print against Kafka and against Klamm, with its reason.

/// Lines that only one of the two has, and why.
#[derive(Debug)]
pub(crate) struct Difference {
    /// The steps that may show it, as patterns between blanks.
    pub(crate) steps: &'static str,
    /// Patterns of lines that only Kafka has.
    pub(crate) kafka: &'static [&'static str],
    /// Patterns of lines that only Klamm has.
    pub(crate) klamm: &'static [&'static str],
    /// Why, as a sentence without its stop.
    pub(crate) why: &'static str,
}

const WORDS: &str = "the error code is the same; only the text differs";
const SAFE_REPLICATION: &str = "by default, one lost disk loses no acknowledged record";

/// All differences. Remove those that no longer occur.
pub(crate) const DIFFERENCES: &[Difference] = &[
    Difference {
        steps: "config-defaults-first",
        kafka: &[" min.insync.replicas=1 *"],
        klamm: &[],
        why: "eligible leader replicas are always on and need no setting of the cluster for it",
    },
    Difference {
        steps: "topic-describe-first",
        kafka: &[
            "Topic: orders\tTopicId: ID\tPartitionCount: 3\tReplicationFactor: 3\tConfigs: min.insync.replicas=1",
        ],
        klamm: &["Topic: orders\tTopicId: ID\tPartitionCount: 3\tReplicationFactor: 3\tConfigs:"],
        why: "Kafka's setting of the cluster, as above, shows with every topic",
    },
    Difference {
        steps: "topic-describe-overrides",
        kafka: &["Topic: default\tTopicId: ID\tPartitionCount: 1\tReplicationFactor: 1\t*"],
        klamm: &["Topic: default\tTopicId: ID\tPartitionCount: 1\tReplicationFactor: 3\t*"],
        why: SAFE_REPLICATION,
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[" default.replication.factor=1 *"],
        klamm: &[" default.replication.factor=3 *"],
        why: SAFE_REPLICATION,
    },
    Difference {
        steps: "config-topic-describe-all config-defaults-in-topic config-broker-describe-all",
        kafka: &[" min.insync.replicas=1 *, DEFAULT_CONFIG:min.insync.replicas=1}"],
        klamm: &[" min.insync.replicas=1 *, DEFAULT_CONFIG:min.insync.replicas=2}"],
        why: SAFE_REPLICATION,
    },
    Difference {
        steps: "topic-create-bad-name",
        kafka: &["Error while executing topic command : Topic name is invalid: *"],
        klamm: &["Error while executing topic command : invalid topic name: *"],
        why: WORDS,
    },
    Difference {
        steps: "topic-create-too-many-replicas",
        kafka: &["Error while executing topic command : Unable to replicate the partition 9 time(s): *"],
        klamm: &[
            "Error while executing topic command : replication factor 9 exceeds the number of usable brokers (3)",
        ],
        why: WORDS,
    },
    Difference {
        steps: "topic-create-unknown-broker",
        kafka: &[
            "Error while executing topic command : The manual partition assignment includes broker 9, but no such broker is registered.",
        ],
        klamm: &["Error while executing topic command : partition 0 cannot be assigned to broker 9"],
        why: WORDS,
    },
    Difference {
        steps: "topic-alter-fewer",
        kafka: &[
            "Error while executing topic command : The topic orders currently has 5 partition(s); 2 would not be an increase.",
        ],
        klamm: &[
            "Error while executing topic command : the number of partitions must be greater than 5, but is 2",
        ],
        why: WORDS,
    },
    Difference {
        steps: "topic-alter-same",
        kafka: &["Error while executing topic command : Topic already has 5 partition(s)."],
        klamm: &[
            "Error while executing topic command : the number of partitions must be greater than 5, but is 5",
        ],
        why: WORDS,
    },
    Difference {
        steps: "config-topic-describe-all config-defaults-in-topic",
        kafka: &[],
        klamm: &[" write.caching=false *"],
        why: "acknowledged records are on disk unless a topic gives that up",
    },
    Difference {
        steps: "config-topic-describe-all config-defaults-in-topic",
        kafka: &[],
        klamm: &[" confluent.*", " klamm.value.schema.decoding=false *"],
        why: "brokers can validate schemas, with the settings of Confluent's brokers",
    },
    Difference {
        steps: "config-topic-add-unknown",
        kafka: &["! *InvalidConfigurationException: Unknown topic config name: no.such"],
        klamm: &["! *InvalidConfigurationException: invalid setting: unknown setting no.such"],
        why: WORDS,
    },
    Difference {
        steps: "config-topic-add-bad",
        kafka: &[
            "! *InvalidConfigurationException: Invalid value soon for configuration retention.ms: Not a number of type LONG",
        ],
        klamm: &[
            "! *InvalidConfigurationException: invalid setting: retention.ms cannot be \"soon\": it must be at least -1",
        ],
        why: WORDS,
    },
    Difference {
        steps: "config-topic-add-out-of-range",
        kafka: &[
            "! *InvalidConfigurationException: Invalid value -2 for configuration retention.ms: Value must be at least -1",
        ],
        klamm: &[
            "! *InvalidConfigurationException: invalid setting: retention.ms cannot be \"-2\": it must be at least -1",
        ],
        why: WORDS,
    },
    Difference {
        steps: "config-topic-add-to-unknown",
        kafka: &["! *UnknownTopicOrPartitionException: The topic 'nowhere' does not exist."],
        klamm: &["! *UnknownTopicOrPartitionException: the topic does not exist"],
        why: WORDS,
    },
    Difference {
        steps: "config-broker-add-static",
        kafka: &["! *InvalidRequestException: Cannot update these configs dynamically: [node.id]"],
        klamm: &["! *InvalidConfigurationException: invalid setting: node.id cannot be set here"],
        why: "the controller checks every setting by one rule, and answers with one code",
    },
    Difference {
        steps: "config-broker-add-bad",
        kafka: &[
            "! *InvalidRequestException: Invalid value few for configuration log.cleaner.threads: Not a number of type INT",
        ],
        klamm: &[
            "! *InvalidConfigurationException: invalid setting: log.cleaner.threads cannot be \"few\": it must be from 0 to 2147483647",
        ],
        why: "as above",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[" broker.heartbeat.interval.ms=2000 *", " broker.session.timeout.ms=9000 *"],
        klamm: &[" broker.heartbeat.interval.ms=500 *", " broker.session.timeout.ms=3000 *"],
        why: "failures are found sooner",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[" socket.listen.backlog.size=50 *"],
        klamm: &[" socket.listen.backlog.size=4096 *"],
        why: "a connection beyond the backlog waits a second, as when a large group reconnects",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[" broker.id=1 *"],
        klamm: &[" broker.id=-1 *"],
        why: "`broker.id` is only read where `node.id` is not set; Kafka fills it in",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[
            " log.dir=/tmp/kafka-logs *",
            " log.dirs={data1} *synonyms={STATIC_BROKER_CONFIG:log.dirs={data1}}",
        ],
        klamm: &[
            " log.dir=/tmp/klamm-logs *",
            " log.dirs={data1} *synonyms={STATIC_BROKER_CONFIG:log.dirs={data1}, DEFAULT_CONFIG:log.dir=/tmp/klamm-logs}",
        ],
        why: "another default; `log.dir` is listed as the default of `log.dirs`",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[],
        klamm: &[
            " follower.replication.throttled.rate=9223372036854775807 *",
            " leader.replication.throttled.rate=9223372036854775807 *",
            " replica.alter.log.dirs.io.max.bytes.per.second=9223372036854775807 *",
            " allow.everyone.if.no.acl.found=false *",
            " super.users=null *",
        ],
        why: "they are settings like others; Kafka lists them only if they are set",
    },
    Difference {
        steps: "config-broker-describe-all",
        kafka: &[],
        klamm: &[" klamm.*"],
        why: "Klamm's own settings",
    },
    Difference {
        steps: "cluster-unregister-unknown",
        kafka: &["! *BrokerIdNotRegisteredException: Broker ID 99 is not currently registered"],
        klamm: &["! *BrokerIdNotRegisteredException: broker 99 is not registered"],
        why: WORDS,
    },
    Difference {
        steps: "features",
        kafka: &[
            "Feature: kraft.version SupportedMinVersion: 0 SupportedMaxVersion: 1 FinalizedVersionLevel: 0 *",
        ],
        klamm: &[
            "Feature: kraft.version SupportedMinVersion: 0 SupportedMaxVersion: 1 FinalizedVersionLevel: 1 *",
        ],
        why: "voters can always be changed; the recorded Kafka has a static quorum, and shows 1 with a dynamic one",
    },
    Difference {
        steps: "features",
        kafka: &["Feature: metadata.version *"],
        klamm: &["Feature: metadata.version *"],
        why: "Klamm's records have levels of their own; they are shown by the names that Kafka's tools know",
    },
    Difference {
        steps: "features",
        kafka: &[],
        klamm: &["Feature: klamm.acl.version *"],
        why: "ACLs for networks need brokers that all match them",
    },
    Difference {
        steps: "features",
        kafka: &[],
        klamm: &["Feature: klamm.deletion.version *"],
        why: "the trash needs nodes that all have it",
    },
    Difference {
        steps: "features",
        kafka: &[],
        klamm: &["Feature: klamm.validation.version *"],
        why: "schema validation needs brokers that all have it",
    },
    Difference {
        steps: "features",
        kafka: &[],
        klamm: &["Feature: klamm.version *"],
        why: "its level finalizes an upgrade of Klamm",
    },
    Difference {
        steps: "share-consumed share-consumed-verbose",
        kafka: &["workers jobs 0 0 0", "workers jobs 0 0 0 0"],
        klamm: &["workers jobs 0 6 0", "workers jobs 0 0 6 0"],
        why: "the start offset is current; Kafka stores the one from before the last acknowledgement",
    },
    Difference {
        steps: "elect-unknown",
        kafka: &["*UnknownTopicOrPartitionException: No such topic as nowhere"],
        klamm: &["*UnknownTopicOrPartitionException: the partition does not exist"],
        why: WORDS,
    },
];

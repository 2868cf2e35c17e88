//! The table of long campaigns.

use super::work::{LongTests, Work, tests, with_nodes};

/// The last release, from which the rolling upgrade starts.
const RELEASED_COMMIT: &str = "89652d0";
/// It has the first Helm chart, an older journal format, and no ACLs for networks.
const RELEASE_0_4_0: &str = "af35dcb";

pub(super) struct Campaign {
    /// Its name for `--only`.
    pub(super) name: &'static str,
    pub(super) what: &'static str,
    /// How long it takes on two cores, without compiling.
    pub(super) minutes: u64,
    pub(super) work: Work,
}

/// In the order in which they run: those that guard against lost records come first.
pub(super) const CAMPAIGNS: &[Campaign] = &[
    Campaign {
        name: "clients",
        what: "others' clients among ten faults, with logins and in racks; Kafka Streams; Kafka's own tools",
        minutes: 7,
        work: with_nodes(
            &["chaos", "clients", "exactly_once", "kafka_tools", "interop"],
            &[
                "clients_lose_no_acknowledged_record_when_nodes_fail",
                "clients_log_in_and_do_what_they_may",
                "java_reads_from_the_replica_in_its_rack",
                "kafka_streams_counts_each_word_once_though",
                "kafkas_tools_print_what_they_print",
                "kafka_opens_our_directory",
            ],
        ),
    },
    Campaign {
        name: "stuck",
        what: "stopped thread pools, proxy restarts and slow reads, also with acks=1",
        minutes: 5,
        work: with_nodes(&["chaos"], &["stuck_nodes_are_replaced"]),
    },
    Campaign {
        name: "bursts",
        what: "bursts with acks=1 above the cap of the volumes cause no failover and no loss",
        minutes: 5,
        work: with_nodes(&["chaos"], &["bursts_do_no_harm", "a_volume_"]),
    },
    Campaign {
        name: "seeds",
        what: "100,000 simulated clusters",
        minutes: 20,
        work: Work::Simulation(&["--seeds", "100000"]),
    },
    Campaign {
        name: "twins",
        what: "300 programs of clients' calls fare no worse than on Apache Kafka, while nodes fail",
        minutes: 50,
        work: with_nodes(&["twins"], &["three_hundred_programs"]),
    },
    Campaign {
        name: "recreate",
        what: "ten groups run while a topic is recreated, also on Apache Kafka, and then undeleted",
        minutes: 5,
        work: with_nodes(&["twins"], &["a_recreated_topic_costs", "an_undelete_repeats_no"]),
    },
    Campaign {
        name: "trash",
        what: "10,000 topics are created and deleted, and an erasure is overdue",
        minutes: 5,
        work: with_nodes(
            &["tier"],
            &["deleting_and_creating_10_000_topics", "a_throttled_cleaner_is_unhealthy"],
        ),
    },
    Campaign {
        name: "churn",
        what: "3,000 short-lived topics, groups and producers leave no memory behind",
        minutes: 15,
        work: with_nodes(&["overload"], &["leave_no_memory_behind"]),
    },
    Campaign {
        name: "mirror-seeds",
        what: "10,000 simulated mirrors that stop under faults",
        minutes: 2,
        work: Work::Simulation(&["--mirrors", "--seeds", "10000"]),
    },
    Campaign {
        name: "detection-seeds",
        what: "10,000 simulated faults among slow nodes on slow links",
        minutes: 2,
        work: Work::Simulation(&["--detection", "--seeds", "10000"]),
    },
    Campaign {
        name: "mistake-seeds",
        what: "10,000 simulated sequences of operators' mistakes",
        minutes: 2,
        work: Work::Simulation(&["--mistakes", "--seeds", "10000"]),
    },
    Campaign {
        name: "long-simulations",
        what: "those sequences find the known bugs that delete records; 300 brokers lose a rack",
        minutes: 4,
        work: tests("klamm-sim", &["seeds"], &["catches_the_mutants_of_deletion", "rack_among_300"]),
    },
    Campaign {
        name: "crashes",
        what: "every state that a power cut can leave of a log",
        minutes: 20,
        work: tests("klamm-log", &["storage"], &["crash_enumeration_full", "a_crash_at_every_step"]),
    },
    Campaign {
        name: "model",
        what: "the states of the replication model, and many seeds of it",
        minutes: 30,
        work: tests(
            "klamm-replica",
            &["replica"],
            &["two_brokers", "one_required", "three_brokers", "no_seed_of_many"],
        ),
    },
    Campaign {
        name: "share-seeds",
        what: "3,000 simulated share groups",
        minutes: 5,
        work: tests("klamm-coordinator", &["simulations"], &["with_many_seeds"]),
    },
    Campaign {
        name: "waiting-records",
        what: "a million delayed records of a share group, each with its own due time",
        minutes: 1,
        work: tests("klamm-coordinator", &["simulations"], &["a_million_waiting_records"]),
    },
    Campaign {
        name: "brokers",
        what: "brokers in one process that crash again and again",
        minutes: 5,
        work: tests("klamm-broker", &["broker"], &["survive_many_lives"]),
    },
    Campaign {
        name: "faults",
        what: "400 kills, pauses and wiped disks under four clients",
        minutes: 30,
        work: with_nodes(&["chaos"], &["four_hundred_faults"]),
    },
    Campaign {
        name: "mixed-faults",
        what: "every kind of fault in one cluster, with transactions in a compacted topic",
        minutes: 20,
        work: with_nodes(&["chaos"], &["after_every_kind_of_fault"]),
    },
    Campaign {
        name: "damage",
        what: "flipped bits, lost and shortened segments among kills and pauses",
        minutes: 5,
        work: with_nodes(&["chaos"], &["damaged_files_among"]),
    },
    Campaign {
        name: "power-cuts",
        what: "50 power cuts under four clients",
        minutes: 10,
        work: with_nodes(&["chaos"], &["fifty_power_cuts", "when_the_power_fails"]),
    },
    Campaign {
        name: "upgrade",
        what: "a rolling upgrade from the last release, with faults and a downgrade",
        minutes: 3,
        work: Work::Upgrade(
            RELEASED_COMMIT,
            LongTests { package: "klamm-tests", programs: &["chaos"], names: &["rolling_upgrade"] },
        ),
    },
    Campaign {
        name: "upgrade-0.4",
        what: "the same from 0.4.0, also with mirrors and ACLs",
        minutes: 4,
        work: Work::Upgrade(
            RELEASE_0_4_0,
            LongTests {
                package: "klamm-tests",
                programs: &["chaos", "mirror", "security"],
                names: &["rolling_upgrade"],
            },
        ),
    },
    Campaign {
        name: "transactions",
        what: "copy jobs in 300 faults, and when the quorum is lost",
        minutes: 17,
        work: with_nodes(&["exactly_once"], &["three_hundred_faults", "when_the_quorum_is_lost"]),
    },
    Campaign {
        name: "absences",
        what: "replicas that are away while their topic is compacted; a growing transaction log",
        minutes: 5,
        work: with_nodes(
            &["exactly_once"],
            &["away_in_turn", "before_a_removed_tombstone", "grows_with_the_coordinators"],
        ),
    },
    Campaign {
        name: "quiet-log",
        what: "a healthy cluster under load logs no warning",
        minutes: 1,
        work: tests("klamm", &["commands"], &["logs_no_warning"]),
    },
    Campaign {
        name: "frameworks",
        what: "Flink, Spark and Kafka Connect while nodes and their jobs are killed",
        minutes: 5,
        work: with_nodes(
            &["exactly_once"],
            &["flink_copies_exactly_once", "spark_reads_exactly_once", "kafka_connect_copies"],
        ),
    },
    Campaign {
        name: "connectors",
        what: "in the console, connectors of Connect 3.9 are mended and rewound, and show no secret",
        minutes: 1,
        work: with_nodes(&["console"], &["connect_3_9_is_managed"]),
    },
    Campaign {
        name: "sign-on",
        what: "people use the console behind nginx, and sign on with oauth2-proxy and Keycloak, in a browser",
        minutes: 4,
        work: with_nodes(&["console"], &["people_sign_on_with", "people_use_the_console_behind_nginx"]),
    },
    Campaign {
        name: "mirror-from-kafka",
        what: "applications move from Kafka 4.4, 3.9 and 2.8 with the mirror, while leaders and a copier are killed",
        minutes: 8,
        work: with_nodes(&["mirror"], &["applications_move_from_kafka"]),
    },
    Campaign {
        name: "reference",
        what: "twelve brokers in three racks, with all features, go through the manual's procedures; five seeds",
        minutes: 30,
        work: with_nodes(&["cluster"], &["the_reference_deployment"]),
    },
    Campaign {
        name: "there-and-back",
        what: "a Kafka with Streams, Connect, a queue, users and schemas moves in two waves and back, under kills",
        minutes: 8,
        work: with_nodes(&["mirror"], &["a_lived_in_kafka"]),
    },
    Campaign {
        name: "moving-frameworks",
        what: "Flink, Kafka Streams and the manual's reader move from Kafka",
        minutes: 3,
        work: with_nodes(
            &["exactly_once", "manual"],
            &["moves_from_kafka_with_its", "a_reader_moves_from_kafka"],
        ),
    },
    Campaign {
        name: "iceberg",
        what: "the manual's Iceberg table has each record once, while the sink's worker and nodes are killed",
        minutes: 5,
        work: with_nodes(&["manual"], &["the_iceberg_table_has"]),
    },
    Campaign {
        name: "pinot",
        what: "the manual's table of Apache Pinot has each record once, while nodes are killed",
        minutes: 3,
        work: with_nodes(&["manual"], &["the_pinot_table_has"]),
    },
    Campaign {
        name: "data-set",
        what: "220 MB of real text from librdkafka to Java",
        minutes: 2,
        work: with_nodes(&["clients"], &["sources_written_by_librdkafka"]),
    },
    Campaign {
        name: "streams-groups",
        what: "Kafka Streams with its own group protocol among kills; the same groups on Apache Kafka",
        minutes: 6,
        work: with_nodes(
            &["exactly_once", "kafka_tools"],
            &["a_streams_group_counts", "streams_groups_look"],
        ),
    },
    Campaign {
        name: "streams-seeds",
        what: "2,000 simulated Streams groups",
        minutes: 3,
        work: tests("klamm-coordinator", &[], &["many_groups_settle"]),
    },
    Campaign {
        name: "transactional-ids",
        what: "a million transactional ids cost a node at most 200 MB",
        minutes: 5,
        work: with_nodes(&["exactly_once"], &["a_million_transactional_ids"]),
    },
    Campaign {
        name: "silent-nodes",
        what: "200 pauses and 250 cuts",
        minutes: 30,
        work: with_nodes(&["chaos"], &["silent_nodes", "cut_off_in_one_direction"]),
    },
    Campaign {
        name: "networks",
        what: "cuts, a forgetful firewall and packet loss between hosts",
        minutes: 5,
        work: with_nodes(&["cluster"], &["stalls_clients_for", "loses_packets", "that_was_cut_off"]),
    },
    Campaign {
        name: "directory-moves",
        what: "replicas move between log directories under load, and their broker is killed",
        minutes: 2,
        work: with_nodes(&["cluster"], &["move_between_directories"]),
    },
    Campaign {
        name: "hung-disks",
        what: "frozen and slow disks: how long producers stall, and that saturation demotes none",
        minutes: 8,
        work: with_nodes(
            &["chaos", "cluster"],
            &["disk_is_frozen", "stalls_with_the_default", "all_are_slow"],
        ),
    },
    Campaign {
        name: "kills",
        what: "50 kills each of a broker, the active controller and a single node; securing a running cluster",
        minutes: 10,
        work: with_nodes(
            &["cluster"],
            &["fifty_brokers", "fifty_active", "fifty_times", "secured_under_load"],
        ),
    },
    Campaign {
        name: "groups",
        what: "rebalance storms, and 150 killed coordinators",
        minutes: 15,
        work: with_nodes(&["groups"], &["storms_of_members", "fifty_coordinators", "a_hundred_coordinators"]),
    },
    Campaign {
        name: "share-consumers",
        what: "Java's share consumer with expired locks, crashes and poison records; its stall when a leader is killed",
        minutes: 3,
        work: with_nodes(&["queues"], &["java_meets", "a_killed_leader_stalls"]),
    },
    Campaign {
        name: "queues",
        what: "300 faults of leaders, coordinators and members under a share group",
        minutes: 20,
        work: with_nodes(&["queues"], &["three_hundred_faults"]),
    },
    Campaign {
        name: "mirror",
        what: "a mirror between two Klamm clusters: killed leaders and copiers, wrong orders of steps, a failover",
        minutes: 4,
        work: with_nodes(
            &["mirror"],
            &[
                "the_copy_is_exact",
                "a_failover_leaves_no_reader",
                "restored_from_a_backup",
                "no_wrong_order_of_steps",
            ],
        ),
    },
    Campaign {
        name: "plans",
        what: "10,000 random clusters under the planner; one with 300,000 replicas loses a rack",
        minutes: 3,
        work: tests(
            "klamm-control",
            &["decisions"],
            &["ten_thousand_random_clusters", "a_lost_rack_of_300_000"],
        ),
    },
    Campaign {
        name: "scaling",
        what: "from three nodes to five and back among kills; 100 rolling restarts",
        minutes: 15,
        work: with_nodes(&["cluster"], &["grows_and_shrinks", "a_hundred_rolling_restarts"]),
    },
    Campaign {
        name: "large-messages",
        what: "the largest messages in each codec, under memory limits of 256 MiB, 1 GiB and 4 GiB",
        minutes: 15,
        work: with_nodes(&["overload"], &["large_messages_cause_no_oom_kill"]),
    },
    Campaign {
        name: "remedies",
        what: "each finding of `klamm why` is caused, and mended by the steps that it prints",
        minutes: 20,
        work: with_nodes(&["manual"], &["the_remedies_of_all_other_findings"]),
    },
    Campaign {
        name: "no-findings",
        what: "`klamm why` finds nothing in an hour of healthy load",
        minutes: 61,
        work: with_nodes(&["cluster"], &["an_hour_of_healthy_load"]),
    },
    Campaign {
        name: "tiering",
        what: "200 faults of nodes and of the object store under load",
        minutes: 15,
        work: with_nodes(&["tier"], &["two_hundred_faults"]),
    },
    Campaign {
        name: "mistakes",
        what: "200 sequences of operators' mistakes on real nodes, while applications run",
        minutes: 75,
        work: with_nodes(&["tier"], &["two_hundred_sequences_of_mistakes"]),
    },
    Campaign {
        name: "undo",
        what: "nine ways to undo a deletion, while applications run",
        minutes: 7,
        work: with_nodes(&["tier"], &["applications_survive_every_undo"]),
    },
    Campaign {
        name: "schema-restores",
        what: "100 restores at random moments while schemas are registered and used",
        minutes: 5,
        work: with_nodes(&["tier"], &["a_hundred_restores"]),
    },
    Campaign {
        name: "mutants",
        what: "every known bug is caught",
        minutes: 10,
        work: Work::Xtask(&["mutants"]),
    },
    Campaign {
        name: "fuzzing",
        what: "all fuzz targets",
        minutes: 10,
        work: Work::Xtask(&["ci", "--no-skips", "--only", "fuzz", "--fuzz-seconds", "1200"]),
    },
    Campaign {
        name: "benchmarks",
        what: "the benchmarks of the crates still run",
        minutes: 1,
        work: Work::Xtask(&["ci", "--no-skips", "--only", "bench"]),
    },
    Campaign {
        name: "kafka",
        what: "the recordings of Kafka's tools, files, certificates and tiered topics, and the console, against Apache Kafka",
        minutes: 10,
        work: with_nodes(
            &["kafka_tools", "console", "tier", "interop", "security"],
            &[
                "the_recording_is",
                "apache_kafka_is_seen",
                "kafka_answers_as_recorded",
                "a_fresh_directory_of_kafka",
                "verdicts_and_users_are_those",
            ],
        ),
    },
    Campaign {
        name: "share-tools",
        what: "Kafka's tools for share groups, against their recorded output",
        minutes: 2,
        work: with_nodes(&["kafka_tools"], &["share_tools_print_what"]),
    },
    Campaign {
        name: "registry",
        what: "1,000 registrations of schemas while nodes are killed and paused, and registries beside Apache Kafka",
        minutes: 3,
        work: with_nodes(&["registry"], &["a_thousand_ids", "beside_apache_kafka"]),
    },
    Campaign {
        name: "schemas",
        what: "the start, the memory and the look-ups of a registry with 100,000 schemas",
        minutes: 1,
        work: with_nodes(&["registry"], &["a_hundred_thousand_schemas"]),
    },
    Campaign {
        name: "validation",
        what: "brokers validate the records of librdkafka and Java, and accept 1,000 new ids at once",
        minutes: 2,
        work: with_nodes(&["registry"], &["producers_are_checked_with_all", "a_thousand_new_ids"]),
    },
    Campaign {
        name: "schema-limits",
        what: "the time to refuse schemas that exceed a limit, in all three formats",
        minutes: 1,
        work: tests("klamm-schema", &[], &["limits_refuse_within"]),
    },
    Campaign {
        name: "values",
        what: "written and damaged values of 2,000 schemas in each format, against the libraries of Java and Python",
        minutes: 5,
        work: with_nodes(&["registry"], &["values_of_2_000_schemas"]),
    },
    Campaign {
        name: "avro",
        what: "the verdicts on 10,000 pairs of Avro schemas, against Avro's Java library",
        minutes: 1,
        work: with_nodes(&["registry"], &["ten_thousand_pairs"]),
    },
    Campaign {
        name: "json-schema",
        what: "the verdicts and values of 5,000 generated pairs of JSON schemas, against the crate boon",
        minutes: 2,
        work: tests("klamm-schema", &[], &["many_compatible_readers"]),
    },
    Campaign {
        name: "protobuf",
        what: "the values of 10,000 pairs of Protobuf schemas, and 10,000 damaged schemas",
        minutes: 5,
        work: tests("klamm-schema", &[], &["values_of_10_000_writers", "printed_for_10_000_seeds"]),
    },
    Campaign {
        name: "protoc",
        what: "the verdicts on 5,000 generated Protobuf files, against protoc",
        minutes: 5,
        work: with_nodes(&["registry"], &["five_thousand_files"]),
    },
    Campaign {
        name: "containers",
        what: "the files of deploy/, the packages, the dashboard, the image and Testcontainers",
        minutes: 40,
        work: Work::Xtask(&["deploy-test"]),
    },
    Campaign {
        name: "kubernetes",
        what: "the Helm chart on a real Kubernetes under load: upgrades that work or fail, lost volumes, scaling",
        minutes: 50,
        work: Work::Upgrade(
            RELEASE_0_4_0,
            LongTests { package: "klamm-tests", programs: &["chaos"], names: &["the_chart_loses_no_record"] },
        ),
    },
    Campaign {
        name: "platforms",
        what: "the builds for macOS and for Linux on ARM; the second runs in an emulator",
        minutes: 15,
        work: Work::Xtask(&["cross"]),
    },
    Campaign {
        name: "compose",
        what: "the image with the settings of Apache's compose examples",
        minutes: 5,
        work: with_nodes(&["security"], &["compose_files"]),
    },
    Campaign {
        name: "short-pauses",
        what: "brokers that are paused or starved again and again keep their leaderships",
        minutes: 70,
        work: with_nodes(&["cluster"], &["held_again_and_again", "starved_again_and_again"]),
    },
];

/// Reads a value of `--only`.
pub(super) fn parse_name(name: &str) -> Result<&'static str, String> {
    let names = || CAMPAIGNS.iter().map(|campaign| campaign.name);
    let known = names().find(|known| *known == name);
    known.ok_or_else(|| format!("the campaigns are {}", names().collect::<Vec<_>>().join(", ")))
}

/// One of several shares of the campaigns, for machines that run side by side.
#[derive(Clone, Copy)]
pub(super) struct Part {
    /// From 1 to `count`.
    number: usize,
    count: usize,
}

impl Part {
    /// Reads a value of `--part`, such as `2/3`.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let read = |(number, count): (&str, &str)| {
            Some(Self { number: number.parse().ok()?, count: count.parse().ok()? })
        };
        let part = text.split_once('/').and_then(read).filter(|part| (1..=part.count).contains(&part.number));
        part.ok_or("write 2/3 for the second of three parts")
    }

    /// Whether the campaign at this index of the table belongs to this part.
    pub(super) fn has(self, index: usize) -> bool {
        index % self.count + 1 == self.number
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::command::stdout_of;

    #[test]
    fn every_campaign_is_in_one_part() {
        let parts = ["1/3", "2/3", "3/3"].map(|text| Part::parse(text).unwrap());
        for index in 0..CAMPAIGNS.len() {
            assert_eq!(parts.iter().filter(|part| part.has(index)).count(), 1);
        }
        assert!(["0/3", "4/3", "1/0", "2"].iter().all(|text| Part::parse(text).is_err()));
    }

    #[test]
    fn every_name_in_the_table_is_that_of_a_long_test() {
        let mut search = Command::new("git");
        search.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
        let found = stdout_of(search.args(["grep", "-h", "-A4", "^ *#\\[ignore", "--", "*.rs"])).unwrap();
        let long_tests: Vec<_> = found.lines().filter_map(|line| line.split_once("fn ")).collect();
        for campaign in CAMPAIGNS {
            let (Work::Tests(tests) | Work::Upgrade(_, tests)) = &campaign.work else { continue };
            for name in tests.names {
                assert!(long_tests.iter().any(|(_, test)| test.contains(name)), "{}: {name}", campaign.name);
            }
        }
    }
}

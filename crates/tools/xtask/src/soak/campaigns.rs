//! The table of long campaigns.

use super::work::{Work, tests, unit_tests, with_nodes};

/// The last release, from which the rolling upgrade starts.
const RELEASED_COMMIT: &str = "cd5742c4";

/// The faults that need no special disks and are quickly over, so that many of them fit into one run.
const FAULTS: &str = "calm=2,leader=12,follower=3,leader-and-controller=5,term=4,pause=6,mute=4,deaf=4,pair=2,wipe=2,flip=4,damage=2";

pub(crate) struct Campaign {
    /// Its name for `--only`.
    pub(crate) name: &'static str,
    pub(super) what: &'static str,
    /// How long it takes on two cores, without compiling.
    pub(super) minutes: u64,
    pub(crate) work: Work,
}

/// In the order in which they run: those that guard against lost records come first.
pub(crate) const CAMPAIGNS: &[Campaign] = &[
    Campaign {
        name: "faults",
        what: "50 kills, pauses, cuts and damaged files, also with default settings, and 20 power cuts, under four clients",
        minutes: 4,
        work: Work::Tests(with_nodes(&["four_hundred_faults", "fifty_power_cuts"]).at_a_time(3).with(&[
            ("KLAMM_CHAOS_FAULTS", FAULTS),
            ("KLAMM_CHAOS_OUTAGES", "all=8,all-one-late=6,majority=4,between-pauses=2"),
        ])),
    },
    Campaign {
        name: "mixed-faults",
        what: "every kind of fault in one cluster, with acks=1 and with transactions in a compacted topic",
        minutes: 15,
        work: Work::Tests(with_nodes(&["after_every_kind_of_fault"])),
    },
    Campaign {
        name: "bursts",
        what: "bursts with acks=1 above the cap of the volumes cause no failover and no loss",
        minutes: 4,
        work: Work::Tests(with_nodes(&["bursts_do_no_harm", "a_volume_caps", "a_volume_that_cannot"])),
    },
    Campaign {
        name: "seeds",
        what: "10,000 simulated clusters",
        minutes: 2,
        work: Work::Simulation(&["--seeds", "10000"]),
    },
    Campaign {
        name: "mirror-seeds",
        what: "5,000 simulated mirrors that stop under faults",
        minutes: 1,
        work: Work::Simulation(&["--mirrors", "--seeds", "5000"]),
    },
    Campaign {
        name: "detection-seeds",
        what: "5,000 simulated faults among slow nodes on slow links",
        minutes: 1,
        work: Work::Simulation(&["--detection", "--seeds", "5000"]),
    },
    Campaign {
        name: "volume-seeds",
        what: "500 simulated clusters that get more than their volumes can write",
        minutes: 1,
        work: Work::Simulation(&["--volumes", "--seeds", "500"]),
    },
    Campaign {
        name: "mistake-seeds",
        what: "5,000 simulated sequences of operators' mistakes",
        minutes: 1,
        work: Work::Simulation(&["--mistakes", "--seeds", "5000"]),
    },
    Campaign {
        name: "long-simulations",
        what: "those sequences find the known bugs that delete records; 300 brokers lose a rack",
        minutes: 3,
        work: Work::Tests(
            tests("klamm-sim", "seeds", &["catches_the_mutants_of_deletion", "rack_among_300"]).at_a_time(2),
        ),
    },
    Campaign {
        name: "crashes",
        what: "every state that a power cut can leave of a log",
        minutes: 15,
        work: Work::Tests(
            tests("klamm-log", "storage", &["crash_enumeration_full", "a_crash_at_every_step"]).at_a_time(2),
        ),
    },
    Campaign {
        name: "model",
        what: "the states of the replication model, and many seeds of it",
        minutes: 15,
        work: Work::Tests(
            tests(
                "klamm-replica",
                "replica",
                &["two_brokers", "one_required", "three_brokers", "no_seed_of_many"],
            )
            .at_a_time(2),
        ),
    },
    Campaign {
        name: "brokers",
        what: "brokers in one process that crash again and again",
        minutes: 5,
        work: Work::Tests(tests("klamm-broker", "broker", &["survive_many_lives"])),
    },
    Campaign {
        name: "share-seeds",
        what: "600 simulated share groups",
        minutes: 1,
        work: Work::Tests(tests("klamm-coordinator", "simulations", &["with_many_seeds"])),
    },
    Campaign {
        name: "streams-seeds",
        what: "600 simulated Streams groups",
        minutes: 1,
        work: Work::Tests(unit_tests("klamm-coordinator", &["many_groups_settle"])),
    },
    Campaign {
        name: "plans",
        what: "10,000 random clusters under the planner; one with 300,000 replicas loses a rack",
        minutes: 2,
        work: Work::Tests(
            tests("klamm-control", "decisions", &["ten_thousand_random_clusters", "a_lost_rack_of_300_000"])
                .at_a_time(2),
        ),
    },
    Campaign {
        name: "upgrade",
        what: "a rolling upgrade from the last release, with faults and a downgrade",
        minutes: 2,
        work: Work::Tests(
            with_nodes(&["nothing_in_a_rolling_upgrade", "a_rolling_upgrade_can_be_reversed"])
                .at_a_time(2)
                .upgrading(RELEASED_COMMIT),
        ),
    },
    Campaign {
        name: "transactions",
        what: "copy jobs and a share group under faults; replicas that are away during compaction",
        minutes: 4,
        work: Work::Tests(
            with_nodes(&[
                "once_in_sixty_faults",
                "when_the_quorum_is_lost",
                "away_in_turn",
                "before_a_removed_tombstone",
                "grows_with_the_coordinators",
                "thirty_faults",
            ])
            .at_a_time(3),
        ),
    },
    Campaign {
        name: "restarts",
        what: "kills and restarts during scaling, moves, rebalances and mirroring; securing a running cluster",
        minutes: 6,
        work: Work::Tests(
            with_nodes(&[
                "killed_fifty_times",
                "secured_under_load",
                "grows_and_shrinks",
                "ten_rolling_restarts",
                "move_between_directories",
                "storms_of_members",
                "twenty_coordinators",
                "the_copy_is_exact",
                "a_failover_leaves_no_reader",
                "restored_from_a_backup",
                "no_wrong_order_of_steps",
            ])
            .at_a_time(3),
        ),
    },
    Campaign {
        name: "churn",
        what: "short-lived topics and groups leave nothing behind; undeletes, restores and faults of the store",
        minutes: 10,
        work: Work::Tests(
            with_nodes(&[
                "leave_no_memory_behind",
                "deleting_and_creating_10_000_topics",
                "a_throttled_cleaner_is_unhealthy",
                "applications_survive_every_undo",
                "faults_of_nodes_and_store",
                "twenty_restores",
                "producers_are_checked_with_all",
                "a_thousand_new_ids",
                "beside_apache_kafka",
            ])
            .at_a_time(3),
        ),
    },
    Campaign {
        name: "mistakes",
        what: "16 sequences of operators' mistakes on real nodes, while applications run",
        minutes: 6,
        work: Work::Tests(
            with_nodes(&["two_hundred_sequences_of_mistakes"]).with(&[("KLAMM_MISTAKES_COUNT", "16")]),
        ),
    },
    Campaign {
        name: "twins",
        what: "25 programs of clients' calls fare no worse than on Apache Kafka, while nodes fail",
        minutes: 5,
        work: Work::Tests(with_nodes(&["three_hundred_programs"]).with(&[("KLAMM_TWINS_COUNT", "25")])),
    },
    Campaign {
        name: "reference",
        what: "twelve brokers in three racks, with all features, go through the manual's procedures",
        minutes: 4,
        work: Work::Tests(with_nodes(&["the_reference_deployment"]).with(&[("KLAMM_REFERENCE_SEEDS", "1")])),
    },
    Campaign {
        name: "clients",
        what: "others' clients with logins, in racks and on a recreated topic; Kafka's Streams, tools and files",
        minutes: 12,
        work: Work::Tests(
            with_nodes(&[
                "clients_log_in_and_do_what_they_may",
                "java_reads_from_the_replica_in_its_rack",
                "sources_written_by_librdkafka",
                "java_meets_expired_locks",
                "a_recreated_topic_costs",
                "an_undelete_repeats_no",
                "kafka_streams_counts_each_word_once_though",
                "a_streams_group_counts",
                "streams_groups_look",
                "tools_print_what_they_print",
                "kafka_opens_our_directory",
                "a_fresh_directory_of_kafka",
            ])
            .at_a_time(2),
        ),
    },
    Campaign {
        name: "frameworks",
        what: "Flink, Spark, Connect, Iceberg and Pinot under kills; applications move from Kafka 4.4, 3.9 and 2.8",
        minutes: 12,
        work: Work::Tests(
            with_nodes(&[
                "flink_copies_exactly_once",
                "spark_reads_exactly_once",
                "kafka_connect_copies",
                "the_iceberg_table_has",
                "the_pinot_table_has",
                "moves_from_kafka",
                "applications_move_from_kafka",
            ])
            .at_a_time(2),
        ),
    },
    Campaign {
        name: "there-and-back",
        what: "a Kafka with Streams, Connect, a queue, users and schemas moves in two waves and back, under kills",
        minutes: 8,
        work: Work::Tests(with_nodes(&["a_lived_in_kafka"])),
    },
    Campaign {
        name: "console",
        what: "the console behind nginx, with oauth2-proxy and Keycloak, with Connect 3.9, and on Apache Kafka",
        minutes: 3,
        work: Work::Tests(
            with_nodes(&[
                "people_sign_on_with",
                "people_use_the_console_behind_nginx",
                "connect_3_9_is_managed",
                "apache_kafka_is_seen",
            ])
            .at_a_time(2),
        ),
    },
    Campaign {
        name: "networks",
        what: "cuts, a forgetful firewall and packet loss between hosts",
        minutes: 5,
        work: Work::Tests(with_nodes(&["stalls_clients_for", "loses_packets", "that_was_cut_off"])),
    },
    Campaign {
        name: "short-pauses",
        what: "brokers that are paused or starved again and again keep their leaderships",
        minutes: 2,
        work: Work::Tests(
            with_nodes(&["held_again_and_again", "starved_again_and_again"]).with(&[("KLAMM_MINUTES", "1")]),
        ),
    },
    Campaign {
        name: "timings",
        what: "equally slow disks, registrations among faults, a quota, and secrets that no timing reveals",
        minutes: 3,
        work: Work::Tests(with_nodes(&[
            "all_are_slow",
            "a_thousand_ids",
            "a_producer_gets_its_quota",
            "compared_in_constant_time",
            "take_as_long_as_others",
        ])),
    },
    Campaign {
        name: "large-messages",
        what: "the largest messages in each codec, under memory limits of 256 MiB and 1 GiB",
        minutes: 2,
        work: Work::Tests(
            with_nodes(&["large_messages_cause_no_oom_kill"]).with(&[("KLAMM_MEMORY_MIB_MAX", "1024")]),
        ),
    },
    Campaign {
        name: "backfill",
        what: "seven clients send a backlog to a node of 256 MiB: with their defaults, each codec and 16 MB batches",
        minutes: 2,
        work: Work::Tests(with_nodes(&["every_client_backfills"])),
    },
    Campaign {
        name: "remedies",
        what: "each finding of `klamm why` is caused, and mended by the steps that it prints",
        minutes: 10,
        work: Work::Tests(with_nodes(&["the_remedies_of_all_other_findings"])),
    },
    Campaign {
        name: "no-findings",
        what: "`klamm why` finds nothing under healthy load",
        minutes: 2,
        work: Work::Tests(with_nodes(&["an_hour_of_healthy_load"]).with(&[("KLAMM_MINUTES", "2")])),
    },
    Campaign {
        name: "quiet-log",
        what: "a healthy cluster under load logs no warning",
        minutes: 1,
        work: Work::Tests(tests("klamm", "commands", &["logs_no_warning"])),
    },
    Campaign {
        name: "schema-seeds",
        what: "2,000 pairs each of JSON and Protobuf schemas with their values, and 2,000 damaged schemas",
        minutes: 1,
        work: Work::Tests(
            unit_tests(
                "klamm-schema",
                &["many_compatible_readers", "values_of_2_000_writers", "printed_for_2_000_seeds"],
            )
            .at_a_time(2),
        ),
    },
    Campaign {
        name: "schema-limits",
        what: "the time to refuse schemas that exceed a limit, in all three formats",
        minutes: 1,
        work: Work::Tests(unit_tests("klamm-schema", &["limits_refuse_within"])),
    },
    Campaign {
        name: "schema-verdicts",
        what: "the verdicts on generated schemas and values, against protoc and Java's and Python's libraries",
        minutes: 5,
        work: Work::Tests(
            with_nodes(&["ten_thousand_pairs", "five_thousand_files", "values_of_1_000_schemas"])
                .at_a_time(2),
        ),
    },
    Campaign {
        name: "fuzzing",
        what: "all fuzz targets",
        minutes: 3,
        work: Work::Xtask(&["ci", "--no-skips", "--only", "fuzz", "--fuzz-seconds", "360"]),
    },
    Campaign {
        name: "containers",
        what: "the files of deploy/, the packages, systemd, the dashboard, the image and Testcontainers",
        minutes: 25,
        work: Work::Xtask(&[
            "deploy-test",
            "--only",
            "files,packages,systemd,monitoring,containers,applications",
        ]),
    },
    Campaign {
        name: "image-build",
        what: "the README's Compose cluster under kills, with the program compiled inside the image",
        minutes: 20,
        work: Work::Xtask(&["deploy-test", "--only", "containers", "--compile"]),
    },
    Campaign {
        name: "compose",
        what: "the image with the settings of Apache's compose examples",
        minutes: 5,
        work: Work::Tests(with_nodes(&["compose_files_for_the_apache_image"])),
    },
    Campaign {
        name: "kubernetes",
        what: "the Helm chart on a real Kubernetes under load: upgrades that work or fail, lost volumes, scaling",
        minutes: 50,
        work: Work::Tests(
            with_nodes(&["kubernetes_is_installed", "the_chart_loses_no_record"]).upgrading(RELEASED_COMMIT),
        ),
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
    use super::*;

    #[test]
    fn every_campaign_is_in_one_part() {
        let parts = ["1/3", "2/3", "3/3"].map(|text| Part::parse(text).unwrap());
        for index in 0..CAMPAIGNS.len() {
            assert_eq!(parts.iter().filter(|part| part.has(index)).count(), 1);
        }
        assert!(["0/3", "4/3", "1/0", "2"].iter().all(|text| Part::parse(text).is_err()));
    }

    /// The rest of the five hours is for builds.
    #[test]
    fn a_complete_pass_fits_into_five_hours() {
        let minutes: u64 = CAMPAIGNS.iter().map(|campaign| campaign.minutes).sum();
        assert!(minutes <= 280, "the campaigns take {minutes} minutes: scale one down");
    }
}

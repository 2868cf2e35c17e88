//! What is published: the runs of the benchmark, and the tables that show their figures.

use super::table::{Heading, Table};

pub(super) const README: &str = "README.md";
pub(super) const PERFORMANCE: &str = "docs/concepts/performance.md";

/// The arguments of each run. Each starts its own clusters, and warms Kafka.
pub(super) const RUNS: &[&[&str]] = &[
    &["--rows=capped", "--skip=1000 partitions", "--passes=2", "--first-pass=none", "--no-fill"],
    &[
        // With 1,000 partitions, Kafka runs out of CPU before it reaches the cap.
        "--rows=capped-sustained",
        "--skip=12 partitions,100 partitions",
        "--without=kafka",
        "--passes=2",
        "--first-pass=none",
        "--no-fill",
    ],
    &[
        "--rows=capped-sustained",
        "--volume-fs=xfs",
        "--skip=1000 partitions,100 KB,1 MB",
        // These rows compare XFS with ext4. On two cores, Kafka can run out of CPU before it reaches the cap.
        "--without=kafka",
        "--passes=2",
        "--first-pass=none",
        "--no-fill",
    ],
    &[
        "--rows=replicated-small",
        "--tools=librdkafka",
        "--slow-disks",
        "--without=flushed",
        "--passes=3",
        "--first-pass=kafka",
        "--no-fill",
    ],
    &[
        "--rows=replicated-widest,replicated-zstd,replicated-partitions",
        // Java writes to the 600 partitions, where `klamm perf` understates Kafka. `klamm perf` runs the zstd load.
        "--tools=perf,java",
        "--skip=leader; klamm perf,acks=all; Kafka",
        "--without=flushed",
        "--passes=3",
        "--first-pass=kafka",
        "--no-fill",
    ],
    &[
        "--rows=ordinary",
        "--variations=calm",
        "--rates=1000",
        // On two cores, Kafka's latency would mostly show its shortage of CPU.
        "--without=kafka",
        "--tools=perf",
        "--slow-disks",
        "--passes=3",
        "--no-fill",
    ],
];

const DURABLE: Heading = ("Klamm durable", &["[Klamm]"]);
const CACHED: Heading = ("Klamm cached", &["[Klamm, write.caching=true]"]);
const ON_1_MS: Heading = ("Klamm durable, 1 ms fsync", &["[Klamm, 1 ms disks]"]);
const ON_3_MS: Heading = ("Klamm durable, 3 ms fsync", &["[Klamm, 3 ms disks]"]);
const KAFKA: Heading = ("Kafka cached", &["[Kafka]"]);
const BARE: Heading = ("bare, durable", &["[bare]"]);
const BARE_JOURNAL: Heading = ("bare, durable", &["[bare, syncs a journal]"]);
const DEFAULTS: &[Heading] = &[("Klamm", &["[Klamm]"]), ("Kafka", &["[Kafka]"])];

pub(super) const TABLES: &[Table] = &[
    Table {
        name: "summary",
        page: README,
        title: "three nodes, three replicas",
        keys: &[],
        rows: &[
            ("MiB/s to one partition, batches of 16 KiB", &["replicated-small"]),
            ("MiB/s to 600 partitions, batches of 16 KiB", &["replicated-widest"]),
            (
                "share of a volume's throughput cap, 100 partitions, batches of 16 KiB",
                &["capped-sustained", "ext4", "100 partitions", "16 KiB", "sustained ["],
            ),
            ("new leaders after `kill -9`, 1,000 partitions, ms", &["kill -9", " 1000 partitions"]),
        ],
        columns: DEFAULTS,
        is_chart: false,
    },
    Table {
        name: "latency",
        page: PERFORMANCE,
        title: "",
        keys: &["ordinary"],
        rows: &[CACHED, DURABLE, ON_1_MS, ON_3_MS, BARE_JOURNAL],
        columns: &[("p50, ms", &["p50"]), ("p99, ms", &["p99"]), ("cores", &["cores of the nodes"])],
        is_chart: false,
    },
    Table {
        name: "performance",
        page: PERFORMANCE,
        title: "The throughput of librdkafka with small batches",
        keys: &[],
        rows: &[("batches of 16 KiB, MiB/s", &["replicated-small"])],
        columns: &[KAFKA, CACHED, DURABLE, ON_1_MS, ON_3_MS],
        is_chart: true,
    },
    Table {
        name: "throughput",
        page: PERFORMANCE,
        title: "MiB/s",
        keys: &[],
        rows: &[
            ("Java, 600 partitions, batches of 16 KiB", &["replicated-widest"]),
            ("`klamm perf`, 12 partitions, zstd, `acks=1`", &["replicated-zstd"]),
        ],
        columns: &[KAFKA, CACHED, DURABLE],
        is_chart: false,
    },
    Table {
        name: "partitions",
        page: PERFORMANCE,
        title: "",
        keys: &["replicated-partitions"],
        rows: &[
            ("1,000 partitions: failover, ms", &["kill -9", " 1000 partitions"]),
            // Kafka's memory only shows its heap setting.
            ("memory, MiB", &["MiB resident, 1000 idle", "[Klamm]"]),
            ("10,000 partitions: failover, ms", &["kill -9", "10000 partitions"]),
            ("memory, MiB", &["MiB resident, 10000 idle", "[Klamm]"]),
        ],
        columns: DEFAULTS,
        is_chart: false,
    },
    Table {
        name: "sustained",
        page: PERFORMANCE,
        title: "",
        keys: &["capped-sustained"],
        rows: &[
            ("12 partitions, 16 KiB", &["ext4", "12 partitions", "16 KiB"]),
            ("12 partitions, 100 KB", &["ext4", "12 partitions", "100 KB"]),
            ("12 partitions, 1 MB", &["ext4", "12 partitions", "1 MB"]),
            ("100 partitions, 16 KiB", &["ext4", "100 partitions", "16 KiB"]),
            ("100 partitions, 100 KB", &["ext4", "100 partitions", "100 KB"]),
            ("100 partitions, 1 MB", &["ext4", "100 partitions", "1 MB"]),
            ("1,000 partitions, 16 KiB", &["ext4", "1000 partitions", "16 KiB"]),
            ("1,000 partitions, 100 KB", &["ext4", "1000 partitions", "100 KB"]),
            ("1,000 partitions, 1 MB", &["ext4", "1000 partitions", "1 MB"]),
            ("XFS, 12 partitions, 16 KiB", &["xfs", "12 partitions", "16 KiB"]),
            ("XFS, 100 partitions, 16 KiB", &["xfs", "100 partitions", "16 KiB"]),
        ],
        columns: &[
            ("share of the cap: Klamm", &["sustained [Klamm]"]),
            ("Kafka", &["sustained [Kafka]"]),
            ("bare", &["sustained [bare]"]),
            ("bytes per byte: Klamm", &["per byte [Klamm]"]),
            ("Kafka", &["per byte [Kafka]"]),
            ("IOPS: Klamm", &["IOPS [Klamm]"]),
            ("Kafka", &["IOPS [Kafka]"]),
        ],
        is_chart: false,
    },
    Table {
        name: "bursts",
        page: PERFORMANCE,
        title: "",
        keys: &["capped"],
        rows: &[
            ("0.7 of the cap: p50, ms", &["capped-latency", "p50"]),
            ("p99, ms", &["capped-latency", "p99"]),
            ("bursts: accepted MiB/s", &["bursts of", "accepted"]),
            ("p50, ms", &["bursts of", "p50"]),
            ("p99, ms", &["bursts of", "p99"]),
            ("leader changes", &["bursts of", "leader changes"]),
            ("controller elections", &["bursts of", "elections"]),
            ("records lost", &["bursts of", "lost"]),
            ("backfill: accepted MiB/s", &["backfill", "accepted"]),
            ("p50, ms", &["backfill", "p50"]),
            ("p99, ms", &["backfill", "p99"]),
            ("leader changes", &["backfill", "leader changes"]),
            ("controller elections", &["backfill", "elections"]),
            ("records lost", &["backfill", "lost"]),
        ],
        columns: &[KAFKA, CACHED, DURABLE, BARE],
        is_chart: false,
    },
];

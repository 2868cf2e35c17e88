//! Which blocks of the manual are not run here, and what the others need.

use crate::pages::Page;

/// These pages continue each other: they run in one shell, on the cluster that the first one starts.
pub(crate) const WORKED_PATH: [&str; 6] = [
    "docs/operate/secured-cluster.md",
    "docs/operate/tls-and-logins.md",
    "docs/operate/acls-and-quotas.md",
    "docs/operate/audit.md",
    "docs/operate/changing-nodes.md",
    "docs/operate/upgrading.md",
];

/// The test `recovery` of the crate `klamm` runs each block of this page on a cluster with the loss that it repairs.
const RECOVERY: &str = "docs/operate/recovery.md";

/// The test `registry` runs this page with Python, and compares the output with the printed one.
const SCHEMAS: &str = "docs/develop/schemas.md";

/// It runs this page too, since this cluster has no registry.
const VALIDATION: &str = "docs/develop/schema-validation.md";

/// The module `queues` runs this page with Python, and compares the output.
pub(crate) const QUEUES: &str = "docs/develop/queues.md";

/// A block with a line that starts like this is only parsed.
const NOT_RUN: &[&str] = &[
    // They need a container engine, Kubernetes or root. `cargo xtask deploy-test` checks the image, the compose files,
    // the manifest and the package.
    "docker ",
    "git ls-files | tar",
    "kubectl ",
    "apt ",
    "sudo ",
    "systemctl ",
    // They fetch the repository, compile, or start tests and benchmarks.
    "git clone ",
    "cargo ",
    "KLAMM_RECORD_REQUESTS=1 cargo ",
    "cp target/release/klamm ",
    // Scripts of Apache Kafka's distribution. The test `exactly_once` runs Connect with Kafka's libraries.
    "bin/connect-",
    // They download a client. The tests `clients` and `groups` run such programs.
    "pip ",
    "mvn ",
    "go ",
    // They run until they are stopped, on fixed ports. The tests of the crate `klamm` start them.
    "klamm dev",
    "klamm server server.properties --override",
    // It needs a lost cluster. `tier/restore.rs` runs it.
    "klamm restore ",
    // It needs a contested store. `tier/histories.rs` runs it.
    "klamm tier claim",
    // They need a damaged log. `cluster/damage.rs` reads them from the page and runs them.
    "klamm log verify data",
    "klamm partition accept-loss ",
    "klamm config set brokers klamm.log.scrub",
];

/// The programs that may run outside the worked path. A block with another one fails the test until it is listed here
/// or above, so that no new command runs on a developer's machine unseen.
const PROGRAMS: [&str; 6] = ["klamm", "echo", "printf", "curl", "ln", "./kafka-topics.sh"];

/// What a page expects to exist.
const GIVEN: &[(&str, &str)] = &[
    (
        "docs/start/moving-from-kafka.md",
        "klamm topic create orders -p 3 --bootstrap-server kafka-1:9092,kafka-2:9092
         klamm topic produce orders --value old --bootstrap-server kafka-1:9092,kafka-2:9092",
    ),
    ("docs/reference/command-line.md", "klamm topic create orders copy"),
];

/// Changes that make a command end, or end sooner.
const SHORTENED: &[(&str, &str)] = &[
    (" --follow", ""),
    ("--rate 20000 --duration 60", "--rate 100 --duration 1"),
    ("--record-size 1024 --duration 30", "--record-size 1024 --records 100"),
    ("--rate 20000 --acks all", "--rate 100 --acks all --duration 1"),
    ("--topic load --rate 500", "--topic load --rate 100 --records 10"),
    ("--producers 100 --rate 10000", "--producers 3 --rate 100 --duration 1"),
];

/// The blocks of a page that are run, as one script.
pub(crate) fn script(page: &Page) -> String {
    let is_run =
        |block: &String| !block.lines().any(|line| NOT_RUN.iter().any(|start| line.starts_with(start)));
    let blocks: String = page.blocks().into_iter().filter(is_run).collect();
    if blocks.is_empty() || [RECOVERY, SCHEMAS, VALIDATION, QUEUES].contains(&page.path.as_str()) {
        return String::new();
    }
    if !WORKED_PATH.contains(&page.path.as_str()) {
        for line in blocks.replace("\\\n", " ").lines() {
            let is_known = line.split_whitespace().next().is_none_or(|program| PROGRAMS.contains(&program));
            assert!(is_known, "{}: `{line}` is neither in `PROGRAMS` nor in `NOT_RUN`", page.path);
        }
    }
    let given = GIVEN.iter().find(|(path, _)| *path == page.path).map_or("", |(_, script)| script);
    let blocks = SHORTENED.iter().fold(blocks, |blocks, (printed, short)| blocks.replace(printed, short));
    format!("{given}\n{blocks}")
}

//! Which blocks of the manual are not run here, and what the others need.

use crate::manual::pages::Page;

/// These pages continue each other: they run in one shell, on the cluster that the first one starts.
pub(crate) const WORKED_PATH: [&str; 6] = [
    "docs/operate/secured-cluster.md",
    "docs/operate/tls-and-logins.md",
    "docs/operate/acls-and-quotas.md",
    "docs/operate/security.md",
    "docs/operate/changing-nodes.md",
    "docs/operate/upgrading.md",
];

/// These pages have tests of their own.
pub(crate) const RUN_ELSEWHERE: &[&str] = &[
    // The test `recovery` of the crate `klamm` runs each block on a cluster with the loss that it repairs.
    "docs/operate/recovery.md",
    // The module `testing` runs the fixture for pytest, and `cargo xtask deploy-test` what needs containers.
    "docs/develop/testing.md",
    "docs/develop/local-cluster.md",
    // The long tests of the modules `iceberg` and `pinot` follow these.
    "docs/develop/iceberg.md",
    "docs/develop/frameworks.md",
    // The module `mirror` follows these with two clusters.
    "docs/start/moving-from-kafka.md",
    "docs/operate/mirror.md",
];

/// A block with a line that starts like this is only parsed.
const NOT_RUN: &[&str] = &[
    // They need a container engine, Kubernetes or root. `cargo xtask deploy-test` checks the image, the compose files,
    // the chart and the package.
    "docker ",
    "git ls-files | tar",
    "helm ",
    "kubectl ",
    "apt ",
    "sudo ",
    "systemctl ",
    // They fetch the repository, compile, or start tests and benchmarks.
    "git clone ",
    "cargo ",
    "cp target/release/klamm ",
    // Scripts of Apache Kafka's distribution. The test `exactly_once` runs Connect with Kafka's libraries.
    "bin/connect-",
    // They download a client. The tests `clients` and `groups` run such programs.
    "pip ",
    "mvn ",
    "npm ",
    "go ",
    // They run until they are stopped, on fixed ports. The tests of the crate `klamm` start them.
    "klamm dev",
    "klamm server server.properties --override",
    // It needs two clusters. The test `contexts` of the crate `klamm` checks which one applies.
    "klamm context set staging ",
    // It needs a lost cluster. `tier/restore.rs` runs it.
    "klamm restore ",
    // It needs deleted records in a store. `tier/recovery.rs` runs it.
    "klamm tier recover",
    // It needs a contested store. `tier/histories.rs` runs it.
    "klamm tier claim",
    // They need a damaged log. `cluster/damage.rs` reads them from the page and runs them.
    "klamm log verify data",
    "klamm partition accept-loss ",
    "klamm config set brokers klamm.log.scrub",
];

/// The programs that may run outside the worked path. A block with another one fails the test until it is listed here
/// or above, so that no new command runs on a developer's machine unseen.
const PROGRAMS: &[&str] =
    &["klamm", "echo", "printf", "curl", "ln", "./kafka-topics.sh", "python", "java", "node", "protoc"];

/// A command that starts like this gets Ctrl-C when it has printed as many lines as the page shows.
pub(crate) const UNTIL_CTRL_C: &[&str] =
    &["python worker.py", "java -cp 'lib/*' Worker.java", "node consumer.mjs"];

/// A command that starts like this must end with exit code 1.
pub(crate) const REFUSED: &[&str] = &[
    "klamm schema check shipments-value",
    r#"python measure.py reading-1.json '{"sensor": "a", "celsius": "warm"}'"#,
];

/// A command that starts like this may print the shown lines in any order.
pub(crate) const ANY_ORDER: &[&str] = &[];

/// The page shows only an example of what a command that starts like this prints.
pub(crate) const OUTPUT_VARIES: &[&str] = &["klamm tier status"];

/// What a page expects to exist.
const GIVEN: &[(&str, &str)] = &[("docs/reference/command-line.md", "klamm topic create orders copy")];

/// Changes that make a command end, or end sooner.
const SHORTENED: &[(&str, &str)] = &[
    (" --follow", ""),
    ("--rate 20000 --duration 60", "--rate 100 --duration 1"),
    ("--record-size 1024 --duration 30", "--record-size 1024 --records 100"),
    ("--rate 20000 --acks all", "--rate 100 --acks all --duration 1"),
    ("--topic load --rate 500", "--topic load --rate 100 --records 10"),
    ("--producers 100 --rate 10000", "--producers 3 --rate 100 --duration 1"),
];

/// Whether `command` starts like an entry of `list`.
pub(crate) fn is_in(list: &[&str], command: &str) -> bool {
    list.iter().any(|start| command.starts_with(start))
}

pub(crate) fn is_run(block: &str) -> bool {
    !block.lines().any(|line| is_in(NOT_RUN, line))
}

/// The programs that the lines of `commands` start. Each must be in [`PROGRAMS`].
pub(crate) fn programs(page: &Page, commands: &str) -> Vec<&'static str> {
    let known =
        |line: &str| {
            let program = line.split_whitespace().next()?;
            let known = PROGRAMS.iter().find(|known| **known == program);
            Some(*known.unwrap_or_else(|| {
                panic!("{}: `{line}` is neither in `PROGRAMS` nor in `NOT_RUN`", page.path)
            }))
        };
    commands.replace("\\\n", " ").lines().filter_map(known).collect()
}

pub(crate) fn shortened(commands: &str) -> String {
    SHORTENED.iter().fold(commands.to_owned(), |commands, (printed, short)| commands.replace(printed, short))
}

/// The blocks of a page for operators that are run, as one script.
pub(crate) fn script(page: &Page) -> String {
    let blocks: String = page.blocks().into_iter().filter(|block| is_run(block)).collect();
    if blocks.is_empty() {
        return String::new();
    }
    if !WORKED_PATH.contains(&page.path.as_str()) {
        programs(page, &blocks);
    }
    let given = GIVEN.iter().find(|(path, _)| *path == page.path).map_or("", |(_, script)| script);
    format!("{given}\n{}", shortened(&blocks))
}

//! The program `klamm` as its users run it. This file tests the admin commands against a running node.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![allow(clippy::disallowed_methods, reason = "a test measures how long it waits")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use klamm_tests::process::Process;
use klamm_tests::single_node::SingleNode;
use serde_json::Value;

mod client_files;
mod console_tools;
mod contexts;
mod damage;
mod failover;
mod fixture;
mod groups;
mod kafka_names;
mod log;
mod queues;
mod server;
mod simulation;
mod waiting;
mod without_broker;

use fixture::{klamm, ports, wait_for};

/// A node, and commands that find it by the environment.
struct Cluster {
    node: SingleNode,
    home: tempfile::TempDir,
}

impl Cluster {
    fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap())
    }

    fn start_in(home: tempfile::TempDir) -> Self {
        let settings =
            [("offsets.topic.num.partitions", "1"), ("share.coordinator.state.topic.num.partitions", "1")];
        Self { node: SingleNode::start(klamm(), &home.path().join("data"), &settings).unwrap(), home }
    }

    fn with_input(&self, args: &[&str], input: &str) -> Output {
        let mut command = klamm();
        command.args(args).env("KLAMM_BOOTSTRAP_SERVER", self.node.bootstrap()).env("HOME", self.home.path());
        command
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = klamm();
        command.args(words(line)).args(["--bootstrap-server", &self.node.bootstrap()]);
        command
    }

    /// A file with this text, opened for reading.
    fn input(&self, text: &str) -> File {
        let path = self.home.path().join("input");
        fs::write(&path, text).unwrap();
        File::open(path).unwrap()
    }

    /// Starts a command that keeps running. The function returns what it has printed so far.
    fn background(&self, mut command: Command, name: &str) -> (Process, impl Fn() -> String + use<>) {
        let output = self.home.path().join(name);
        let child = Process::spawn(command.stdout(File::create(&output).unwrap())).unwrap();
        (child, move || fs::read_to_string(&output).unwrap())
    }

    /// The output of a command that must succeed.
    fn done(&self, args: &[&str]) -> String {
        let output = self.with_input(args, "");
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The objects that a command that succeeds prints.
    fn rows(&self, args: &[&str]) -> Vec<Value> {
        let text = self.done(&[args, &["--output", "json"]].concat());
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The error of a command that must exit with `code`.
    fn rejected(&self, args: &[&str], code: i32) -> String {
        let output = self.with_input(args, "");
        assert_eq!(output.status.code(), Some(code), "{args:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Checks that a command succeeds although its standard output has no reader.
fn succeeds_with_a_closed_pipe(command: &mut Command) {
    let (reader, mut writer) = io::pipe().unwrap();
    drop(reader);
    // A process that another test is starting may hold the reader for a moment.
    wait_for("a closed pipe", || writer.write(b"x").is_err());
    let mut child = Process::spawn(command.stdout(writer)).unwrap();
    wait_for(&format!("the end of {command:?}"), || child.try_wait().unwrap().is_some());
    assert!(child.wait().unwrap().success(), "{command:?}");
}

#[test]
fn records_go_through_a_pipe_as_they_are() {
    let cluster = Cluster::start();
    cluster.done(&["topic", "create", "from", "to", "--partitions", "3"]);
    let lines = "k1:one\nk2:two\nk1:NULL\n";
    let format = ["--fields", "key,value", "--separator", ":", "--null", "NULL"];
    let sent =
        cluster.with_input(&[&["topic", "produce", "from", "-H", "trace=1"], &format[..]].concat(), lines);
    assert!(sent.status.success(), "{sent:?}");
    assert!(String::from_utf8_lossy(&sent.stderr).contains("3 records delivered to from"), "{sent:?}");
    let printed = cluster.done(&["topic", "consume", "from", "--format", "json"]);
    let copied = cluster.with_input(&["topic", "produce", "to", "--format", "json"], &printed);
    assert!(copied.status.success(), "{copied:?}");
    let without_place = |topic: &str| {
        let mut rows = cluster.rows(&["topic", "consume", topic]);
        rows.iter_mut().for_each(|row| drop(row.as_object_mut().unwrap().remove("topic")));
        rows.sort_by_key(ToString::to_string);
        rows
    };
    assert_eq!(without_place("from"), without_place("to"));
    let mut read: Vec<String> = cluster
        .done(&[&["topic", "consume", "to"], &format[..]].concat())
        .lines()
        .map(str::to_owned)
        .collect();
    read.sort();
    assert_eq!(read, ["k1:NULL", "k1:one", "k2:two"]);
    assert_eq!(cluster.rows(&["topic", "consume", "to", "--count", "1"]).len(), 1);
    assert!(cluster.done(&["topic", "consume", "to", "--from", "end"]).is_empty());
    let unconfirmed = cluster.with_input(&words("topic produce from --acks 0"), "a\n");
    assert!(
        String::from_utf8_lossy(&unconfirmed.stderr).contains("1 record sent to from"),
        "{unconfirmed:?}"
    );
}

#[test]
fn a_malformed_line_and_an_unknown_topic_are_explained() {
    let cluster = Cluster::start();
    cluster.done(&["topic", "create", "orders"]);
    let output =
        cluster.with_input(&["topic", "produce", "orders", "--format", "json"], "{\"value\":1}\nno\n");
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("line 2 is not a JSON object"), "{error}");
    assert!(error.contains("1 record delivered"), "{error}");
    assert_eq!(cluster.done(&words("topic consume orders")), "1\n");
    for line in [
        "topic consume nowhere",
        "topic produce nowhere --value a",
        "topic describe nowhere",
        "topic add-partitions nowhere 1",
        "topic trim nowhere --before end --yes",
        "topic delete nowhere --yes",
        "partition list nowhere",
        "partition move nowhere-0=1",
        "partition elect nowhere-0",
        "offset list nowhere",
        "config get topic/nowhere",
        "config set topic/nowhere retention.ms=1",
        "group reset-offsets billing --topic nowhere --to-earliest",
        "txn why nowhere-0",
        "perf consume --topic nowhere",
    ] {
        let error = cluster.rejected(&words(line), 1);
        let is_explained = error.contains("UNKNOWN_TOPIC_OR_PARTITION") && error.contains("klamm topic list");
        assert!(is_explained && error.contains("nowhere"), "{line}: {error}");
    }
}

#[test]
fn settings_are_set_shown_compared_and_taken_back() {
    let cluster = Cluster::start();
    cluster.done(&["topic", "create", "orders"]);
    cluster.done(&words("topic create old-orders -c retention.ms=1d"));
    assert_eq!(cluster.rows(&words("config get topic/old-orders retention.ms"))[0]["value"], "86400000");
    let listed = cluster.rows(&["topic", "list", "ord*"]);
    assert!(listed.len() == 1 && listed[0]["topic"] == "orders", "{listed:?}");
    let own = || cluster.rows(&["config", "diff", "topic/orders"]).len();
    let before = own();
    cluster.done(&[
        "config",
        "set",
        "topic/orders",
        "retention.ms=7",
        "cleanup.policy+=compact",
        "--dry-run",
    ]);
    assert_eq!(own(), before, "nothing was changed");
    cluster.done(&["config", "set", "topic/orders", "retention.ms=7", "cleanup.policy+=compact"]);
    let shown = cluster.rows(&["config", "get", "topic/orders", "cleanup.policy", "retention.ms"]);
    let values: Vec<&str> = shown.iter().map(|row| row["value"].as_str().unwrap()).collect();
    assert_eq!(values, ["delete,compact", "7"]);
    let rejected = cluster.rejected(&["config", "set", "topic/orders", "retention.ms=soon"], 1);
    assert!(rejected.contains("INVALID_CONFIG") && rejected.contains("hint: it must be"), "{rejected}");
    cluster.done(&["config", "unset", "topic/orders", "retention.ms", "cleanup.policy"]);
    assert_eq!(own(), before);
    for resource in ["topic/orders", "brokers"] {
        let misspelt = cluster.with_input(&["config", "unset", resource, "retension.ms"], "");
        assert!(misspelt.status.success(), "{misspelt:?}");
        let misspelt = String::from_utf8(misspelt.stderr).unwrap();
        assert!(misspelt.contains("has no setting retension.ms"), "{misspelt}");
    }
    cluster.done(&words("config unset brokers log.retention.ms"));
    cluster.done(&["config", "set", "loggers/1", "klamm_log=DEBUG"]);
    assert_eq!(cluster.rows(&["config", "get", "loggers/1", "klamm_log"])[0]["value"], "DEBUG");
    assert!(!cluster.rows(&["config", "get", "broker/1"]).is_empty());
    for (resource, name, typed, expected) in [
        ("topic/orders", "preallocate", "True", "true"),
        ("topic/orders", "segment.ms", " 60000 ", "60000"),
        ("topic/orders", "cleanup.policy", "delete, compact", "delete,compact"),
        ("topic/orders", "min.cleanable.dirty.ratio", ".25", "0.25"),
        ("broker/1", "log.cleaner.min.cleanable.ratio", ".25", "0.25"),
        ("broker/1", "log.preallocate", "True", "true"),
    ] {
        cluster.done(&["config", "set", resource, &format!("{name}={typed}")]);
        wait_for(expected, || cluster.rows(&["config", "get", resource, name])[0]["value"] == expected);
    }
}

#[test]
fn topics_grow_and_lose_their_oldest_records() {
    let cluster = Cluster::start();
    cluster.done(&["topic", "create", "orders", "--partitions", "1"]);
    cluster.done(&["topic", "produce", "orders", "--value", "a", "--value", "b", "--value", "c"]);
    let ends = |at: &str| {
        let rows = cluster.rows(&["offset", "list", "orders", "--at", at]);
        rows.iter().map(|row| row["offset"].as_i64()).collect::<Vec<_>>()
    };
    assert_eq!((ends("beginning"), ends("end"), ends("1h")), (vec![Some(0)], vec![Some(3)], vec![Some(0)]));
    let rejected = cluster.rejected(&["topic", "trim", "orders", "--before", "2"], 2);
    assert!(rejected.contains("--yes"), "{rejected}");
    assert_eq!(cluster.rows(&["topic", "trim", "orders", "--before", "-1", "--dry-run"])[0]["records"], 2);
    let rejected = cluster.rejected(&words("topic trim orders --before 4 --dry-run"), 1);
    assert!(rejected.contains("beyond the end, which is 3"), "{rejected}");
    cluster.done(&["topic", "trim", "orders", "--before", "-1", "--yes"]);
    assert_eq!(cluster.done(&["topic", "consume", "orders"]), "c\n");
    cluster.done(&["topic", "add-partitions", "orders", "2"]);
    assert_eq!(cluster.rows(&["partition", "list", "orders", "--leader", "1"]).len(), 3);
    let rejected = cluster.rejected(&["topic", "add-partitions", "orders", "--to", "2"], 1);
    assert!(rejected.contains("INVALID_PARTITIONS"), "{rejected}");
}

#[test]
fn health_is_printed_and_is_an_exit_code() {
    let cluster = Cluster::start();
    assert_eq!(cluster.rows(&["cluster", "health", "--wait", "30"])[0]["healthy"], true);
    let output = cluster.with_input(&["cluster", "health", "--brokers", "2"], "");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("expected at least 2"), "{output:?}");
    let [unused_port] = ports();
    let error = cluster.rejected(
        &words(&format!("cluster health --timeout 1 --bootstrap-server 127.0.0.1:{unused_port}")),
        3,
    );
    assert!(error.contains("klamm dev"), "{error}");
    // The only broker has nowhere to put its replicas.
    cluster.done(&["topic", "create", "orders"]);
    let error = cluster.rejected(&["cluster", "drain", "1", "--yes"], 1);
    assert!(error.contains("orders-0 cannot be moved"), "{error}");
}

#[test]
fn a_context_stands_for_its_brokers() {
    let cluster = Cluster::start();
    let bootstrap = cluster.node.bootstrap();
    cluster.done(&["context", "set", "here", &format!("PLAINTEXT://{bootstrap}")]);
    let by_context = |home: &Path, timeout: &str| {
        let mut command = klamm();
        command
            .args(["cluster", "brokers", "--timeout", timeout])
            .env("HOME", home)
            .env_remove("XDG_CONFIG_HOME");
        command.env_remove("KLAMM_BOOTSTRAP_SERVER").output().unwrap()
    };
    assert!(by_context(cluster.home.path(), "60").status.success());
    assert_eq!(cluster.rows(&["context", "list"])[0]["bootstrap_server"], bootstrap);
    let [unused_port] = ports();
    cluster.done(&["context", "set", "nowhere", &format!("127.0.0.1:{unused_port}")]);
    for (context, timeout, code) in [("nowhere", "1", 3), ("here", "60", 0)] {
        cluster.done(&["context", "use", context]);
        assert_eq!(by_context(cluster.home.path(), timeout).status.code(), Some(code), "{context}");
    }
    assert_eq!(cluster.rows(&["context", "remove", "here", "--dry-run"]).len(), 1);
    assert_eq!(cluster.rows(&["context", "list"]).len(), 2);
    cluster.done(&["context", "remove", "here"]);
    let error = cluster.rejected(&["topic", "list", "--context", "here"], 2);
    assert!(error.contains("there is no context here"), "{error}");
}

#[test]
fn a_reader_that_goes_away_is_no_failure() {
    let cluster = Cluster::start();
    cluster.done(&["topic", "create", "orders"]);
    let lines: String = (0..20_000).map(|n| format!("{n}\n")).collect();
    succeeds_with_a_closed_pipe(cluster.command("topic produce orders --json").stdin(cluster.input(&lines)));
    assert_eq!(cluster.rows(&words("offset list orders"))[0]["offset"], 20_000);
    for line in [
        "topic consume orders",
        "topic consume orders --from beginning --follow",
        "topic list",
        "topic describe orders --settings",
        "partition list",
        "offset list orders",
        "config get broker/1 --all",
        "cluster brokers",
        "cluster quorum",
        "cluster health --watch",
        "group list",
        "txn list",
        "user list",
        "quota list",
    ] {
        succeeds_with_a_closed_pipe(&mut cluster.command(line));
    }
}

#[test]
fn a_consumer_that_follows_reads_partitions_that_are_added() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders --partitions 1"));
    cluster.done(&words("topic produce orders --value a"));
    let follow = cluster.command("topic consume orders --from beginning --follow");
    let (_consumer, printed) = cluster.background(follow, "records");
    wait_for("the first record", || printed() == "a\n");
    let error = cluster.rejected(&words("topic produce orders --partition 1 --value b"), 1);
    assert!(error.contains("orders-1 does not exist") && !error.contains("may have been written"), "{error}");
    cluster.done(&words("topic add-partitions orders 1"));
    cluster.done(&words("topic produce orders --partition 1 --value b"));
    wait_for("the record of the new partition", || printed() == "a\nb\n");
}

#[test]
fn the_manual_and_the_completions_know_all_commands() {
    let dir = tempfile::tempdir().unwrap();
    assert!(klamm().args(["man", "--dir"]).arg(dir.path()).status().unwrap().success());
    assert!(dir.path().join("klamm-topic-produce.1").exists());
    for shell in ["bash", "zsh", "fish"] {
        let output = klamm().args(["completion", shell]).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("add-partitions"), "{shell}");
    }
}

#[test]
fn a_topic_is_altered_and_described_with_its_settings() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    for (change, expected) in [
        ("-c retention.ms=7 --dry-run", "604800000"),
        ("-c retention.ms=7", "7"),
        ("--unset retention.ms", "604800000"),
    ] {
        cluster.done(&words(&format!("topic alter orders {change}")));
        let rows = cluster.rows(&words("topic describe orders --settings"));
        assert_eq!(rows.iter().find(|row| row["name"] == "retention.ms").unwrap()["value"], expected);
    }
    let error = cluster.rejected(&words("topic alter nowhere -c retention.ms=7"), 1);
    assert!(error.contains("UNKNOWN_TOPIC_OR_PARTITION"), "{error}");
}

#[test]
fn latency_and_keyed_loads_are_measured() {
    let cluster = Cluster::start();
    let load = words("--topic load --create 2 --rate 50 --duration 1 --timeout 60");
    let latency = cluster.rows(&[words("perf latency"), load.clone()].concat());
    assert_eq!(latency.iter().map(|row| &row["records"]).collect::<Vec<_>>(), [50, 50]);
    let keyed = cluster.rows(&[words("perf keyed --producers 3"), load].concat());
    assert!(keyed[0]["records"].as_u64().unwrap() > 0 && keyed[0]["errors"] == 0, "{keyed:?}");
}

#[test]
fn a_group_is_reset_described_and_deleted() {
    let cluster = Cluster::start();
    let rows = |line| cluster.rows(&words(line));
    cluster.done(&words("topic create orders other"));
    cluster.done(&words("topic produce orders --value a --value b"));
    rows("group reset-offsets billing --topic orders --topic other --to-earliest --execute");
    assert_eq!(rows("group list")[0]["group"], "billing");
    assert_eq!(rows("group reset-offsets billing --topic orders --to-latest --dry-run")[0]["new_offset"], 2);
    assert_eq!(rows("group delete-offsets billing --topic other --dry-run")[0]["deleted"], false);
    assert_eq!(rows("group delete billing --dry-run")[0]["deleted"], false);
    let lags = || rows("group describe billing").iter().map(|row| row["lag"].clone()).collect::<Vec<_>>();
    assert_eq!(lags(), [2, 0], "nothing was changed");
    assert_eq!(rows("group delete-offsets billing --topic other")[0]["deleted"], true);
    assert_eq!(lags(), [2]);
    assert_eq!(rows("group delete billing")[0]["deleted"], true);
    for line in ["group describe billing", "group delete billing", "group delete billing --dry-run"] {
        assert!(cluster.rejected(&words(line), 1).contains("GROUP_ID_NOT_FOUND"), "{line}");
    }
}

#[test]
fn a_dry_run_changes_no_user_and_no_quota() {
    let cluster = Cluster::start();
    assert_eq!(cluster.rows(&words("quota set producer_byte_rate=7 --user bob --dry-run"))[0]["done"], false);
    assert!(
        cluster.rejected(&words("quota set no_such=7 --user bob --dry-run"), 1).contains("INVALID_REQUEST")
    );
    assert_eq!(cluster.rows(&words("quota set consumer_byte_rate=8 --user bob"))[0]["done"], true);
    wait_for("only the second quota", || {
        cluster.rows(&words("quota list")).iter().map(|row| &row["value"]).eq([&Value::from(8.0)])
    });
    assert_eq!(cluster.done(&words("user set bob --dry-run")), "bob would be created\n");
    assert!(cluster.rejected(&words("user delete bob --dry-run"), 1).contains("RESOURCE_NOT_FOUND"));
    assert!(cluster.with_input(&words("user set bob"), "secret\n").status.success());
    wait_for("the user", || cluster.rows(&words("user list")).len() == 1);
    assert_eq!(cluster.done(&words("user delete bob --dry-run")), "bob would be deleted\n");
    assert_eq!(cluster.done(&words("user set bob --dry-run")), "bob would get a new password\n");
    assert_eq!(cluster.rows(&words("user delete bob"))[0]["done"], true);
}

#[test]
fn watching_the_health_prints_each_change() {
    let cluster = Cluster::start();
    let (_watch, printed) = cluster.background(cluster.command("cluster health --watch"), "output");
    let shows = |text| wait_for(text, || printed().contains(text));
    shows("1 brokers, 0 partitions");
    cluster.done(&words("topic create orders --partitions 2"));
    shows("1 brokers, 2 partitions");
}

//! `klamm topic`, `klamm cluster` and `klamm perf` where no broker is.

use std::net::TcpListener;
use std::process::{Output, Stdio};

use crate::fixture;

fn klamm(args: &[&str]) -> Output {
    fixture::klamm().args(args).output().unwrap()
}

/// An address on which no process listens: its port was free a moment ago.
fn unused_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

/// Checks that the only output is a cause and a fix, which have all `parts`.
fn assert_explained(output: &Output, code: i32, parts: &[&str]) {
    let stderr = String::from_utf8(output.stderr.clone()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(output.stdout.is_empty(), "{output:?}");
    assert_eq!(stderr.lines().count(), 2, "{stderr}");
    for part in parts {
        assert!(stderr.contains(part), "{part} is not in: {stderr}");
    }
}

#[test]
fn that_no_broker_answers_is_explained_with_exit_code_three() {
    let address = unused_address();
    let verbs = [
        &["topic", "list"][..],
        &["topic", "create", "orders"],
        &["topic", "describe", "orders"],
        &["topic", "delete", "orders", "--yes"],
        &["cluster", "quorum"],
        &["cluster", "brokers"],
        &["cluster", "health"],
        &["cluster", "drain", "1", "--yes"],
        &["cluster", "unregister", "1"],
        &["cluster", "features"],
        &["cluster", "upgrade", "--yes"],
        &["topic", "alter", "orders", "-c", "retention.ms=1"],
        &["topic", "add-partitions", "orders", "1"],
        &["topic", "trim", "orders", "--before", "end", "--yes"],
        &["topic", "produce", "orders", "--value", "x"],
        &["topic", "consume", "orders"],
        &["partition", "list"],
        &["partition", "move", "orders-0=1"],
        &["partition", "progress"],
        &["partition", "cancel", "--all"],
        &["partition", "elect", "--all"],
        &["offset", "list", "orders"],
        &["config", "get", "topic/orders"],
        &["config", "set", "topic/orders", "retention.ms=1"],
        &["config", "unset", "topic/orders", "retention.ms"],
        &["config", "diff", "topic/orders"],
        &["group", "list"],
        &["group", "describe", "billing"],
        &["group", "reset-offsets", "billing", "--topic", "orders", "--to-earliest"],
        &["group", "delete", "billing"],
        &["group", "delete-offsets", "billing", "--topic", "orders"],
        &["txn", "list"],
        &["txn", "describe", "copy"],
        &["txn", "why", "orders-0"],
        &["txn", "abort", "copy"],
        &["user", "list"],
        &["user", "set", "bob", "--dry-run"],
        &["user", "delete", "bob"],
        &["acl", "list"],
        &["acl", "allow", "bob", "read", "--on", "topic/orders"],
        &["acl", "remove", "bob"],
        &["quota", "list"],
        &["quota", "set", "producer_byte_rate=1", "--user", "bob"],
        &["quota", "unset", "producer_byte_rate", "--user", "bob"],
        &["perf", "keyed", "--topic", "orders", "--rate", "1"],
        &["perf", "produce", "--topic", "orders"],
        &["perf", "consume", "--topic", "orders"],
        &["perf", "latency", "--topic", "orders"],
    ];
    // Each waits for its timeout, so all run at once.
    let commands = verbs.map(|verb| {
        let mut command = fixture::klamm();
        command.args(verb).args(["--bootstrap-server", &address, "--timeout", "1"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for command in commands {
        assert_explained(
            &command.wait_with_output().unwrap(),
            3,
            &[&address, "klamm dev", "--bootstrap-server"],
        );
    }
}

#[test]
fn nothing_is_deleted_without_a_terminal_to_confirm() {
    let output = klamm(&["topic", "delete", "orders", "--bootstrap-server", &unused_address()]);
    assert_explained(&output, 2, &["--yes"]);
}

#[test]
fn a_latency_without_acknowledgements_is_refused() {
    let server = unused_address();
    let args = ["perf", "latency", "--topic", "orders", "--acks", "0", "--bootstrap-server", &server];
    assert_explained(&klamm(&args), 2, &["--acks"]);
}

#[test]
fn a_deny_acl_that_would_match_nothing_is_refused() {
    for (user, topic, reason) in
        [("app-*", "topic/orders", "no pattern"), ("alice", "topic/a,b", "fits no topic")]
    {
        assert_explained(&klamm(&["acl", "deny", user, "read", "--on", topic, "--dry-run"]), 2, &[reason]);
    }
}

#[test]
fn redundant_input_is_a_warning_and_the_command_goes_on_to_connect() {
    let address = unused_address();
    let cases = [
        ("quota set producer_byte_rate=1 --user user:alice", "would not mean the user alice"),
        ("quota set producer_byte_rate=1 --client app-*", "no pattern"),
        ("user set User:alice --dry-run", "leave out User:"),
        ("acl allow alice read write --on group/billing", "write has no effect"),
        ("acl allow app-* read --on topic/orders", "no pattern"),
        ("acl allow alice read --on topic/orders,wages", "fits no topic"),
        ("config get topic/orders retention.ms --all", "--all has no effect"),
        ("schema diff orders-value --type avro", "no file is named"),
        ("topic consume orders --json --fields key", "--fields has no effect"),
        ("topic consume orders --json --format text", "--format text has no effect"),
        ("topic consume orders --format json --value-encoding hex", "--value-encoding has no effect"),
        ("topic consume orders --key-encoding hex", "--fields names no key"),
        ("topic consume orders --value-encoding hex --iso-dates", "--iso-dates has no effect"),
        ("topic produce orders --separator :", "only one field"),
        ("topic produce orders --fields key,value --value a", "--fields has no effect"),
        ("topic produce orders --format json --value a", "--format json has no effect"),
        ("topic produce orders --fields key,value --key a", "its own key"),
        ("topic produce orders --fields partition,value --partition 1", "its own partition"),
        (&format!("topic produce orders --schema-registry http://{address}"), "only --schema"),
    ];
    // Each waits for its timeout, so all run at once.
    let commands = cases.map(|(line, reason)| {
        let mut command = fixture::klamm();
        command.args(line.split(' ')).args(["--bootstrap-server", &address, "--timeout", "1"]);
        (line, reason, command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap())
    });
    for (line, reason, command) in commands {
        let output = command.wait_with_output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.lines().any(|line| line.contains("warning: ") && line.contains(reason)), "{stderr}");
        assert_eq!(output.status.code(), Some(3), "{line}: {stderr}");
    }
}

#[test]
fn wrong_arguments_end_with_two() {
    for args in [
        &["topic"][..],
        &["topic", "create"],
        &["topic", "create", "orders", "--partitions", "0"],
        &["topic", "create", "orders", "--config", "retention"],
        &["topic", "list", "--bootstrap-server", "localhost"],
        &["topic", "list", "--bootstrap-server", "SSL://localhost:9092"],
        &["topic", "consume", "orders", "--from", "soon"],
        &["topic", "produce", "orders", "--separator", "\\q"],
        &["config", "get", "orders"],
        &["config", "set", "topic/orders", "retention.ms"],
        &["partition", "move", "orders-0"],
        &["partition", "move", "orders-0=1", "orders-0=2"],
        &["topic", "list", "--json", "--output", "table"],
        &["perf", "produce"],
        &["perf", "produce", "--topic", "or/ders"],
        &["perf", "produce", "--topic", "orders", "--acks", "2"],
        &["perf", "produce", "--topic", "orders", "--compression", "rar"],
    ] {
        let output = klamm(args);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0), "{args:?}");
    }
}

//! `klamm topic consume --share`, and `klamm group` for share groups and Streams groups.

use klamm_tests::share_member::ShareMember;
use klamm_tests::streams_requests::{heartbeat, join, subtopology};
use serde_json::{Value, json};

use crate::fixture::wait_for;
use crate::{Cluster, succeeds_with_a_closed_pipe, words};

const REJECT: i8 = 3;

impl Cluster {
    /// A node with the jobs `a` to `e`, in one batch.
    fn with_jobs() -> Self {
        let cluster = Self::start();
        cluster.done(&words("topic create jobs --partitions 1"));
        cluster.done(&words("topic produce jobs --value a --value b --value c --value d --value e"));
        cluster
    }

    /// The values of some fields in the first row of a command.
    fn fields(&self, line: &str, names: &str) -> Value {
        let row = self.rows(&words(line)).remove(0);
        words(names).into_iter().map(|name| row[name].clone()).collect()
    }
}

#[test]
fn a_share_consumer_takes_only_what_it_prints() {
    let cluster = Cluster::with_jobs();
    // With this limit, a record that is acquired twice without being printed is lost.
    cluster.done(&words(
        "config set group/workers share.auto.offset.reset=earliest share.delivery.count.limit=2",
    ));
    let consume = |more: &str| cluster.done(&words(&format!("topic consume jobs --share workers{more}")));
    assert_eq!([consume(" -n 1"), consume(" -n 1"), consume(" -n 1")], ["a\n", "b\n", "c\n"]);
    succeeds_with_a_closed_pipe(&mut cluster.command("topic consume jobs --share workers"));
    assert_eq!(cluster.fields("group describe workers", "start_offset lag members"), json!([3, 2, 0]));
    assert_eq!(consume(""), "d\ne\n");

    let follow = cluster.command("topic consume jobs --share workers --follow");
    let (mut follower, printed) = cluster.background(follow, "records");
    cluster.done(&words("topic produce jobs --value f"));
    wait_for("the new job", || printed() == "f\n");
    let error =
        cluster.rejected(&words("group reset-offsets workers --all-topics --to-earliest --execute"), 1);
    assert!(error.contains("NON_EMPTY_GROUP"), "{error}");
    follower.send_terminate().unwrap();
    assert!(follower.wait().unwrap().success());
    assert_eq!(cluster.fields("group describe workers", "start_offset lag members"), json!([6, 0, 0]));
}

#[test]
fn a_share_group_is_created_reset_and_deleted() {
    let cluster = Cluster::with_jobs();
    cluster.done(&words("group reset-offsets workers --share --topic jobs --to-offset 4 --execute"));
    cluster.done(&words("group reset-offsets workers --all-topics --shift-by -1 --execute"));
    assert_eq!(cluster.fields("group list", "group type state"), json!(["workers", "share", "Empty"]));
    assert_eq!(cluster.done(&words("topic consume jobs --share workers")), "d\ne\n");
    cluster.done(&words("group reset-offsets billing --topic jobs --to-earliest --execute"));
    let listed = cluster.tool("kafka-consumer-groups.sh --list").output().unwrap();
    assert_eq!(listed.stdout, b"billing\n");
    for (line, code, expected) in [
        ("topic consume jobs --share billing", 1, "not a share group"),
        ("topic consume jobs --share workers --from beginning", 2, "--from"),
        ("group reset-offsets billing --share --topic jobs --to-latest", 2, "is a classic group"),
        ("group delete-offsets workers --topic jobs:0", 2, "whole topics"),
    ] {
        let error = cluster.rejected(&words(line), code);
        assert!(error.contains(expected), "{line}: {error}");
    }
    assert_eq!(cluster.done(&words("group delete-offsets workers --topic jobs")), "jobs-0 deleted\n");
    assert!(cluster.rows(&words("group describe workers")).is_empty());
    assert_eq!(cluster.done(&words("group delete workers --dry-run")), "workers would be deleted\n");
    cluster.done(&words("group delete workers"));
    assert!(cluster.rejected(&words("group describe workers"), 1).contains("GROUP_ID_NOT_FOUND"));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_flight_and_dead_letters_are_shown() {
    let cluster = Cluster::with_jobs();
    let settings = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.jobs";
    cluster.done(&words(&format!("config set group/workers {settings} klamm.share.retry.backoff.ms=600000")));
    let mut member =
        ShareMember::join(&cluster.node.client(), "workers", "red\x1b[31m", "jobs").await.unwrap();
    assert_eq!(member.acquire().await.unwrap(), [(0, 4, 1)]);
    // Reject `a`, accept `b` and release `c`.
    member.send(&member.request(0, &[(0, 2, &[REJECT, 1, 2])])).await.unwrap();
    let counts =
        cluster.fields("group describe workers", "lag in_flight delayed pending_dead_letters members");
    assert_eq!(counts, json!([4, 2, 1, 1, 1]));
    let members = cluster.done(&words("group describe workers --members"));
    assert!(
        members.contains("cannot be written to dlq.jobs: the topic dlq.jobs does not exist")
            && members.contains(r"red\u{1b}[31m"),
        "{members}"
    );
    let problems = || String::from_utf8(cluster.with_input(&words("cluster health"), "").stdout).unwrap();
    wait_for("the alarm", || problems().contains("[dead-letters-failing]"));
    cluster.rejected(&words("cluster health"), 1);

    cluster.done(&words("group reset-offsets other --topic jobs --to-latest --execute"));
    cluster.done(&words("why group/other"));
    cluster.rejected(&words("why jobs"), 1);
    let why = cluster.with_input(&words("why group/workers --json"), "").stdout;
    let finding: serde_json::Value =
        serde_json::from_slice(why.split(|byte| *byte == b'\n').next().unwrap()).unwrap();
    assert_eq!(finding["code"], "dead-letters-failing");
    cluster.done(&words(finding["command"].as_str().unwrap())[1..]);
    cluster.done(&words("cluster health --wait 60"));
    let letters =
        cluster.fields("group describe workers --state", "dead_letter_topic dead_letter_topic_records");
    assert_eq!(letters, json!(["dlq.jobs", 1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_shows_its_statuses_and_tasks() {
    let cluster = Cluster::start();
    cluster.done(&words(
        "config set group/app streams.initial.rebalance.delay.ms=0 streams.assignment.interval.ms=0",
    ));
    let broker = cluster.node.client().any_broker().await.unwrap();
    // This creates the topic of the groups.
    cluster.rejected(&words("group describe app"), 1);
    let first = join("app", "thread-1", vec![subtopology("0", ["orders", "", "", ""])]);
    let mut response = broker.call(&first).await.unwrap();
    let described = cluster.done(&words("group describe app"));
    assert!(
        described.contains("NotReady") && described.contains("Source topics orders are missing"),
        "{described}"
    );
    let statuses = cluster.fields("group describe app --state", "statuses");
    assert_eq!(statuses[0][0]["status"], "MISSING_SOURCE_TOPICS");

    cluster.done(&words("topic create orders --partitions 2"));
    cluster.done(&words("topic produce orders --partition 0 --value a --value b"));
    response = broker.call(&heartbeat("app", "thread-1", response.member_epoch)).await.unwrap();
    let tasks = cluster.fields("group describe app --members", "process active_tasks standby_tasks");
    assert_eq!(tasks, json!(["process-thread-1", ["0_0", "0_1"], []]), "{response:?}");
    assert_eq!(cluster.fields("group describe app", "topic member"), json!(["orders", "thread-1"]));
    let reset = words("group reset-offsets app --topic orders --to-earliest --execute");
    assert!(cluster.rejected(&reset, 1).contains("NON_EMPTY_GROUP"));

    broker.call(&heartbeat("app", "thread-1", -1)).await.unwrap();
    cluster.done(&reset);
    assert_eq!(cluster.fields("group describe app", "committed_offset lag"), json!([0, 2]));
    assert_eq!(cluster.fields("group describe app --state", "type statuses"), json!(["streams", []]));
    cluster.done(&words("group delete app"));
}

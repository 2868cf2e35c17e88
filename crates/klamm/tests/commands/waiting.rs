//! Tools wait for brokers that are away, and use the partitions that are there meanwhile.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use klamm_tests::process::Process;

use crate::fixture::{klamm, ports, server, spawn_node, topic, wait_for};
use crate::kafka_names::{done, printed, tool};
use crate::{Cluster, words};

/// A command that keeps running. The function returns what it has printed so far to stdout and stderr.
fn watched(mut command: Command, path: &Path) -> (Process, impl Fn() -> String + use<>) {
    let child = Process::spawn_logged(&mut command, File::create(path).unwrap()).unwrap();
    let path = path.to_owned();
    (child, move || fs::read_to_string(&path).unwrap())
}

#[test]
fn tools_wait_for_a_broker_that_starts_late_and_a_member_outlasts_its_restart() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let [client, controller] = ports();
    let bootstrap = format!("127.0.0.1:{client}");
    let start = || {
        let node = server(&[
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("listeners", &format!("PLAINTEXT://{bootstrap},CONTROLLER://127.0.0.1:{controller}")),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", &format!("1@127.0.0.1:{controller}")),
            ("log.dirs", dir.join("data").to_str().unwrap()),
            ("offsets.topic.num.partitions", "1"),
            ("klamm.admin.listener", "none"),
        ]);
        spawn_node(node, &dir.join("log"))
    };
    let early = |line: &str, name: &str| {
        let mut command = tool(dir, &format!("{line} --bootstrap-server {bootstrap}"));
        fs::write(dir.join("input"), "a\n").unwrap();
        command.stdin(File::open(dir.join("input")).unwrap());
        watched(command, &dir.join(name))
    };
    let mut tools = [
        early("kafka-topics.sh --create --topic early", "topics"),
        early("kafka-console-producer.sh --topic orders", "producer"),
        early("klamm topic create own --timeout 60", "own"),
    ];
    // Each request gives up after a second, but the member does not.
    let member = "kafka-console-consumer.sh --topic orders --group billing --from-beginning \
                  --consumer-property default.api.timeout.ms=1000 --consumer-property request.timeout.ms=30000";
    let (_member, consumed) = early(member, "member");
    wait_for("the warnings", || tools.iter().all(|(_, output)| output().contains("still trying")));
    let node = start();
    for (child, output) in &mut tools {
        assert!(child.wait().unwrap().success(), "{}", output());
    }
    wait_for("the first record", || consumed().contains("\na\n"));

    drop(node);
    wait_for("the member's warning", || consumed().contains("WARN waiting for"));
    let _node = start();
    assert!(topic(&bootstrap, &words("produce orders --value b --timeout 60")).status.success());
    wait_for("the second record", || consumed().contains("\nb\n"));
    let mut list = klamm();
    assert!(done(list.args(["topic", "list", "--bootstrap-server", &bootstrap])).contains("early"));
}

#[test]
fn a_partition_without_a_leader_does_not_hold_up_the_others() {
    let cluster = Cluster::start();
    // The group's coordinator is on the first broker.
    cluster.done(&words("topic create other"));
    cluster.done(&words("group reset-offsets billing --topic other --to-latest --execute"));
    let [port] = ports();
    let health = cluster.rows(&words("cluster health --wait 60"));
    let start_second = || {
        let second = server(&[
            ("node.id", "2"),
            ("process.roles", "broker"),
            ("klamm.cluster.id", health[0]["cluster_id"].as_str().unwrap()),
            ("listeners", &format!("PLAINTEXT://127.0.0.1:{port}")),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", &format!("1@127.0.0.1:{}", cluster.node.controller_port)),
            ("log.dirs", cluster.home.path().join("second").to_str().unwrap()),
            ("klamm.admin.listener", "none"),
        ]);
        spawn_node(second, &cluster.home.path().join("second.log"))
    };
    let broker = start_second();
    cluster.done(&words("cluster health --brokers 2 --wait 60"));
    done(&mut cluster.tool("kafka-topics.sh --create --topic orders --replica-assignment 2,1"));
    cluster.done(&words("topic produce orders --partition 0 --value away --timeout 60"));
    cluster.done(&words("topic produce orders --partition 1 --value here --timeout 60"));
    cluster.done(&words("group reset-offsets audit --topic orders --to-earliest --execute"));
    drop(broker);
    wait_for("a partition without a leader", || {
        !cluster.rows(&words("partition list --unavailable")).is_empty()
    });

    let console = "kafka-console-consumer.sh --topic orders --from-beginning";
    let consumers = [
        (cluster.tool(console), "alone"),
        (cluster.tool(&format!("{console} --group billing")), "member"),
        (cluster.command("topic consume orders --from beginning --follow"), "own"),
    ];
    let consumers = consumers.map(|(command, name)| watched(command, &cluster.home.path().join(name)));
    let all_show = |text| wait_for(text, || consumers.iter().all(|(_, output)| output().contains(text)));
    let (code, records, error) = printed(&mut cluster.command("topic consume orders --timeout 3"));
    assert_eq!((code, records.as_str()), (1, "here\n"), "{error}");
    assert!(error.contains("partition orders-0: ") && error.contains("(LEADER_NOT_AVAILABLE)"), "{error}");
    // If these commands waited for the leader, they would hang.
    let own = cluster.command("group describe audit --timeout 3600");
    let kafkas = cluster.tool("kafka-consumer-groups.sh --describe --group audit --timeout 3600000");
    for (command, name) in [(own, "described"), (kafkas, "described-as-kafka")] {
        let (mut child, output) = watched(command, &cluster.home.path().join(name));
        wait_for(name, || child.try_wait().unwrap().is_some());
        let rows = output().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(child.wait().unwrap().success(), "{rows}");
        assert!(rows.contains("orders 0 0 - -") && rows.contains("orders 1 0 1 1"), "{rows}");
    }
    all_show("here\n");
    all_show("waiting for partition orders-0");
    let _broker = start_second();
    all_show("away\n");
}

//! The procedures of `docs/operate/recovery.md` for lost and restored controllers.

mod nodes;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use nodes::{Nodes, PAGE, blocks};

use crate::fixture::wait_for;

const CHECKING: &str = "Checking the quorum";
const BACKING_UP: &str = "Backing up the metadata";
const RESTORING: &str = "Restoring a controller from a copy";
const REPLACING: &str = "Replacing a lost quorum";
const STARTING_OVER: &str = "When the metadata is lost";

#[test]
fn every_command_of_the_page_has_a_test() {
    let tested =
        [CHECKING, BACKING_UP, RESTORING, REPLACING, STARTING_OVER].map(|heading| blocks(heading).len());
    assert_eq!(tested, [1, 1, 2, 4, 1]);
    assert_eq!(PAGE.matches("```sh").count(), tested.iter().sum::<usize>());
}

/// Copies the disk of controller 1 in the middle of a term.
fn copy_controller(nodes: &mut Nodes) {
    nodes.kill(&[1]);
    nodes.on(1, r#"cp -a "$METADATA" "$COPY""#);
    nodes.up(&[1]);
}

/// The highest `field` in the output of a command with JSON lines.
fn highest(nodes: &Nodes, command: &str, field: &str) -> i64 {
    let rows = nodes.on(1, command);
    let rows = rows.lines().map(|row| serde_json::from_str::<serde_json::Value>(row).unwrap());
    rows.map(|row| row[field].as_i64().unwrap()).max().unwrap()
}

#[test]
fn after_a_restore_a_broker_that_was_down_since_the_copy_waits_for_the_others() {
    let mut nodes = Nodes::start(&[1], &[2, 3, 4]);
    nodes.create("orders");
    nodes.write("orders");
    // The copy shows broker 4 as in sync, and that broker knows nothing newer.
    nodes.kill(&[1, 4]);
    nodes.on(1, r#"cp -a "$METADATA" "$COPY""#);
    nodes.up(&[1]);
    nodes.verify();

    nodes.kill(&[1, 2, 3]);
    nodes.on(1, blocks(RESTORING)[0]);
    nodes.up(&[1, 4]);
    nodes.wait_until_ready(4);
    let health = String::from_utf8(nodes.try_on(1, "klamm cluster health").stdout).unwrap();
    for problem in ["2 partitions have no leader", "broker 2 is fenced", "broker 3 is fenced"] {
        assert!(health.contains(problem), "{health}");
    }
    nodes.up(&[2, 3]);
    nodes.on(1, blocks(RESTORING)[1]);
    nodes.verify();
}

#[test]
fn a_controller_that_is_rolled_back_loses_no_record() {
    const ROLL_BACK: &str = r#"rm -rf "$METADATA"; cp -a "$COPY" "$METADATA""#;
    let mut nodes = Nodes::start(&[1], &[2, 3, 4]);
    for topic in ["orders", "renewed"] {
        nodes.create(topic);
        nodes.write(topic);
    }
    nodes.on(1, "klamm topic create gone -r 3");
    copy_controller(&mut nodes);
    nodes.wait_until_healthy();
    nodes.on(1, "klamm topic delete gone renewed --yes; klamm topic alter orders -c retention.ms=987654321");
    for topic in ["renewed", "later"] {
        nodes.create(topic);
    }
    // The copy shows this broker as in sync.
    nodes.kill(&[4]);
    nodes.verify();
    let epoch = |nodes: &Nodes| highest(nodes, "klamm partition list orders --json", "leader_epoch");
    let offset = |nodes: &Nodes| highest(nodes, "klamm cluster quorum --json", "high_watermark");
    let epoch_before = epoch(&nodes);
    let offset_before = offset(&nodes);

    nodes.kill(&[1, 2, 3]);
    nodes.on(1, ROLL_BACK);
    nodes.up(&[1, 4]);
    nodes.wait_until_ready(4);
    nodes.up(&[2, 3]);
    nodes.on(1, blocks(RESTORING)[1]);
    nodes.verify();
    assert!(epoch(&nodes) > epoch_before && offset(&nodes) > offset_before);
    assert!(nodes.on(1, "klamm config get topic/orders").contains("987654321"));
    assert!(!nodes.on(1, "klamm topic list").contains("gone"));

    // The same copy again, under running brokers.
    let epoch_before = epoch(&nodes);
    nodes.kill(&[1]);
    nodes.on(1, ROLL_BACK);
    nodes.up(&[1]);
    crate::fixture::wait_for("new leader epochs", || epoch(&nodes) > epoch_before);
    nodes.wait_until_healthy();
    nodes.verify();
}

#[test]
fn a_copy_in_which_records_were_acknowledged_refuses_newer_brokers_after_a_restart() {
    const OLD: [usize; 3] = [1, 3, 4];
    let mut nodes = Nodes::start(&[1], &[2, 3, 4]);
    nodes.create("orders");
    nodes.kill(&[2]);
    nodes.write("orders");
    nodes.kill(&OLD);
    OLD.iter().for_each(|id| drop(nodes.on(*id, r#"cp -a "$DATA" "$COPY""#)));
    nodes.up(&[1, 2, 3, 4]);
    nodes.wait_until_healthy();
    nodes.write("orders");
    nodes.kill(&[1, 2, 3, 4]);

    OLD.iter().for_each(|id| drop(nodes.on(*id, r#"rm -r "$DATA"; mv "$COPY" "$DATA""#)));
    nodes.up(&OLD);
    [3, 4].into_iter().for_each(|id| nodes.wait_until_ready(id));
    nodes.on(1, "klamm topic produce orders --partition 0 --value since");
    nodes.kill(&OLD);
    nodes.up(&[1, 2]);
    assert!(nodes.wait_for_failure(2).contains("serve another history"));

    // The operator chooses the records of broker 2.
    nodes.kill(&[1]);
    OLD.iter().for_each(|id| fs::remove_dir_all(nodes.data(*id)).unwrap());
    fs::copy(nodes.data(2).join("metadata-image"), nodes.home(1).join("metadata.backup")).unwrap();
    nodes.on(1, blocks(REPLACING)[1]);
    nodes.up(&[1, 2, 3, 4]);
    nodes.wait_until_healthy();
    nodes.verify();
}

#[test]
fn a_quorum_of_controllers_is_replaced_under_running_brokers() {
    let mut nodes = Nodes::start(&[1, 2, 3], &[4, 5]);
    nodes.create("orders");
    nodes.on(4, blocks(BACKING_UP)[0]);
    let backup = nodes.home(4).join("metadata.backup");
    assert_eq!(fs::metadata(&backup).unwrap().permissions().mode() & 0o777, 0o600);
    nodes.create("later");
    nodes.verify();
    let [recover, from_backup, ..] = blocks(REPLACING)[..] else { panic!("the page has changed") };
    assert!(nodes.refusal(1, recover).contains("this node is running"));

    nodes.kill(&[1]);
    nodes.wait_for_output("klamm cluster health", "voter 1 of the metadata quorum does not respond");
    assert!(nodes.refusal(1, recover).contains("most voters still accept connections"));
    nodes.kill(&[2]);
    nodes.wait_for_output(blocks(CHECKING)[0], "no active controller, 1 of 3 voters respond");
    nodes.kill(&[3]);
    for id in 1..=3 {
        fs::remove_dir_all(nodes.data(id)).unwrap();
    }
    assert!(nodes.refusal(1, recover).contains("give --from a backup"));
    fs::write(nodes.home(1).join("metadata.backup"), &fs::read(&backup).unwrap()[..100]).unwrap();
    assert!(nodes.refusal(1, from_backup).contains("corrupt or incomplete"));
    fs::copy(&backup, nodes.home(1).join("metadata.backup")).unwrap();
    nodes.on(1, from_backup);
    nodes.up(&[1, 2, 3]);
    nodes.wait_for_output("klamm cluster health", "healthy:");
    nodes.wait_until_healthy();
    nodes.verify();
}

#[test]
fn nodes_that_have_joined_the_new_quorum_still_return_their_newer_metadata() {
    let mut nodes = Nodes::start(&[1, 2, 3], &[1, 2, 3]);
    nodes.on(1, blocks(BACKING_UP)[0]);
    nodes.create("later");
    nodes.write("later");
    nodes.kill(&[1, 2, 3]);
    (1..=3).for_each(|id| drop(nodes.on(id, r#"rm -r "$METADATA""#)));
    nodes.on(1, r#"rm -f "$DATA/metadata-image""#);
    nodes.on(1, blocks(REPLACING)[1]);
    nodes.up(&[1]);
    // Each joins the new quorum, which has no leader yet, and ends before its broker has registered.
    for id in [2, 3] {
        let identity = nodes.data(id).join("meta.properties");
        let former = fs::read(&identity).unwrap();
        nodes.up(&[id]);
        wait_for("the id of the new quorum", || fs::read(&identity).is_ok_and(|now| now != former));
        nodes.kill(&[id]);
    }
    nodes.up(&[2, 3]);
    (1..=3).for_each(|id| nodes.wait_until_ready(id));
    nodes.wait_for_output("klamm topic list", "later");
    // Broker 1 may register before the others have returned the topic. It then sets its logs aside and copies them
    // again, and the cluster is healthy only after the operator has moved them away.
    nodes.on(1, r#"mkdir "$COPY"; find "$DATA" -maxdepth 1 -name 'later-*-stray' -exec mv {} "$COPY" \;"#);
    nodes.wait_until_healthy();
    nodes.verify();
}

#[test]
fn one_node_of_three_replaces_the_quorum_and_a_former_controller_changes_nothing() {
    let mut nodes = Nodes::start(&[1, 2, 3], &[1, 2, 3]);
    nodes.create("orders");
    nodes.write("orders");
    let [recover, _, rejoin, elect] = blocks(REPLACING)[..] else { panic!("the page has changed") };
    // A controller knows its quorum at a start only if it has stored a committed index, as it does when it stops.
    nodes.stop(3);
    nodes.kill(&[1, 2]);
    fs::remove_dir_all(nodes.data(2)).unwrap();
    assert!(nodes.on(1, recover).contains("1 topics with 2 partitions"));
    // The command is also run on a second node, which starts and so belongs to a quorum of its own.
    nodes.on(3, r#"cp -a "$METADATA" "$METADATA.former""#);
    nodes.on(3, recover);
    let identity = nodes.data(3).join("meta.properties");
    let former = fs::read(&identity).unwrap();
    nodes.up(&[3]);
    wait_for("the id of its own quorum", || fs::read(&identity).is_ok_and(|now| now != former));
    assert!(nodes.refusal(3, rejoin).contains("this node is running"));
    nodes.kill(&[3]);
    assert!(nodes.on(3, rejoin).contains("-stray"));
    nodes.up(&[1, 2, 3]);
    nodes.wait_until_healthy();
    nodes.verify();

    nodes.kill(&[3]);
    nodes.on(3, r#"rm -r "$METADATA"; mv "$METADATA.former" "$METADATA""#);
    nodes.up(&[3]);
    assert!(nodes.wait_for_failure(3).contains("belongs to quorum"));
    nodes.verify();

    // Only one node is left, so only the operator can accept its logs.
    nodes.kill(&[1, 2]);
    nodes.on(1, r#"sed -i '/voters=/s/,.*//' server.properties"#);
    nodes.on(1, recover);
    nodes.up(&[1]);
    nodes.wait_until_ready(1);
    nodes.up(&[2]);
    assert!(nodes.wait_for_failure(2).contains("whose log this node's controller still has"));
    nodes.on(1, elect);
    nodes.on(1, "klamm config set brokers min.insync.replicas=1");
    nodes.verify();

    nodes.kill(&[1]);
    assert!(nodes.on(1, blocks(STARTING_OVER)[0]).contains("record-0"));
    nodes.up(&[1]);
    nodes.wait_until_ready(1);
    assert!(!nodes.on(1, "klamm topic list").contains("orders"));
}

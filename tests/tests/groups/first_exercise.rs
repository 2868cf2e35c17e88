//! What users try first with a new cluster: a producer, a consumer that dies and continues where it was, a second
//! group, and more members than partitions.

use std::collections::BTreeSet;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::setup::bootstrap;
use klamm_tests::{skip, tools};
use serde_json::{Value, json};
use tokio::process::Command;

use super::program::{Event, PATIENCE, Program, python};
use super::{create, three};

const TOPIC: &str = "demo_1";

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_goes_on_where_it_stopped() {
    let Some(python) = skip::unless("a_consumer_goes_on_where_it_stopped", python().await) else { return };
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let cluster = Cluster::start(&one).await.unwrap();
    create(&cluster, TOPIC, 2, 1).await;
    let bootstrap = bootstrap(&cluster);
    let mut writer = Program::start(&python, "writer.py", &[&bootstrap, TOPIC, "0.01"]);
    writer.until("100 records", |writer| (writer.numbers().len() >= 100).then_some(())).await.unwrap();
    let mut member = Program::start(&python, "member.py", &[&bootstrap, "demo_group", TOPIC]);
    member.until("50 records", |member| (member.numbers().len() >= 50).then_some(())).await.unwrap();
    member.until("the first records", has_first_two).await.unwrap();
    let first = numbers(&member.stop().await);
    let mut member = Program::start(&python, "member.py", &[&bootstrap, "demo_group", TOPIC]);
    member.until("50 more", |member| (member.numbers().len() >= 50).then_some(())).await.unwrap();
    let second = numbers(&member.stop().await);
    let both: BTreeSet<_> = first.iter().chain(&second).collect();
    assert_eq!(both.len(), first.len() + second.len(), "nothing is read twice: {first:?} {second:?}");
    assert!(both.len() > 90 && both.contains(&0), "{both:?}");
    kcat_reads_with_a_group(&cluster).await;
}

/// `kcat -G` reads from the beginning, and commits when it ends.
async fn kcat_reads_with_a_group(cluster: &Cluster) {
    const COUNT: usize = 20;
    let found = tokio::task::spawn_blocking(tools::kcat).await.unwrap();
    let Some(kcat) = skip::unless("a_consumer_goes_on_where_it_stopped (kcat)", found) else { return };
    let mut command = Command::new(kcat);
    command.args(["-b", &bootstrap(cluster), "-X", "auto.offset.reset=earliest", "-f", "%p %o\n"]);
    command.args(["-c", &COUNT.to_string(), "-G", "kcat", TOPIC]).kill_on_drop(true);
    let output = tokio::time::timeout(PATIENCE, command.output()).await.unwrap().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.lines().count() == COUNT, "{output:?}");
    assert!(printed.lines().next().is_some_and(|first| first.ends_with(" 0")), "{printed}");
    let committed = cluster.admin().committed_offsets("kcat").await.unwrap();
    let read: i64 = committed.values().map(|found| found.offset.0).sum();
    assert!(usize::try_from(read).unwrap() >= COUNT, "{committed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_usual_first_exercise() {
    let Some(python) = skip::unless("the_usual_first_exercise", python().await) else { return };
    let cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    create(&cluster, TOPIC, 2, 3).await;
    let bootstrap = bootstrap(&cluster);
    let member = |group: &str| {
        let settings =
            ["auto_commit_interval_ms=200", "session_timeout_ms=6000", "heartbeat_interval_ms=500"];
        let arguments = [&[&*bootstrap, group, TOPIC], &settings[..]].concat();
        Program::start(&python, "member.py", &arguments)
    };
    let _writer = Program::start(&python, "writer.py", &[&bootstrap, TOPIC, "0.1"]);

    // The first consumer reads everything from the beginning, and dies.
    let mut first = member("demo_group");
    first.until("20 records", |first| (first.numbers().len() >= 20).then_some(())).await.unwrap();
    assert_eq!(first.assignment(), Some(vec![0, 1]));
    first.until("the first records", has_first_two).await.unwrap();
    wait_for_commit(&cluster, &first).await;
    let before = numbers(&first.kill().await);
    assert!(before.contains(&0) && before.contains(&1), "{before:?}");

    // It restarts and continues: at most the uncommitted records are read again.
    let mut first = member("demo_group");
    let wanted = before.len() as u64 + 10;
    let all = first.until("all records so far", |first| {
        let read: BTreeSet<_> = before.iter().copied().chain(first.numbers()).collect();
        (0..wanted).all(|number| read.contains(&number)).then_some(())
    });
    all.await.unwrap();
    let after = first.numbers();
    assert!(after[0] > 0, "it begins anew: {after:?}");

    // Another group has offsets of its own.
    let mut other = member("another_group");
    other.until("the first records", has_first_two).await.unwrap();
    other.stop().await;

    // Two members have a partition each, and a third has none.
    let mut second = member("demo_group");
    second.until("a partition", |second| second.assignment().filter(|all| all.len() == 1)).await.unwrap();
    first.until("the other one", |first| first.assignment().filter(|all| all.len() == 1)).await.unwrap();
    assert_ne!(first.assignment(), second.assignment());
    let mut third = member("demo_group");
    let mut members = [&mut first, &mut second, &mut third];
    let mut shares = Vec::new();
    for member in &mut members {
        let share = member.until("its share of three", |member| {
            let generations =
                member.events().iter().filter(|event| matches!(event, Event::Assigned { .. })).count();
            member.assignment().filter(|_| generations > 0)
        });
        shares.push(share.await.unwrap());
    }
    wait_for_shares(&mut members, &[0, 1, 1]).await;
    wait_for_description(&bootstrap).await;

    // One member leaves, and its partition goes to the idle one.
    let gone =
        members.iter().position(|member| member.assignment().is_some_and(|all| all.len() == 1)).unwrap();
    let mut left: Vec<Program> = vec![first, second, third];
    left.remove(gone).stop().await;
    wait_for_shares(&mut left.iter_mut().collect::<Vec<_>>(), &[1, 1]).await;
}

/// Waits until the members have these numbers of partitions, in ascending order, and no partition has two members.
async fn wait_for_shares(members: &mut [&mut Program], expected: &[usize]) {
    let shared = wait_for("the partitions are shared", PATIENCE, async || {
        let shares: Vec<_> = members.iter().map(|member| member.assignment()).collect();
        let mut counts: Vec<_> = shares.iter().map(|share| share.as_ref().map_or(0, Vec::len)).collect();
        counts.sort_unstable();
        let owned: BTreeSet<_> = shares.iter().flatten().flatten().collect();
        let is_shared = shares.iter().all(Option::is_some) && counts == expected && owned.len() == 2;
        is_shared.then_some(()).ok_or_else(|| format!("{shares:?}"))
    });
    shared.await.unwrap();
}

/// Waits until `klamm group describe` shows three members, two of which own a partition, and the lag in both partitions.
async fn wait_for_description(bootstrap: &str) {
    let describe = async |options: &[&str]| -> Vec<Value> {
        let mut command = Command::new(binary().unwrap());
        command.args([
            "group",
            "describe",
            "demo_group",
            "--output",
            "json",
            "--bootstrap-server",
            bootstrap,
        ]);
        let output = command.args(options).output().await.unwrap();
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    };
    let described = wait_for("the description of the group", PATIENCE, async || {
        let (partitions, members) = (describe(&[]).await, describe(&["--members"]).await);
        let is_right = |row: &Value| {
            let owned = json!([format!("{TOPIC}-{}", row["partition"])]);
            let is_owner =
                |member: &Value| member["member"] == row["member"] && member["partitions"] == owned;
            members.iter().any(is_owner) && row["lag"].is_u64() && row["lag_ms"].is_u64()
        };
        let is_shown = (partitions.len(), members.len()) == (2, 3) && partitions.iter().all(is_right);
        is_shown.then_some(()).ok_or_else(|| format!("{partitions:?} {members:?}"))
    });
    described.await.unwrap();
}

/// The records of one partition may come before those of the other.
fn has_first_two(member: &Program) -> Option<()> {
    [0, 1].iter().all(|number| member.numbers().contains(number)).then_some(())
}

/// Waits until `demo_group` has committed all that this member has read so far.
async fn wait_for_commit(cluster: &Cluster, member: &Program) {
    let (admin, events) = (cluster.admin(), member.events());
    let committed = wait_for("the commit", PATIENCE, async || {
        let offsets = admin.committed_offsets("demo_group").await.map_err(|error| error.to_string())?;
        let is_committed = |event: &Event| {
            let Event::Record { partition, offset, .. } = event else { return true };
            offsets.iter().any(|(at, found)| at.partition.0 == *partition && found.offset.0 > *offset)
        };
        events.iter().all(is_committed).then_some(()).ok_or_else(|| format!("{offsets:?}"))
    });
    committed.await.unwrap();
}

fn numbers(events: &[Event]) -> Vec<u64> {
    let number = |event: &Event| match event {
        Event::Record { number, .. } => Some(*number),
        _ => None,
    };
    events.iter().filter_map(number).collect()
}

//! `klamm topic consume` with an end and as a member of a group, and the encodings of `klamm topic produce`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::process::Process;
use rustix::process::{Pid, Signal, kill_process};

use super::verbs::Verbs;
use crate::cluster::SECOND;

/// The standard output of a command that must succeed, with spaces between its lines.
async fn printed(cluster: &Cluster, line: &str) -> String {
    let output =
        Verbs::at(cluster, 1).run(&line.split(' ').chain(["--timeout", "60"]).collect::<Vec<_>>()).await;
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap().lines().collect::<Vec<_>>().join(" ")
}

fn start(cluster: &Cluster, line: &str, stdin: impl Into<Stdio>, stdout: impl Into<Stdio>) -> Process {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).args(["--bootstrap-server", &cluster.endpoint(1).to_string()]);
    Process::spawn(command.stdin(stdin).stdout(stdout)).unwrap()
}

async fn until_success(process: &mut Process) {
    let ended = wait_for("the end of a command", 120 * SECOND, async || {
        process.try_wait().unwrap().ok_or_else(String::new)
    });
    assert!(ended.await.unwrap().success());
}

pub(super) async fn a_read_stops_before_an_offset_or_a_time(cluster: &Cluster) {
    printed(cluster, "topic create timed --partitions 1 -c retention.ms=-1").await;
    let (reader, mut writer) = io::pipe().unwrap();
    writer.write_all(b"1000\ta\n2000\tb\n3000\tc\n4000\td\n").unwrap();
    drop(writer);
    until_success(&mut start(cluster, "topic produce timed --fields timestamp,value", reader, Stdio::null()))
        .await;
    for (options, expected) in [
        ("--from 1 --until 3", "b c"),
        ("--until @3000", "a b"),
        ("--until -1", "a b c"),
        ("--until 99", "a b c d"),
        ("--until now", "a b c d"),
    ] {
        assert_eq!(printed(cluster, &format!("topic consume timed {options}")).await, expected, "{options}");
    }
    for (options, notice) in [
        ("--from 2 --until 1", "--from is after --until"),
        ("--from 1m --until 1h", "--from is after --until"),
        ("--from -1 --until 1", "offset 3 is after --until in timed-0"),
        ("--from 99", "beyond the end of timed-0, which is offset 4"),
    ] {
        let line = format!("topic consume timed --timeout 60 {options}");
        let output = Verbs::at(cluster, 1).run(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(notice), "{output:?}");
    }
}

/// All four records of `timed` are fetched together, so each run fetches more than it prints.
pub(super) async fn a_group_commits_only_what_was_printed(cluster: &Cluster) {
    let line = "topic consume timed --group readers";
    assert_eq!(printed(cluster, &format!("{line} --count 1")).await, "a");
    assert_eq!(printed(cluster, &format!("{line} --until 2")).await, "b");
    let (reader, mut writer) = io::pipe().unwrap();
    drop(reader);
    let closed =
        wait_for("a closed pipe", 60 * SECOND, async || writer.write(b"x").err().ok_or_else(String::new));
    closed.await.unwrap();
    until_success(&mut start(cluster, line, Stdio::null(), writer)).await;
    assert_eq!(printed(cluster, &format!("{line} --from beginning")).await, "c d");
    assert_eq!(printed(cluster, line).await, "");
    let why = Verbs::at(cluster, 1).run(&["why", "readers"]).await;
    assert!(String::from_utf8_lossy(&why.stderr).contains("hint: write group/readers"), "{why:?}");
}

pub(super) async fn members_share_partitions_and_commit_at_ctrl_c(cluster: &Cluster) {
    printed(cluster, "topic create shared --partitions 2").await;
    let dir = tempfile::tempdir().unwrap();
    let files = ["first", "second"].map(|name| dir.path().join(name));
    let line = "topic consume shared --group pair --from beginning --follow";
    let mut members =
        files.each_ref().map(|file| start(cluster, line, Stdio::null(), File::create(file).unwrap()));
    let admin = cluster.admin();
    let balanced = wait_for("a partition for each member", 120 * SECOND, async || {
        let group = admin.describe_group("pair").await.map_err(|error| error.to_string())?;
        let shares: Vec<_> = group.members.iter().map(|member| member.partitions.len()).collect();
        if shares == [1, 1] && group.state == "Stable" { Ok(()) } else { Err(format!("{group:?}")) }
    });
    balanced.await.unwrap();
    printed(cluster, "topic produce shared --partition 0 --value zero").await;
    printed(cluster, "topic produce shared --partition 1 --value one").await;
    let read = |file: &Path| fs::read_to_string(file).unwrap();
    let both = wait_for("a record for each member", 120 * SECOND, async || {
        files.iter().all(|file| read(file).ends_with('\n')).then_some(()).ok_or_else(String::new)
    });
    both.await.unwrap();
    let third = Verbs::at(cluster, 1).run(&["topic", "consume", "shared", "--group", "pair"]).await;
    assert!(String::from_utf8_lossy(&third.stderr).contains("of 2 partitions; the others"), "{third:?}");
    for member in &mut members {
        kill_process(Pid::from_child(member), Signal::INT).unwrap();
        until_success(member).await;
    }
    let outputs: BTreeSet<_> = files.iter().map(|file| read(file)).collect();
    assert_eq!(outputs, ["one\n".to_owned(), "zero\n".to_owned()].into());
    assert!(admin.describe_group("pair").await.unwrap().members.is_empty());
    assert_eq!(printed(cluster, "topic consume shared --group pair").await, "");
}

pub(super) async fn arguments_are_decoded_like_lines(cluster: &Cluster) {
    printed(cluster, "topic create encoded --partitions 1").await;
    printed(cluster, "topic produce encoded --key-encoding base64 -k YQ== --value-encoding hex -v 6869")
        .await;
    assert_eq!(printed(cluster, "topic consume encoded --fields key,value --separator :").await, "a:hi");
    printed(cluster, "topic produce encoded --null NULL --value-encoding hex -k NULL -v NULL").await;
    let line = "topic consume encoded --from 1 --fields key,value --separator : --null none";
    assert_eq!(printed(cluster, line).await, "none:none");
}

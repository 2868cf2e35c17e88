//! The remedies for alarms about a broker's logs, disks, links and clock.

use std::collections::BTreeSet;

use klamm_types::{AlarmCode, BrokerId, TopicPartition};

use super::{LOOK_AGAIN, disks, electing, leaderless_on, nodes, nodes_text, while_stopped};
use crate::why::{AWAIT_HEALTH, Facts, Remedy};
use crate::{BrokerAlarm, PartitionView};

type Alarms<'a> = [(BrokerId, &'a BrokerAlarm)];

pub(super) fn remedies(facts: &Facts, code: AlarmCode, alarms: &Alarms<'_>) -> Vec<Remedy> {
    let Some(&(broker, first)) = alarms.first() else { return Vec::new() };
    let by_hand = |act: &str| vec![Remedy::new().act(act).run(AWAIT_HEALTH)];
    match code {
        AlarmCode::PeerUnreachable | AlarmCode::FetchFailing => nodes::for_broken_link(),
        AlarmCode::ClockDisagrees => {
            by_hand("compare `date -u` on the nodes' machines, and set each clock that is off, for example with NTP")
        }
        AlarmCode::DiskHung => by_hand(disks::UNBLOCK),
        AlarmCode::NodeStuck => by_hand(&format!(
            "if it does not recover by itself within a minute, keep the log for a bug report, and {}",
            restart(alarms)
        )),
        AlarmCode::DiskDemoted => disks::for_demoted(broker),
        AlarmCode::LogDamaged => for_damage(facts, alarms),
        AlarmCode::NoSoundCopy => for_no_sound_copy(alarms),
        // A new quorum skips the leader epochs that the logs have used.
        AlarmCode::ReplicaOffline if super::is_about_old_metadata(first) => vec![nodes::replacing_quorum(facts, Remedy::new())],
        AlarmCode::ReplicaOffline => for_offline_replicas(facts, broker, alarms),
        AlarmCode::OnlyCopyMissing => for_missing_logs(facts, broker),
        AlarmCode::LeaderLacksRecords => vec![for_old_leaders(facts, alarms)],
        AlarmCode::StrayLogs => for_strays(broker),
        AlarmCode::CompactionFails => for_failing_compaction(alarms),
        AlarmCode::CleanerPanicked => vec![
            Remedy::new()
                .act(format!("report the line `thread panicked` in the log of node {broker} as a bug; the rest can wait while the disk has room"))
                .act("install a release without the bug")
                .act(restart(alarms))
                .run(AWAIT_HEALTH),
        ],
        _ => Vec::new(),
    }
}

fn brokers(alarms: &Alarms<'_>) -> BTreeSet<BrokerId> {
    alarms.iter().map(|(id, _)| *id).collect()
}

fn restart(alarms: &Alarms<'_>) -> String {
    let brokers = brokers(alarms);
    let order = if brokers.len() > 1 { ", one at a time" } else { "" };
    format!("restart {}{order}", nodes_text(brokers))
}

fn partitions(alarms: &Alarms<'_>) -> BTreeSet<TopicPartition> {
    alarms.iter().filter_map(|(_, alarm)| alarm.fields.partition.clone()).collect()
}

fn names(partitions: &BTreeSet<TopicPartition>) -> Vec<String> {
    partitions.iter().map(ToString::to_string).collect()
}

fn view<'a>(facts: &'a Facts, at: &TopicPartition) -> Option<&'a PartitionView> {
    facts.topics.iter().find(|topic| topic.name == at.topic.as_str())?.partition(at.partition)
}

/// Returns `None` if no alarm names offsets that cannot be repaired.
fn accepting_loss(condition: &str, alarms: &Alarms<'_>) -> Option<Remedy> {
    let range = |alarm: &BrokerAlarm| {
        let offsets = alarm.fields.offsets.as_ref()?;
        Some((alarm.fields.partition.clone()?, offsets.start.0, offsets.end.0))
    };
    let ranges: BTreeSet<_> = alarms.iter().filter_map(|(_, alarm)| range(alarm)).collect();
    let count =
        ranges.iter().fold(0_i64, |count, (_, start, end)| count.saturating_add(end.saturating_sub(*start)));
    let remedy = Remedy::when(condition)
        .costing(format!("it loses the records at these offsets, at most {count}; consumers skip them"));
    let commands = ranges.iter().map(|(at, start, end)| {
        format!(
            "klamm partition accept-loss {at} --offsets {start}..{end}  # loses {start} to {}",
            end.saturating_sub(1)
        )
    });
    (!ranges.is_empty()).then(|| commands.fold(remedy, Remedy::run))
}

fn for_damage(facts: &Facts, alarms: &Alarms<'_>) -> Vec<Remedy> {
    let Some(accepting) = accepting_loss("the disks of the other replicas are lost", alarms) else {
        return vec![
            Remedy::when("it is being repaired").run(AWAIT_HEALTH),
            Remedy::when("the repair has failed")
                .act("correct the error in the message, such as a lack of space; the broker tries again by itself")
                .run(AWAIT_HEALTH),
        ];
    };
    let partitions = partitions(alarms);
    let replicas = partitions.iter().filter_map(|at| view(facts, at)).flat_map(|view| &view.replicas);
    let down: BTreeSet<_> =
        replicas.copied().filter(|id| !matches!(facts.brokers.get(id), Some(Ok(_)))).collect();
    let start = match down.is_empty() {
        true => "bring the other replicas back into service, as their own findings say".to_owned(),
        false => format!("start {}", nodes_text(down)),
    };
    vec![Remedy::when("another replica can return").act(start).run(AWAIT_HEALTH), accepting]
}

fn for_no_sound_copy(alarms: &Alarms<'_>) -> Vec<Remedy> {
    // The other replicas repair themselves from one sound copy.
    let Some(&(broker, first)) = alarms.first() else { return Vec::new() };
    let directory =
        first.fields.partition.as_ref().map_or_else(|| "the partition".to_owned(), ToString::to_string);
    let restoring = Remedy::when(format!("a backup of node {broker} has these offsets, and the segment was not compacted since"))
        .act(format!("stop node {broker}"))
        .act(format!(
            "copy its directory of {directory} to a safe place. In the backup, find the .log file with the highest number \
             that is not above the first corrupt offset; SEGMENT_FILE has the same name on the node"
        ))
        .run("dd if=BACKUP_FILE of=SEGMENT_FILE conv=notrunc,fsync  # unlike cp, this keeps newer records")
        .act(format!("start node {broker}"));
    let all = [restoring].into_iter().chain(accepting_loss("there is no backup", alarms));
    all.map(|remedy| remedy.run(AWAIT_HEALTH)).collect()
}

fn moving_away(partitions: &BTreeSet<TopicPartition>) -> String {
    format!("move {} out of the log directories there, and keep the files", names(partitions).join(", "))
}

fn for_offline_replicas(facts: &Facts, broker: BrokerId, alarms: &Alarms<'_>) -> Vec<Remedy> {
    let mut partitions = partitions(alarms);
    let correct = format!("correct what its log says about {}", names(&partitions).join(", "));
    let correcting = Remedy::when(format!("the log of node {broker} names a cause that you can correct"));
    let mut remedies = vec![while_stopped(correcting, [broker], correct).run(AWAIT_HEALTH)];
    partitions
        .retain(|at| view(facts, at).and_then(|view| view.leader).is_some_and(|leader| leader != broker));
    if !partitions.is_empty() {
        let copying = Remedy::when("its files are wrong, so that it should copy the leader's");
        remedies.push(while_stopped(copying, [broker], moving_away(&partitions)).run(AWAIT_HEALTH));
    }
    remedies
}

fn log_dirs(facts: &Facts, broker: BrokerId) -> String {
    match facts.brokers.get(&broker).and_then(|seen| seen.as_ref().ok()).map(|seen| &seen.dirs[..]) {
        Some([only]) => only.path.clone(),
        _ => "its log directory".to_owned(),
    }
}

fn for_missing_logs(facts: &Facts, broker: BrokerId) -> Vec<Remedy> {
    let missing = leaderless_on(facts, broker);
    // The alarm is about a partition outside the subject, or one that has just got a leader.
    if missing.is_empty() {
        return vec![Remedy::new().act(format!("{LOOK_AGAIN}, for the whole cluster"))];
    }
    let restore = format!(
        "mount its disk, or put {} back into {}, in place of the directory without records that the node has made",
        missing.join(", "),
        log_dirs(facts, broker)
    );
    let restoring = Remedy::when("the files still exist, on an unmounted disk or elsewhere");
    vec![
        while_stopped(restoring, [broker], restore).run(AWAIT_HEALTH),
        electing(Remedy::when("they are gone for good, and all brokers that can run do"), &missing),
    ]
}

/// Every replica that is in sync with such a leader lacks the records too, and would succeed it.
fn for_old_leaders(facts: &Facts, alarms: &Alarms<'_>) -> Remedy {
    let mut partitions = partitions(alarms);
    let old_replicas = |at: &TopicPartition| {
        let has_more = |id: &BrokerId| {
            alarms.iter().any(|(own, alarm)| own == id && alarm.fields.partition.as_ref() == Some(at))
        };
        let in_sync = view(facts, at).into_iter().flat_map(|view| &view.in_sync_replicas);
        BTreeSet::from_iter(in_sync.copied().filter(|id| !has_more(id)))
    };
    let Some(old) = partitions.iter().map(old_replicas).find(|old| !old.is_empty()) else {
        return Remedy::new().act(format!("{LOOK_AGAIN}, as a user who may describe the topic"));
    };
    // These nodes may have the complete replica of another partition, which therefore waits for the next round.
    partitions.retain(|at| old_replicas(at) == old);
    let remedy = Remedy::new().costing(
        "it brings the older records back, and loses any that were written since the leader started from its old \
         files; only the moved directories keep them",
    );
    let names = names(&partitions).join(" ");
    while_stopped(remedy, old, moving_away(&partitions))
        .run(format!("klamm partition elect {names} --unclean  # loses what only the moved files have"))
        .run(AWAIT_HEALTH)
}

fn for_strays(broker: BrokerId) -> Vec<Remedy> {
    let list = format!("klamm partition strays --broker {broker}");
    vec![
        Remedy::when("their records may be needed, or you are not sure")
            .run(&list)
            .act(format!("move the listed directories out of the log directories of node {broker}, which can keep running"))
            .run(AWAIT_HEALTH),
        Remedy::when("they are not needed")
            .costing("it loses the records that only these logs have")
            .run(format!("{list} --remove"))
            .run(AWAIT_HEALTH),
    ]
}

fn for_failing_compaction(alarms: &Alarms<'_>) -> Vec<Remedy> {
    // Only the alarm of a cleaner that is turned off has no partition.
    let remedies = match partitions(alarms).first() {
        None => vec![
            brokers(alarms)
                .iter()
                .map(|id| format!("klamm config set broker/{id} log.cleaner.threads=1"))
                .fold(Remedy::when("log.cleaner.threads is 0"), Remedy::run),
            Remedy::when("the settings have log.cleaner.enable=false").act("remove log.cleaner.enable from them").act(restart(alarms)),
        ],
        Some(at) => vec![
            Remedy::when("the message names a disk error").act("correct that error; a pass needs room for one more segment"),
            Remedy::when("it names a transaction").act(format!("do what `klamm why {at}` says about the transaction")),
            Remedy::when("it names an offset that is only in the object store")
                .costing("topics without a cleanup.policy of their own get `delete`, so their retention deletes records")
                .act("remove log.cleanup.policy=compact from the settings of all nodes, and restart them one at a time"),
        ],
    };
    remedies.into_iter().map(|remedy| remedy.run(AWAIT_HEALTH)).collect()
}

//! The remedies for alarms about the object store.

use std::collections::BTreeSet;

use klamm_types::BrokerId;

use crate::BrokerAlarm;
use crate::why::{AWAIT_HEALTH, Remedy};

const CLAIM: &str = "klamm tier claim";
const TURN_OFF: &str = "-c remote.storage.enable=false -c remote.log.delete.on.disable=true";
const TURN_ON: &str = "-c remote.storage.enable=true --unset remote.log.delete.on.disable";
const RESTORE_ACCESS: &str = "restore the access to object storage: the klamm.remote.* settings, the route or mount, and the \
                              put, get, list and delete permissions. Test with `klamm server FILE --check` on a broker";

pub(super) fn for_failing_calls() -> Vec<Remedy> {
    vec![Remedy::new().act(RESTORE_ACCESS).run(AWAIT_HEALTH)]
}

pub(super) fn for_failing_deletions() -> Vec<Remedy> {
    let act = "let the brokers put and delete objects, and lift any lock on the object in the message";
    vec![Remedy::new().act(act).run(AWAIT_HEALTH)]
}

pub(super) fn for_broker_without_store(broker: BrokerId) -> Vec<Remedy> {
    let remedy = Remedy::new()
        .act(format!("give broker {broker} the klamm.remote.* settings, mounts and routes of the others"))
        .act("if it has uploaded records to a place of its own, copy these objects into the shared object store")
        .act(format!("restart node {broker}"));
    vec![remedy.run(AWAIT_HEALTH)]
}

/// The store responds, but it is empty or belongs to another cluster.
pub(super) fn for_store_not_owned() -> Vec<Remedy> {
    vec![
        Remedy::when("klamm.remote.url is wrong, or its file system is not mounted")
            .act("correct the URL or the mount, and restart the nodes one by one")
            .run(AWAIT_HEALTH),
        Remedy::when("another cluster should keep the object store, and both clusters must run")
            .act("if this cluster has ever uploaded records, copy all objects to a new prefix")
            .act("put the new prefix into klamm.remote.url on all nodes, and restart them one by one")
            .run(CLAIM)
            .run(AWAIT_HEALTH),
        restore("this cluster has started on empty disks in place of the object store's owner"),
        claim("this cluster should take over the object store as it is"),
    ]
}

pub(super) fn for_contested_store() -> Vec<Remedy> {
    vec![
        Remedy::when("this cluster is a copy that was started by mistake")
            .act("stop this cluster, and follow `klamm why` on the original")
            .costing("it loses the records that were written only to the copy"),
        restore("this cluster was set back to older disks or metadata, and you want the newer records"),
        claim("this cluster has the records that you want"),
    ]
}

/// This comes last among the choices, because it deletes the backups that a restore would need.
fn claim(condition: &str) -> Remedy {
    Remedy::when(condition)
        .act("stop any other cluster that uses the object store")
        .run(CLAIM)
        .costing("it loses the objects and backups that only another cluster or history needs; the command lists them, and asks")
}

fn restore(condition: &str) -> Remedy {
    Remedy::when(condition)
        .act("stop all nodes, and move their log and metadata directories aside; FILE is the settings of one controller")
        .run("klamm restore --config FILE")
        .act("start all nodes")
        .run(AWAIT_HEALTH)
        .costing("it loses all records that the object store's owner has not uploaded; they stay only in the moved directories")
}

pub(super) fn for_waiting_leaders(alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    let topics = topics(alarms);
    vec![
        Remedy::when("the leader is reading the records").run(AWAIT_HEALTH),
        Remedy::when("the message has an error from object storage").act(RESTORE_ACCESS).run(AWAIT_HEALTH),
        Remedy::when("an object is missing, and you have a copy")
            .act("put the object back")
            .run(AWAIT_HEALTH),
        Remedy::when("the objects are permanently lost, and so are all replicas with more records")
            // Internal topics are copied without the setting, and only a change from true discards a copy.
            .run(format!("klamm topic alter {topics} -c remote.storage.enable=true"))
            .run(format!("klamm topic alter {topics} {TURN_OFF}"))
            .costing("it loses all records of these topics that their leaders do not have on their disks"),
    ]
}

pub(super) fn for_damaged_objects(alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    let topics = topics(alarms);
    let verify = format!("klamm tier verify {topics}");
    let keep = format!(
        "klamm topic alter {topics} -c remote.storage.enable=true -c local.retention.ms=-2 -c local.retention.bytes=-2"
    );
    let mut remedies = vec![
        Remedy::when("the bucket's versions, a backup or another mount have the objects")
            .act(format!("put back the objects that `{verify}` names"))
            .run(verify)
            .run(AWAIT_HEALTH),
        Remedy::when(
            "the disks have all records; step 2 refuses the topics for which they do not, and you still take step 3",
        )
        .run(keep)
        .run(format!("klamm topic alter {topics} {TURN_OFF} --keep-records"))
        .run(format!("klamm topic alter {topics} {TURN_ON}"))
        .run(AWAIT_HEALTH)
        .costing(
            "all records are uploaded again, and stay on the disks until you set local.retention.* again",
        ),
    ];
    remedies.extend(trim(
        "there is no copy, and you cannot wait until retention has passed these offsets",
        alarms,
    ));
    remedies
}

pub(super) fn for_gap(leader: BrokerId, alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    let other_leader = Remedy::when("another replica may have these offsets")
        .act(format!("start all brokers that are down, and then stop node {leader}, so that another replica leads"))
        .act(format!("start node {leader} when `klamm tier status` shows that the offsets are uploaded, or this finding is back"))
        .run(AWAIT_HEALTH);
    [other_leader].into_iter().chain(trim("no replica has them", alarms)).collect()
}

/// Gives up the offsets of the first alarm that names any, and saves the sound records before them.
fn trim(condition: &str, alarms: &[(BrokerId, &BrokerAlarm)]) -> Option<Remedy> {
    let (at, offsets) = alarms
        .iter()
        .find_map(|(_, alarm)| alarm.fields.partition.as_ref().zip(alarm.fields.offsets.as_ref()))?;
    let place = format!("{} --partition {}", at.topic, at.partition);
    let trim = format!("klamm topic trim {place} --before {}  # loses them", offsets.end);
    let cost = format!("it loses offsets {} to {} of {at}", offsets.start, offsets.end.0 - 1);
    if offsets.start.0 == 0 {
        return Some(Remedy::when(condition).run(trim).costing(cost));
    }
    let file = format!("{at}-before-{}.jsonl", offsets.start);
    let remedy = Remedy::when(condition)
        // The command appends, so that a second run after the trim does not empty the file.
        .run(format!(
            "klamm topic consume {place} --until {} --committed --raw --format json >> {file}",
            offsets.start
        ))
        .run(trim);
    Some(remedy.costing(format!("{cost}, and all older records are then only in {file}")))
}

/// The topics of the alarms, as the arguments of a command.
fn topics(alarms: &[(BrokerId, &BrokerAlarm)]) -> String {
    let partitions = alarms.iter().filter_map(|(_, alarm)| alarm.fields.partition.as_ref());
    let names: BTreeSet<_> = partitions.map(|at| at.topic.as_str()).collect();
    if names.is_empty() { "TOPIC".to_owned() } else { Vec::from_iter(names).join(" ") }
}

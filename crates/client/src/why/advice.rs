//! What a finding tells the operator to do. Following it never deletes a record: its command is harmless, and
//! where only a loss is left, the text says what would be lost.

use klamm_types::{AlarmCode, StalledWork};

use crate::BrokerAlarm;

pub(super) fn is_about_store(code: &str) -> bool {
    AlarmCode::from_name(code).is_some_and(|code| code.stalls(StalledWork::Tiering))
}

/// The advice for a full disk. `store_fault` is an alarm of any broker, since a follower's disk also fills
/// while its leader cannot upload.
pub(super) fn for_full_disk(store_fault: Option<&BrokerAlarm>) -> String {
    match store_fault {
        Some(alarm) => format!(
            "records stay on the disk until the object store has them, so resolve {} first; until then add a disk or a broker",
            alarm.code
        ),
        None => "add a disk or a broker, or enlarge the disk; tiered topics can keep less on it by local.retention.bytes"
            .to_owned(),
    }
}

/// The advice for an alarm whose message does not say what to do; empty for the others.
pub(super) fn for_alarm(code: AlarmCode) -> &'static str {
    match code {
        AlarmCode::StoreUnreadable => {
            "restore the broker's access to the store: its route, its credentials, and its right to get objects"
        }
        AlarmCode::StoreUndeletable => {
            "give the broker the right to delete objects, and look for a lock or a retention rule of the bucket"
        }
        AlarmCode::ObjectDamaged => {
            "put the object back from the bucket's versions or from a copy. Without one, keep the records that the \
             disks have, by `klamm topic alter TOPIC -c local.retention.ms=-2 -c local.retention.bytes=-2`. Then \
             `klamm topic alter TOPIC -c remote.storage.enable=false -c remote.log.delete.on.disable=true --dry-run` \
             says whether turning tiering off would delete records. If it would, leave it on and enlarge the disks. \
             If not, run that without --dry-run, and upload everything again by \
             `klamm topic alter TOPIC -c remote.storage.enable=true --unset remote.log.delete.on.disable`"
        }
        AlarmCode::Overloaded => {
            "small clients are still served first, so a load that will pass needs nothing; for one that will stay, \
             add what is scarce or a broker"
        }
        AlarmCode::StrayLogs => {
            "list them with this command. Adding --remove erases them, and loses the records that only they have; to \
             keep one, move its directory out of the log directory"
        }
        AlarmCode::NoSoundCopy => {
            "put the segment back from a backup; the command in the message loses these records"
        }
        _ => "",
    }
}

//! What a finding tells the operator to do. Following it never deletes a record: its command is harmless, and
//! where only a loss is left, the text says what would be lost.

use crate::BrokerAlarm;

/// The alarms that mean that records cannot move from the disks to the object store.
const STORE_ALARMS: [&str; 5] =
    ["broker-lacks-store", "store-unreadable", "tiered-gap", "tiering-fails", "uploads-late"];
/// The commands that only read, or only add something.
const HARMLESS: [&str; 10] = [
    "cluster health",
    "cluster quorum",
    "partition dirs",
    "partition list",
    "tier status",
    "tier verify",
    "topic create",
    "topic describe",
    "topic list",
    "topic undelete",
];
/// The one change of a topic that an alarm may suggest.
const HARMLESS_SETTING: &str = "errors.deadletterqueue.group.enable=true";

/// The last harmless command that an alarm's message quotes. The message may come from a broker of another
/// version, so a command that is not known to be harmless is left out.
pub(super) fn harmless_command(message: &str) -> Option<&str> {
    message.rsplit('`').skip(1).step_by(2).find(|quoted| is_harmless(quoted))
}

fn is_harmless(command: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" -_.=".contains(&byte);
    command.bytes().all(is_plain)
        && match command.split(' ').collect::<Vec<_>>()[..] {
            ["klamm", "topic", "alter", _, "--config", setting] => setting == HARMLESS_SETTING,
            ["klamm", noun, verb, ..] => HARMLESS.contains(&format!("{noun} {verb}").as_str()),
            _ => false,
        }
}

pub(super) fn is_about_store(code: &str) -> bool {
    STORE_ALARMS.contains(&code)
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
pub(super) fn for_alarm(code: &str) -> &'static str {
    match code {
        "store-unreadable" => {
            "restore the broker's access to the store: its route, its credentials, and its right to get objects"
        }
        "store-undeletable" => {
            "give the broker the right to delete objects, and look for a lock or a retention rule of the bucket"
        }
        "object-damaged" => {
            "put the object back from the bucket's versions or from a copy. Without one, keep the records that the \
             disks have, by `klamm topic alter TOPIC -c local.retention.ms=-2 -c local.retention.bytes=-2`. Then \
             `klamm topic alter TOPIC -c remote.storage.enable=false -c remote.log.delete.on.disable=true --dry-run` \
             says whether turning tiering off would delete records. If it would, leave it on and enlarge the disks. \
             If not, run that without --dry-run, and upload everything again by \
             `klamm topic alter TOPIC -c remote.storage.enable=true --unset remote.log.delete.on.disable`"
        }
        "no-sound-copy" => {
            "put the segment back from a backup; the command in the message loses these records"
        }
        _ => "",
    }
}

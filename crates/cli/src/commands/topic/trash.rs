//! What the commands about deleted topics share: finding them, listing them, and the note on their grace.

use std::io::Write;

use klamm_client::{Admin, DeletedTopic, Trash, TrashAdmin, TrashOutlook};
use klamm_types::{Timestamp, TopicId};
use serde::Serialize;

use super::pattern::Pattern;
use super::say;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Format, columns, rows};

/// The hint for a topic that the trash does not have.
pub(super) const LIST_HINT: &str = "`klamm topic list --deleted` shows what can come back; topics leave the trash after their grace, or for a full disk";

/// A deleted topic, in JSON.
#[derive(Serialize)]
struct DeletedRow<'a> {
    topic: &'a str,
    topic_id: String,
    partitions: usize,
    replication_factor: usize,
    /// This and `expires_at_ms` are unknown while the cluster's clock is in doubt.
    deleted_at_ms: Option<i64>,
    expires_at_ms: Option<i64>,
    remote_bytes: u64,
    incomplete_partitions: usize,
}

/// Returns the trash, or fails if the cluster has none.
pub(super) async fn load(admin: &Admin) -> Result<Trash, Failure> {
    let listed = TrashAdmin::new(admin.clone()).list().await?;
    listed.map_err(|message| Failure::Impossible { message, hint: "its deleted topics cannot come back" })
}

/// The deleted topics of this name, oldest first; with `id`, only that one.
pub(super) fn named<'a>(trash: &'a Trash, name: &str, id: Option<TopicId>) -> Vec<&'a DeletedTopic> {
    trash
        .topics
        .iter()
        .filter(|topic| topic.name == name && id.is_none_or(|id| id.is_same_topic(topic.id)))
        .collect()
}

/// `klamm topic list --deleted`.
pub(super) async fn list(
    admin: &Admin,
    pattern: Option<&Pattern>,
    format: Format,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let trash = load(admin).await?;
    let mut topics = Vec::from_iter(&trash.topics);
    if let Some(pattern) = pattern {
        pattern.retain(&mut topics, |topic| topic.name.as_str());
    }
    let topics = topics.into_iter().map(|topic| DeletedRow {
        topic: &topic.name,
        topic_id: topic.id.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        deleted_at_ms: topic.deleted_at.map(|at| at.0),
        expires_at_ms: trash.expiry(topic).map(|at| at.0),
        remote_bytes: topic.remote_bytes,
        incomplete_partitions: topic.incomplete_partitions,
    });
    let cells = |row: &DeletedRow<'_>| {
        [
            row.topic.to_owned(),
            row.topic_id.clone(),
            row.partitions.to_string(),
            clock::shown(row.deleted_at_ms.map(Timestamp)),
            clock::shown(row.expires_at_ms.map(Timestamp)),
            columns::or_hyphen((row.remote_bytes > 0).then(|| columns::size(row.remote_bytes))),
            row.incomplete_partitions.to_string(),
        ]
    };
    let head = ["TOPIC", "ID", "PARTITIONS", "DELETED", "EXPIRES", "REMOTE", "INCOMPLETE"];
    rows::print(stdout, format, topics, (head, cells))?;
    stdout.flush()?;
    for warning in TrashOutlook::of_deleted(admin, &trash).await.warnings {
        say(&format!("topics may go before they expire: {warning}"));
    }
    if trash.retention_ms == 0 {
        say("the trash is off, since klamm.trash.retention.ms is 0");
    }
    Ok(Exit::Done)
}

/// How far a deletion can be undone.
pub(super) struct Undo {
    grace_ms: u64,
    outlook: TrashOutlook,
}

impl Undo {
    /// Says beforehand what would keep the topics `names` from coming back. Returns `None` if nothing can be
    /// promised.
    pub(super) async fn announce(admin: &Admin, names: &[String]) -> Option<Self> {
        match TrashAdmin::new(admin.clone()).list().await {
            Ok(Ok(trash)) if trash.retention_ms > 0 => {
                let outlook = TrashOutlook::before_deletion(admin, names).await;
                for warning in &outlook.warnings {
                    say(warning);
                }
                return Some(Self { grace_ms: trash.retention_ms, outlook });
            }
            Ok(Ok(_)) => say("this cannot be undone, since klamm.trash.retention.ms is 0"),
            Ok(Err(reason)) => say(&format!("this cannot be undone: {reason}")),
            Err(error) => say(&format!("it is not known whether this can be undone: {error}")),
        }
        None
    }

    /// Says how those of the topics `deleted` come back for which the disks have room.
    pub(super) fn note(&self, deleted: &[String]) {
        let unkept = &self.outlook.unkept;
        let name = match &Vec::from_iter(deleted.iter().filter(|name| !unkept.contains(name)))[..] {
            [] => return,
            [name] => name.as_str(),
            _ => "NAME",
        };
        let which = if unkept.is_empty() { "this" } else { "the rest" };
        let grace = clock::duration(self.grace_ms);
        say(&format!(
            "`klamm topic undelete {name}` undoes {which} for up to {grace}, while the disks have room"
        ));
    }
}

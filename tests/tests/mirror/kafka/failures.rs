//! The steps in which a topic of the source cannot be continued. Its copy must fail with the reason, and stay as
//! it is.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use klamm_client::OffsetSpec;
use serde_json::Value;

use super::PATIENT;
use super::driver::{sent, values};
use super::site::{Site, VICTIM};

/// The state of the topic `restored` before its last records.
pub(super) struct Backup {
    segment: PathBuf,
    length: u64,
}

impl Backup {
    /// Takes the last records from the log, whose broker must be stopped.
    pub(super) fn restore(&self) {
        remove_indexes(self.segment.parent().unwrap());
        File::options().write(true).open(&self.segment).unwrap().set_len(self.length).unwrap();
    }
}

/// Removes the files that Kafka makes again from a partition's segments.
pub(super) fn remove_indexes(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path
            .extension()
            .is_some_and(|kind| ["index", "timeindex", "snapshot"].iter().any(|made| kind == *made))
        {
            fs::remove_file(path).unwrap();
        }
    }
}

/// Creates the topic `restored`, and returns when its copy has records that the backup lacks.
pub(super) async fn back_up_a_topic(site: &mut Site) -> Backup {
    site.create("restored", 1, 1, &[]).await;
    site.source.append("restored", "kept", 5).await;
    let segment = site.kafka.data(VICTIM).join(format!("restored-0/{:020}.log", 0));
    let length = fs::metadata(&segment).unwrap().len();
    site.source.append("restored", "lost", 5).await;
    site.until_copied("restored").await;
    site.failed.insert("restored", sent("kept", 5).chain(sent("lost", 5)).collect());
    Backup { segment, length }
}

/// Waits until `mirror status` fails, and names this problem with a reason.
async fn until_status_shows(site: &Site, topic: &str, problem: &str) {
    site.until(problem, async || {
        let printed = site.mirror.output(&["status", topic, "--json"]).await;
        let line: Value =
            printed.stdout.lines().next().and_then(|line| line.parse().ok()).unwrap_or_default();
        let is_shown = printed.code == Some(1) && line["problem"] == problem && line["reason"].is_string();
        if is_shown { Ok(()) } else { Err(format!("{}{}", printed.stdout, printed.stderr)) }
    })
    .await;
}

pub(super) async fn a_source_from_a_backup_fails_its_partition(site: &mut Site) {
    assert_eq!(site.source.offset("restored", OffsetSpec::Latest).await, 5);
    site.source.append("restored", "other", 10).await;
    until_status_shows(site, "restored", "diverged").await;
    let refused = site.mirror.output(&["stop", "restored"]).await;
    assert_eq!(refused.code, Some(1), "{}", refused.stdout);
    // A new copier knows nothing of the failure, and sees a source that is ahead of the copy.
    site.copiers = vec![site.mirror.run(&PATIENT)];
}

pub(super) async fn a_topic_that_was_made_again_fails(site: &mut Site) {
    site.create("remade", 1, 3, &[]).await;
    site.source.append("remade", "old", 5).await;
    site.until_copied("remade").await;
    site.failed.insert("remade", sent("old", 5).collect());
    site.source.admin.delete_topics(&["remade".to_owned()]).await.unwrap().remove(0).1.unwrap();
    until_status_shows(site, "remade", "deleted").await;
    site.create("remade", 1, 3, &[]).await;
    site.source.append("remade", "new", 10).await;
    until_status_shows(site, "remade", "recreated").await;
}

/// Only Kafka with ZooKeeper can still write the format of 0.10.
pub(super) async fn an_old_format_fails_its_partition(site: &mut Site) {
    if site.release.has_zookeeper() {
        site.create("ancient", 1, 1, &[("message.format.version", "0.10.2")]).await;
        site.source.append("ancient", "old", 5).await;
        until_status_shows(site, "ancient", "old-format").await;
    }
}

pub(super) async fn the_failed_copies_are_unchanged(site: &mut Site) {
    for (topic, expected) in &site.failed {
        assert_eq!(&values(&site.drivers[0].read(&site.copy.bootstrap, topic, 0).await), expected);
    }
}

//! The other direction of the campaign: after the mistakes, the cluster still deletes what it should.

use std::path::PathBuf;
use std::process::Command;

use klamm_types::TopicId;

use super::site::{RETENTION_BYTES, Site, logs_of, must, until};

/// Topics that each lose their first record for another reason, with their settings. The limits of the last
/// three are defaults of the cluster.
const TOPICS: [(&str, &str); 5] = [
    ("by-age", "-c remote.storage.enable=true -c retention.ms=3000"),
    ("by-trim", "-c remote.storage.enable=true -c local.retention.bytes=-2"),
    ("by-size", "-c cleanup.policy=delete -c segment.ms=1"),
    ("by-key", "-c cleanup.policy=compact"),
    ("by-upload", "-c remote.storage.enable=true -c segment.ms=1"),
];

fn disks(site: &Site) -> Vec<PathBuf> {
    site.cluster.ids().map(|id| site.cluster.home(id).join("data")).collect()
}

/// Waits until no file below `dirs` contains `text`.
async fn until_nowhere(dirs: &[PathBuf], text: &str) {
    until(&format!("the erasure of {text}"), async || {
        let output = Command::new("grep").args(["-rlF", text]).args(dirs).output().unwrap();
        let found = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if found.is_empty() { Ok(()) } else { Err(found) }
    })
    .await;
}

/// Writes records that must go. Their bytes must leave all disks, and without a grace the store too.
pub(super) async fn assert_records_go(site: &Site, seed: u64, has_grace: bool) {
    let cluster = &site.cluster;
    let secret = format!("secret-{seed}-");
    for (name, settings) in TOPICS {
        must(cluster, &format!("topic create {name} -p 1 --if-not-exists {settings}")).await;
        must(cluster, &format!("topic produce {name} --key key --value {secret}{name}")).await;
    }
    must(cluster, "topic trim by-trim --before end --yes").await;
    // A segment goes by size only if the later ones reach the limit.
    must(cluster, "topic produce by-upload --value next").await;
    must(cluster, &format!("topic produce by-size --value {}", "x".repeat(RETENTION_BYTES))).await;
    must(cluster, "topic produce by-key --key key --value none --null none").await;
    until_nowhere(&disks(site), &secret).await;
    if !has_grace {
        for name in ["by-age", "by-trim"] {
            until_nowhere(&[site.directory("")], &format!("{secret}{name}")).await;
        }
    }
    let kept = must(cluster, "topic consume by-upload --from beginning").await;
    assert!(kept.contains(&secret), "local retention has deleted the only copy: {kept}");
}

/// Erases `topics` and those of [`assert_records_go`], and waits until no log and no object of them is left.
pub(super) async fn assert_topics_go(site: &Site, topics: &str) {
    let names: Vec<_> = topics.split(' ').chain(TOPICS.map(|(name, _)| name)).collect();
    let mut ids = Vec::new();
    for name in &names {
        let topic = site.cluster.admin().wait_for_leaders(name).await.unwrap();
        ids.push(TopicId(topic.topic_id.0).to_string());
    }
    must(&site.cluster, &format!("topic delete {} --permanently --yes --if-exists", names.join(" "))).await;
    until("the erasure of the topics", async || {
        let mut left = Vec::new();
        for name in &names {
            let logs = site.cluster.ids().flat_map(|id| logs_of(&site.cluster, id, name));
            left.extend(logs.map(|log| log.display().to_string()));
        }
        for id in &ids {
            left.extend(site.store.keys(id).await?);
        }
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

//! The page of mirrors, with reports that the test sends in place of a copier.

use std::time::Duration;

use klamm_client::mirror::{self, MIRROR_SOURCE, MIRROR_STATE, MirrorAdmin, MirrorAppend, MirrorState};
use klamm_client::{Admin, NewTopic};
use klamm_tests::cluster::wait_for;
use klamm_types::{MirrorFailure, Offset, PartitionId, TopicName, TopicPartition};

use super::browser::Browser;
use super::{DRAWN, HOSTILE};

const SOURCE: &str = "far-cluster/topic/1";
const PATIENCE: Duration = Duration::from_secs(120);

/// The settings that make a new topic a mirror.
pub(crate) fn settings() -> Vec<(String, String)> {
    vec![(MIRROR_SOURCE.to_owned(), SOURCE.to_owned()), (MIRROR_STATE.to_owned(), "mirroring".to_owned())]
}

/// Creates the mirror `copied`. Each of its two partitions lacks 600 records, and the second one has failed.
pub(crate) async fn create(admin: &Admin) {
    let topic = NewTopic {
        name: "copied".to_owned(),
        partitions: Some(2),
        configs: settings(),
        ..NewTopic::default()
    };
    admin.create_topics(&[topic], false).await.unwrap().pop().unwrap().1.unwrap();
    let id = admin.wait_for_leaders("copied").await.unwrap().topic_id;
    for number in [0, 1] {
        let at = TopicPartition::new(TopicName::new("copied").unwrap(), PartitionId(number));
        let report = [MirrorAppend {
            expected_end: Some(Offset(0)),
            source_end: Some(Offset(600)),
            ..MirrorAppend::probe(at.clone(), id, SOURCE.into())
        }];
        let attempt = async || {
            admin.cluster().mark_stale(&at);
            let leader = admin.cluster().leader(&at).await.map_err(|error| error.to_string())?;
            let request = mirror::request(&report, Duration::from_secs(5));
            let response = leader.connection.call(&request).await.map_err(|error| error.to_string())?;
            mirror::outcomes(&report, &response).remove(0).result.map_err(|error| error.to_string())
        };
        wait_for("the report of a copier", PATIENCE, attempt).await.unwrap();
    }
    let failure = MirrorFailure::new(&format!("diverged: {HOSTILE}"), None);
    let mirrors = MirrorAdmin::new(admin.clone());
    let written = mirrors
        .update_record(|record| record.partition_mut(id, PartitionId(1)).failure = Some(failure.clone()));
    assert!(written.await.unwrap());
}

pub(crate) async fn a_mirror_shows_its_lag_and_its_failures(browser: &Browser, admin: &Admin) {
    browser.see("/mirrors", "No topic mirrors another cluster").await;
    create(admin).await;
    let page = browser.see("/mirrors", ">failed<").await;
    for text in [">mirroring<", ">far-cluster<", ">1,200<", ">copied-1<", DRAWN] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!page.contains(">copied-0<") && !page.contains("unknown"), "{page}");
    browser.see("/mirrors?name=other", "No mirror has").await;
    let topic = browser.see("/topics/copied", "href=\"/mirrors?name=copied\"").await;
    assert!(!topic.contains("/topics/copied/produce"), "only the copier may write: {topic}");

    for state in [MirrorState::Stopping, MirrorState::Stopped] {
        let names = [TopicName::new("copied").unwrap()];
        MirrorAdmin::new(admin.clone()).set_state(&names, state).await.unwrap().remove(0).unwrap();
    }
    assert!(!browser.see("/mirrors", ">stopped<").await.contains("Failed partitions"));
    assert!(!browser.see("/topics/copied", "/topics/copied/produce").await.contains("/mirrors?"));
}

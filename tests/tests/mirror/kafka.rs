//! A move from Apache Kafka, with Java's clients and librdkafka as the applications.
//!
//! Kafka is costly to start, so all steps share one pair of clusters, and each release of Kafka goes through all
//! of them. The copiers log in over TLS, with only the rights that the manual lists.

mod copying;
mod driver;
mod failures;
mod security;
mod site;
mod switching;

use std::time::Duration;

use klamm_tests::{skip, steps};
use tokio::task::spawn_blocking;

use self::site::{Programs, Release, Site};

/// How long anything may take that should happen, while Java machines start.
const PATIENCE: Duration = Duration::from_secs(240);
/// A copier ends if the source does not respond at its start, and a cold Java machine is slow with TLS.
const PATIENT: [&str; 2] = ["--timeout", "120"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn applications_move_from_kafka_4_4() {
    let release = Release { jars: "interop", pom: "interop/java/pom.xml", major: 4, nodes: 3 };
    move_from("applications_move_from_kafka_4_4", release).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Kafka 3.9"]
async fn applications_move_from_kafka_3_9() {
    let pom = "applications/old-kafka/pom-3.9.1.xml";
    let release = Release { jars: "kafka-3.9.1", pom, major: 3, nodes: 1 };
    move_from("applications_move_from_kafka_3_9", release).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Kafka 2.8"]
async fn applications_move_from_kafka_2_8() {
    let pom = "applications/old-kafka/pom-2.8.2.xml";
    let release = Release { jars: "kafka-2.8.2", pom, major: 2, nodes: 1 };
    move_from("applications_move_from_kafka_2_8", release).await;
}

async fn move_from(test: &str, release: Release) {
    let installed = spawn_blocking(move || Programs::install(release)).await.unwrap();
    let Some(programs) = skip::unless(test, installed) else { return };
    let mut site = Box::pin(Site::start(release, &programs)).await;
    steps!(&mut site;
        copying::the_source_gets_a_history,
        security::the_dry_run_names_the_passwords,
        security::each_login_copies_a_topic,
        copying::two_copiers_copy_the_history,
        copying::later_changes_follow,
        copying::a_share_group_keeps_its_start,
        copying::leaders_and_a_copier_are_killed_under_load,
        copying::a_start_above_2_to_the_32_is_kept,
        copying::both_sides_compact_to_the_same_values,
        failures::a_source_from_a_backup_fails_its_partition,
        failures::a_topic_that_was_made_again_fails,
        failures::an_old_format_fails_its_partition,
        security::the_listed_rights_suffice_in_klamm,
        switching::stop_waits_for_an_open_transaction,
        switching::a_thousand_new_producers_lose_nothing,
        switching::groups_skip_and_repeat_nothing,
        switching::force_leaves_no_reader_blocked,
        failures::the_failed_copies_are_unchanged,
    );
}

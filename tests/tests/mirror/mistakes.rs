//! Steps in a wrong order, and sources that change under a mirror. None may lose or repeat a record
//! unnoticed.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use klamm_client::mirror::{MirrorAdmin, MirrorState};
use klamm_client::{
    CommittedOffset, ConsumerOptions, GroupConsumer, MemberOptions, Position, ProducerOptions, Subscription,
};
use klamm_tests::cluster::Cluster;
use klamm_tests::http::Http;
use klamm_tests::mirror::{committed_values, new_producers_lose_nothing, until_same_logs};
use klamm_tests::steps;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::{Writers, assert_nothing_lost};
use klamm_types::{Offset, TopicPartition};
use serde_json::json;

use crate::mirror::sites::{
    PATIENCE, PATIENT, Sites, commit, create, mirror_between, nodes, rows, until, until_logged, until_offset,
    until_status, write,
};

#[tokio::test]
#[ignore = "soak"]
async fn no_wrong_order_of_steps_loses_or_repeats_a_record() {
    let sites = Sites::start(nodes(1).with_registry(), nodes(1).with_registry()).await;
    let _copier = sites.mirror.run(&[]);
    steps!(&sites;
        a_stop_waits_for_producers_and_two_may_run_at_once,
        an_interrupted_stop_goes_back_if_the_source_has_grown,
        a_group_that_moves_skips_and_repeats_nothing,
        a_share_group_keeps_its_start,
        schemas_are_read_only_until_the_stop,
        a_topic_has_one_source_and_no_mirror_leads_back,
        a_topic_that_is_created_again_fails,
        a_rehearsal_ends_with_a_new_copy,
    );
}

/// Creates a topic with ten records, and waits for its copy.
async fn copied(sites: &Sites, name: &str) -> TopicPartition {
    let at = create(&sites.source, name, 1, &[]).await.remove(0);
    write(&sites.source, &at, 0..10).await.unwrap();
    sites.until_copied(name).await;
    at
}

async fn delete(cluster: &Cluster, name: &str) {
    let results = cluster.admin().delete_topics(&[name.to_owned()]).await.unwrap();
    assert_eq!(results, [(name.to_owned(), Ok(()))]);
}

async fn set_state(sites: &Sites, at: &TopicPartition, state: MirrorState) {
    let results =
        MirrorAdmin::new(sites.target.admin()).set_state(std::slice::from_ref(&at.topic), state).await;
    assert_eq!(results.unwrap(), [Ok(())]);
}

async fn a_stop_waits_for_producers_and_two_may_run_at_once(sites: &Sites) {
    let partitions = create(&sites.source, "busy", 2, &[("retention.ms", "-1")]).await;
    let writers = Writers::start(
        &sites.source.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(200),
    );
    until_status(&sites.mirror, "busy", "state", "mirroring").await;
    let refused = sites.mirror.output(&["stop", "busy", "--quiet-seconds", "5", "--timeout", "5"]).await;
    assert!(
        refused.code == Some(1) && refused.stderr.contains("producers still write to busy-"),
        "{refused:?}"
    );
    let ledger = writers.stop().await;
    tokio::join!(sites.stop("busy"), sites.stop("busy"));
    assert_nothing_lost(&sites.target.client(), &ledger).await;
    sites.stop("busy").await;
}

async fn an_interrupted_stop_goes_back_if_the_source_has_grown(sites: &Sites) {
    let at = copied(sites, "interrupted").await;
    set_state(sites, &at, MirrorState::Stopping).await;
    write(&sites.source, &at, 10..20).await.unwrap();
    assert_eq!(
        until_status(&sites.mirror, "interrupted", "problem", "interrupted").await["state"],
        "stopping"
    );
    sites.stop("interrupted").await;
    sites.until_copied("interrupted").await;
}

fn member(cluster: &Cluster, at: &TopicPartition) -> GroupConsumer {
    let subscription = Subscription {
        group: "movers".to_owned(),
        topics: vec![at.topic.clone()],
        start: Some(Position::Beginning),
        member: MemberOptions::default(),
    };
    GroupConsumer::new(&cluster.client(), ConsumerOptions::default(), subscription)
}

/// Returns the offsets that the member gets until it has reached `end`.
async fn read_until(member: &mut GroupConsumer, end: i64) -> Vec<i64> {
    let mut offsets = Vec::new();
    until("the member's records", async || {
        let records = member.poll(Duration::from_millis(200)).await.unwrap();
        member.processed(&records);
        offsets.extend(records.iter().map(|record| record.offset.0));
        if offsets.last() == Some(&(end - 1)) { Ok(()) } else { Err(format!("{offsets:?}")) }
    })
    .await;
    offsets
}

async fn a_group_that_moves_skips_and_repeats_nothing(sites: &Sites) {
    let at = copied(sites, "read").await;
    let mut old = member(&sites.source, &at);
    let mut offsets = read_until(&mut old, 10).await;
    sites.stop_is_refused("read", "group movers still reads read at the source").await;
    old.close().await.unwrap();
    write(&sites.source, &at, 10..20).await.unwrap();
    let expected = json!({
        "group": "movers", "topic": "read", "partition": 0,
        "offset": 10, "source_offset": 10, "has_members": false, "has_moved": false,
    });
    until("equal offsets", async || {
        let found = rows(&sites.mirror.output(&["status", "read", "--groups", "--json"]).await);
        if found == [expected.clone()] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    let mut new = member(&sites.target, &at);
    offsets.extend(read_until(&mut new, 20).await);
    assert_eq!(offsets, Vec::from_iter(0..20));

    // The members here would begin the group's other topic at an arbitrary offset.
    let other = copied(sites, "read-later").await;
    commit(&sites.source, "movers", &other, 7).await;
    sites.stop_is_refused("read-later", "it has members here").await;
    new.close().await.unwrap();
    sites.stop("read-later").await;
    let warning =
        "group movers belongs to this cluster: for read-0 it has offset 20 here and 10 at the source";
    let stop = sites.mirror.output(&[&["stop", "read"], &PATIENT[..]].concat()).await;
    assert!(stop.code == Some(0) && stop.stderr.contains(warning), "{stop:?}");
    let status = sites.mirror.output(&["status", "read", "--groups"]).await;
    assert_eq!(status.code, Some(0), "{status:?}");
    let committed = sites.target.admin().committed_offsets("movers").await.unwrap();
    assert_eq!((committed[&at].offset, committed[&other].offset), (Offset(20), Offset(7)));
}

async fn a_share_group_keeps_its_start(sites: &Sites) {
    let at = copied(sites, "jobs").await;
    let starts = BTreeMap::from([(at.clone(), Offset(4))]);
    CommittedOffset::reset(&sites.source.admin(), "workers", "share", &starts).await.unwrap();
    until_offset(&sites.target, ("workers", "share"), &at, 4).await;
}

async fn schemas_are_read_only_until_the_stop(sites: &Sites) {
    let register = async |cluster: &Cluster, subject: &str, kind: &str| {
        let registry = Http::at(cluster.registry_endpoint(1)).with_header("Content-Type", "application/json");
        let body = json!({"schema": format!("\"{kind}\"")}).to_string();
        registry.send("POST", &format!("/subjects/{subject}/versions"), &body).await.unwrap()
    };
    assert_eq!(register(&sites.source, "a", "string").await.status, 200);
    until("the schema in the copy", async || {
        let response = Http::at(sites.target.registry_endpoint(1)).get("/schemas/ids/1").await.unwrap();
        if response.body.contains("string") { Ok(()) } else { Err(response.body) }
    })
    .await;
    assert_ne!(register(&sites.target, "b", "long").await.status, 200);
    sites.stop("_schemas").await;
    let body = until("a writable registry", async || {
        let response = register(&sites.target, "b", "long").await;
        if response.status == 200 { Ok(response.body) } else { Err(response.body) }
    });
    let id = |body: &str| serde_json::from_str::<serde_json::Value>(body).unwrap()["id"].as_u64().unwrap();
    let first = id(&body.await);
    assert!(first > 100_000, "the source may have given the id {first}");
    assert_eq!(id(&register(&sites.target, "c", "int").await.body), first + 1);
}

async fn a_topic_has_one_source_and_no_mirror_leads_back(sites: &Sites) {
    copied(sites, "shared").await;
    let third = Cluster::start(&nodes(1).with("klamm.cluster.id", "third")).await.unwrap();
    let at = create(&third, "shared", 1, &[]).await.remove(0);
    write(&third, &at, 0..30).await.unwrap();
    let wrong = [
        (mirror_between(&third, &sites.target), "other-source"),
        (mirror_between(&sites.target, &sites.source), "circular"),
    ];
    for (mirror, problem) in wrong {
        let _copier = mirror.run(&[]);
        until_status(&mirror, "shared", "problem", problem).await;
        until_logged(&mirror, "topic shared is not copied").await;
        assert_eq!(mirror.output(&["stop", "shared"]).await.code, Some(1));
    }
    sites.until_copied("shared").await;
}

async fn a_topic_that_is_created_again_fails(sites: &Sites) {
    let at = copied(sites, "again").await;
    let before = committed_values(&sites.target.client(), "again").await.unwrap();
    delete(&sites.source, "again").await;
    until_status(&sites.mirror, "again", "problem", "deleted").await;
    create(&sites.source, "again", 1, &[]).await;
    write(&sites.source, &at, 100..130).await.unwrap();
    until_logged(&sites.mirror, "again-0 has failed: the source's topic was deleted and created again").await;
    sites.stop_is_refused("again", "created again").await;
    assert_eq!(committed_values(&sites.target.client(), "again").await.unwrap(), before);
    assert_eq!(sites.mirror.output(&["stop", "again", "--force", "--yes"]).await.code, Some(0));
    until_status(&sites.mirror, "again", "problem", "other-topic").await;
    assert_eq!(sites.mirror.output(&["stop", "again"]).await.code, Some(1));
    delete(&sites.target, "again").await;
    sites.until_copied("again").await;
}

async fn a_rehearsal_ends_with_a_new_copy(sites: &Sites) {
    let at = copied(sites, "rehearsed").await;
    commit(&sites.source, "actors", &at, 6).await;
    until_offset(&sites.target, ("actors", ""), &at, 6).await;
    assert_eq!(sites.mirror.output(&["stop", "rehearsed", "--force"]).await.code, Some(2));
    assert_eq!(sites.mirror.output(&["stop", "rehearsed", "--force", "--yes"]).await.code, Some(0));
    write(&sites.target, &at, 100..105).await.unwrap();
    commit(&sites.target, "actors", &at, 15).await;
    write(&sites.source, &at, 10..20).await.unwrap();
    delete(&sites.target, "rehearsed").await;
    sites.until_copied("rehearsed").await;
    until_offset(&sites.target, ("actors", ""), &at, 6).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn a_source_that_is_restored_from_a_backup_fails_its_partitions() {
    let mut sites = Sites::start(nodes(1), nodes(1)).await;
    let copier = sites.mirror.run(&[]);
    let at = copied(&sites, "orders").await;
    let data = sites.source.home(1).join("data");
    let backup = sites.source.home(1).join("backup");
    sites.source.node(1).terminate(PATIENCE).await.unwrap();
    assert!(Command::new("cp").arg("-a").arg(&data).arg(&backup).status().unwrap().success());
    sites.source.node(1).restart().unwrap();
    write(&sites.source, &at, 10..20).await.unwrap();
    sites.until_copied("orders").await;
    let before = committed_values(&sites.target.client(), "orders").await.unwrap();

    sites.source.node(1).kill().unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&backup, &data).unwrap();
    sites.source.node(1).restart().unwrap();
    until_status(&sites.mirror, "orders", "problem", "source-behind").await;
    write(&sites.source, &at, 100..130).await.unwrap();
    commit(&sites.source, "readers", &at, 15).await;
    until_logged(&sites.mirror, "orders-0 has failed: the source has other records").await;
    drop(copier);
    let _copier = sites.mirror.run(&[]);
    until_status(&sites.mirror, "orders", "problem", "diverged").await;
    let verified = sites.mirror.output(&["verify", "--json"]).await;
    assert_eq!((verified.code, &rows(&verified)[0]["differs_at"]), (Some(1), &json!(10)), "{verified:?}");
    sites.stop_is_refused("orders", "other records than the copy").await;
    assert_eq!(committed_values(&sites.target.client(), "orders").await.unwrap(), before);
    assert_eq!(sites.target.admin().committed_offsets("readers").await.unwrap(), BTreeMap::new());
}

#[tokio::test]
#[ignore = "soak"]
async fn a_failover_leaves_no_reader_blocked_and_has_a_way_back() {
    use MirrorState::{Aborting, Mirroring, Stopped, Stopping};
    let mut sites = Sites::start(nodes(1), nodes(1)).await;
    let copier = sites.mirror.run(&[]);
    let mut open =
        TransactionalProducer::start(sites.source.client(), "open", Generation::Older).await.unwrap();
    let mut cases = Vec::new();
    for state in [Mirroring, Stopping, Aborting, Stopped] {
        let at = copied(&sites, state.as_str()).await;
        open.send(&at, "never committed", Some("1")).await.unwrap();
        sites.until_copied(state.as_str()).await;
        cases.push((at, state));
    }
    drop(copier);
    write(&sites.source, &cases[0].0, 10..15).await.unwrap();
    sites.source.node(1).kill().unwrap();
    let status = sites.mirror.output(&["status", "mirroring", "--json"]).await;
    assert_eq!((status.code, &rows(&status)[0]["problem"]), (Some(1), &json!("unavailable")), "{status:?}");

    for (at, state) in &cases {
        let force = ["stop", at.topic.as_str(), "--force", "--yes", "--json"];
        // A stop that is killed leaves one of these states. The last one is reached by a real one.
        if *state == Stopped {
            assert_eq!(sites.mirror.output(&force).await.code, Some(0));
        } else {
            set_state(&sites, at, *state).await;
        }
        let stop = sites.mirror.output(&force).await;
        assert_eq!(stop.code, Some(0), "{stop:?}");
        let row = &rows(&stop)[0];
        if *state <= Stopping {
            assert_eq!(
                (&row["missing_from"], row["aborted_producers"].as_array().unwrap().len()),
                (&json!(10), 1)
            );
        } else if *state == Stopped {
            assert_eq!(row["missing_from"], 10, "the first stop has recorded it");
        } else {
            assert!(row["missing_from"].is_null() && stop.stderr.contains("an earlier stop"), "{stop:?}");
        }
        new_producers_lose_nothing(&sites.target.client(), at.topic.as_str(), 3).await;
        assert_eq!(committed_values(&sites.target.client(), at.topic.as_str()).await.unwrap()[at].len(), 13);
    }

    sites.source.node(1).restart().unwrap();
    let tail = until_status(&sites.mirror, "mirroring", "problem", "not-copied").await;
    let reason = "from offset 11 on are not here, and transactions from offset 10 on were aborted here";
    assert!(tail["lag"] == 5 && tail["reason"].as_str().unwrap().contains(reason), "{tail}");
    let back = mirror_between(&sites.target, &sites.source);
    let _copier = back.run(&[]);
    until_status(&back, "mirroring", "problem", "exists").await;
    delete(&sites.source, "mirroring").await;
    until_same_logs(&sites.target.client(), &sites.source.client(), "mirroring").await;
    let stop = back.output(&[&["stop", "mirroring"], &PATIENT[..]].concat()).await;
    assert_eq!(stop.code, Some(0), "{stop:?}");
    write(&sites.source, &cases[0].0, 20..22).await.unwrap();
    assert_eq!(committed_values(&sites.source.client(), "mirroring").await.unwrap()[&cases[0].0].len(), 15);
}

//! The way back. It uses only Kafka's own requests at the source, so a node of Klamm stands in for it.

use std::process::Stdio;

use klamm_tests::mirror::committed_values;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{Offset, TopicPartition};

use crate::mirror::sites::{
    PATIENT, Sites, commit, create, nodes, rows, until, until_offset, until_status, write,
};

#[tokio::test]
async fn the_way_back_sends_each_record_once_and_places_the_groups() {
    let sites = Sites::start(nodes(1), nodes(1)).await;
    let Sites { source, target, mirror } = &sites;
    let copier = mirror.run(&[]);
    // Such a small limit takes many batches.
    let plain = create(source, "plain", 1, &[("max.message.bytes", "150")]).await.remove(0);
    write(source, &plain, 0..3).await.unwrap();
    sites.until_copied("plain").await;
    let input = create(source, "input", 1, &[]).await.remove(0);
    write(source, &input, 0..3).await.unwrap();
    sites.until_copied("input").await;
    for group in ["rewound", "unmoved"] {
        commit(source, group, &plain, 2).await;
    }
    sites.stop("plain").await;
    drop(copier);
    write(target, &plain, 3..60).await.unwrap();
    let new = create(target, "new", 1, &[]).await.remove(0);
    let mut producer = TransactionalProducer::start(target.client(), "app", Generation::Older).await.unwrap();
    for is_committed in [true, false, true] {
        producer.send(&new, "key", Some("value")).await.unwrap();
        producer.end(is_committed).await.unwrap();
    }
    commit(target, "readers", &plain, 40).await;
    commit(target, "readers", &new, 4).await;
    commit(target, "readers", &input, 2).await;
    commit(target, "rewound", &plain, 1).await;
    commit(source, "unmoved", &plain, 0).await;

    let back = [&["back", "--all", "--yes", "--json"], &PATIENT[..]].concat();
    let planned = rows(&mirror.output(&["back", "--all", "--dry-run", "--json"]).await);
    assert!(
        planned.len() == 3 && planned.iter().all(|it| it["same_offsets"] == (it["topic"] != "new")),
        "{planned:?}"
    );
    kill_two_runs_after_their_first_records(&sites, &back, &plain).await;
    let finish = async || {
        let printed = mirror.output(&back).await;
        if printed.code == Some(0) { Ok(()) } else { Err(printed.stderr) }
    };
    until("the way back", finish).await;
    assert_eq!(
        committed_values(&source.client(), "plain").await,
        committed_values(&target.client(), "plain").await
    );
    assert_eq!(committed_values(&source.client(), "new").await.unwrap()[&new].len(), 2);
    until_offset(source, ("readers", ""), &plain, 40).await;
    until_offset(source, ("readers", ""), &new, 1).await;
    until_offset(source, ("readers", ""), &input, 2).await;
    until_offset(source, ("unmoved", ""), &plain, 0).await;
    until_offset(source, ("rewound", ""), &plain, 1).await;
    until_status(mirror, "plain", "problem", "sent-back").await;

    // A repetition leaves alone what the applications have done at the source since.
    write(source, &plain, 60..61).await.unwrap();
    commit(source, "readers", &plain, 2).await;
    assert_eq!(mirror.output(&back).await.code, Some(0));
    assert_eq!(committed_values(&source.client(), "plain").await.unwrap()[&plain].len(), 61);
    assert_eq!(source.admin().committed_offsets("readers").await.unwrap()[&plain].offset, Offset(2));
    a_shorter_retention_at_the_source_is_refused(&sites).await;
}

async fn kill_two_runs_after_their_first_records(sites: &Sites, back: &[&str], plain: &TopicPartition) {
    let Sites { source, mirror, .. } = sites;
    let start_two = || [(); 2].map(|()| mirror.command(back).stdout(Stdio::null()).spawn().unwrap());
    let mut killed = start_two();
    until("the first records", async || {
        // Each run may lose another partition to the other one. Both then fail, and ask to be run again.
        if killed.iter_mut().all(|run| run.try_wait().unwrap().is_some_and(|exit| !exit.success())) {
            killed = start_two();
        }
        let values = committed_values(&source.client(), "plain").await?;
        if values[plain].len() > 3 { Ok(()) } else { Err(format!("{values:?}")) }
    })
    .await;
    for process in &mut killed {
        process.kill().unwrap();
        process.wait().unwrap();
    }
}

async fn a_shorter_retention_at_the_source_is_refused(sites: &Sites) {
    create(&sites.source, "kept", 1, &[]).await;
    let at = create(&sites.target, "kept", 1, &[("retention.ms", "-1")]).await.remove(0);
    write(&sites.target, &at, 0..1).await.unwrap();
    let refused = sites.mirror.output(&["back", "kept", "--yes"]).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("set retention.ms=-1"), "{refused:?}");
}

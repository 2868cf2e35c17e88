//! Mirrors that the last release has begun.

use std::env;
use std::path::PathBuf;

use klamm_tests::cluster::Cluster;
use klamm_tests::mirror::source_spec;
use klamm_tests::node_process::binary;
use klamm_types::Offset;

use crate::mirror::sites::{PATIENCE, PATIENT, Sites, create, mirror_between, nodes, until_status, write};

#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
#[tokio::test]
async fn mirrors_go_on_in_a_rolling_upgrade() {
    let program =
        PathBuf::from(env::var("KLAMM_OLD_BIN").expect("KLAMM_OLD_BIN names the program to upgrade from"));
    let source = Cluster::start(&source_spec(nodes(1))).await.unwrap();
    let target = Cluster::start_program(&nodes(3), program.clone()).await.unwrap();
    let old = mirror_between(&source, &target).with_program(program);
    let mut sites = Sites { mirror: mirror_between(&source, &target), source, target };
    let copier = old.run(&[]);
    let mut partitions = Vec::new();
    for name in ["running", "overtaken", "stopped"] {
        let at = create(&sites.source, name, 1, &[]).await.remove(0);
        write(&sites.source, &at, 0..10).await.unwrap();
        sites.until_copied(name).await;
        partitions.push(at);
    }
    let stop = old.output(&[&["stop", "stopped"], &PATIENT[..]].concat()).await;
    assert_eq!(stop.code, Some(0), "{stop:?}");
    write(&sites.target, &partitions[2], 10..15).await.unwrap();
    drop(copier);
    write(&sites.source, &partitions[1], 10..20).await.unwrap();
    sites.source.admin().delete_records(&partitions[1], Some(Offset(15))).await.unwrap();
    until_status(&old, "overtaken", "problem", "overtaken").await;

    // Each copier works with the nodes of either release.
    for id in sites.target.ids().map(Some).chain([None]) {
        for mirror in [&old, &sites.mirror] {
            let _copier = mirror.run(&[]);
            write(&sites.source, &partitions[0], 0..5).await.unwrap();
            sites.until_copied("running").await;
        }
        if let Some(id) = id {
            sites.target.node(id).terminate(PATIENCE).await.unwrap();
            sites.target.node(id).set_program(binary().unwrap());
            sites.target.node(id).restart().unwrap();
        }
    }
    let _copier = sites.mirror.run(&[]);
    write(&sites.source, &partitions[1], 20..21).await.unwrap();
    sites.until_copied("overtaken").await;
    for (name, gaps) in [("running", 0), ("overtaken", 1), ("stopped", 0)] {
        sites.stop(name).await;
        let status = until_status(&sites.mirror, name, "state", "stopped").await;
        assert!(status["problem"].is_null() && status["gaps"].as_array().unwrap().len() == gaps, "{status}");
    }
}

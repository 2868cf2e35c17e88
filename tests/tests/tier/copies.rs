//! Copies of disks on other machines, nodes that move, and a store that is not mounted.

use std::fs;

use klamm_broker::metadata::ImageFile;
use klamm_tests::cluster::Cluster;
use klamm_tests::stores::{BUCKET, TestStore};
use klamm_tier::ownership::{Place, PlaceMark};

use crate::tier::histories::{CONTESTED, claim, klamm, outlast_the_notice};
use crate::tier::restore::{create, start_all, until_uploaded, wipe};
use crate::tier::topic::{Topic, until};
use crate::tier::uploads::{TRIMMED, copy_tree, until_alarm};
use crate::tier::{PATIENCE, nodes};

/// Returns stopped nodes with other ports, whose settings name `store`, and which have no directories.
async fn staging(count: u16, store: &TestStore) -> Cluster {
    let other = TestStore::directory().unwrap();
    let mut staging = Cluster::start(&nodes(count, &other).combined()).await.unwrap();
    wipe(&mut staging);
    for id in staging.ids() {
        let file = staging.home(id).join("server.properties");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace(other.settings()[0].1, store.settings()[0].1)).unwrap();
    }
    staging
}

/// Copies the disks of all nodes at one instant.
pub(crate) fn copy_disks(original: &mut Cluster, copy: &Cluster) {
    original.ids().for_each(|id| original.node(id).pause().unwrap());
    original.ids().for_each(|id| copy_tree(&original.home(id).join("data"), &copy.home(id).join("data")));
    original.ids().for_each(|id| original.node(id).resume().unwrap());
}

/// Starts copies of a quorum's disks at other addresses. Each node must end before it calls the original.
pub(crate) async fn assert_refuses_to_start(copy: &mut Cluster) {
    for id in copy.ids() {
        copy.node(id).restart().unwrap();
        let failure = copy.node(id).ended(PATIENCE).await.unwrap_err().to_string();
        assert!(failure.contains("but its disk belongs to a quorum at"), "{failure}");
    }
}

fn quorum(cluster: &Cluster, id: u16, verb: &str) {
    let config = cluster.controller_config(id).unwrap().display().to_string();
    let (code, text) = klamm(&["quorum", verb, "--config", &config]);
    assert_eq!(code, Some(0), "{text}");
}

async fn places(store: &TestStore, id: u16) -> Vec<Place> {
    let keys = store.keys("cluster").await.unwrap();
    let marks = keys.iter().filter_map(|key| PlaceMark::parse(key));
    marks.filter(|mark| mark.broker.0 == i32::from(id)).map(|mark| mark.place).collect()
}

async fn until_nothing_to_claim(cluster: &Cluster) {
    until("an owner without doubts", async || claim(cluster, &["--dry-run"]).1.contains("nothing to claim"))
        .await;
}

#[tokio::test]
async fn nodes_may_move_one_at_a_time_but_a_copy_of_all_deletes_nothing_until_it_is_claimed() {
    let store = TestStore::directory().unwrap();
    let mut original = Cluster::start(&nodes(2, &store).combined()).await.unwrap();
    let topic = Topic::create(&original, &store, "events", &TRIMMED).await;
    topic.produce(0..3).await;
    until_uploaded(&original, topic.at(), 3).await;
    for id in [2, 1] {
        let [data, former] = ["data", "former"].map(|name| original.home(id).join(name));
        original.node(id).kill().unwrap();
        let before = places(&store, id).await;
        fs::rename(&data, &former).unwrap();
        copy_tree(&former, &data);
        original.node(id).restart().unwrap();
        original.wait_ready().await.unwrap();
        let is_new = |place: &Place| !before.contains(place);
        until("the new place in the store", async || places(&store, id).await.iter().any(is_new)).await;
    }
    until_nothing_to_claim(&original).await;

    let mut copy = staging(2, &store).await;
    for id in original.ids() {
        original.node(id).kill().unwrap();
    }
    for id in original.ids() {
        copy_tree(&original.home(id).join("data"), &copy.home(id).join("data"));
    }
    assert_refuses_to_start(&mut copy).await;
    quorum(&copy, 1, "recover");
    quorum(&copy, 2, "rejoin");
    let objects = topic.keys().await;
    start_all(&mut copy).await;
    copy.admin().delete_topics(&["events".to_owned()]).await.unwrap().remove(0).1.unwrap();
    until_alarm(&copy, CONTESTED, Some("other disks or other controller addresses")).await;
    outlast_the_notice(&copy, &store).await;
    assert_eq!(topic.keys().await, objects);

    let (code, text) = claim(&copy, &["--yes"]);
    assert!(code == Some(0) && text.contains("only if this cluster replaces that one"), "{text}");
    until_alarm(&copy, CONTESTED, None).await;
    until("the deletion of the objects", async || topic.keys().await.is_empty()).await;
}

#[tokio::test]
async fn a_single_node_waits_for_its_mount_and_its_copy_is_a_cluster_of_its_own() {
    let store = TestStore::directory().unwrap();
    let mut original = Cluster::start(&nodes(1, &store).combined()).await.unwrap();
    create(&original, "plain", "").await;
    let [mounted, away] = [BUCKET, "away"].map(|name| store.file(name));
    let image = original.home(1).join("data").join(ImageFile::NAME);
    let stored = || ImageFile::from_bytes(&fs::read(&image).unwrap().into()).unwrap().image;
    until("the store in the metadata", async || stored().has_used_store(&store.objects().to_string())).await;
    original.node(1).kill().unwrap();
    fs::rename(&mounted, &away).unwrap();
    fs::create_dir(&mounted).unwrap();
    start_all(&mut original).await;
    until_alarm(&original, "backup-late", Some("lacks the objects of this cluster")).await;
    assert!(!mounted.join("owner").exists() && !mounted.join("cluster").exists());
    fs::rename(&mounted, store.file("mount-point")).unwrap();
    fs::rename(&away, &mounted).unwrap();
    until_nothing_to_claim(&original).await;

    let mut copy = staging(1, &store).await;
    copy_disks(&mut original, &copy);
    start_all(&mut copy).await;
    let server = copy.endpoint(1).to_string();
    let (_, voters) = klamm(&["cluster", "quorum", "--bootstrap-server", &server]);
    assert!(voters.contains(&copy.controller_endpoint(1).to_string()), "{voters}");
    let (code, text) =
        klamm(&["topic", "delete", "plain", "--permanently", "--yes", "--bootstrap-server", &server]);
    assert_eq!(code, Some(0), "{text}");
    original.admin().wait_for_leaders("plain").await.unwrap();
}

//! Three controllers that have `controller.quorum.bootstrap.servers` and no `controller.quorum.voters`.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use klamm_protocol::Uuid;
use klamm_protocol::messages::{AddRaftVoterRequest, add_raft_voter_request};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::node_process::{CLUSTER_ID, binary};

use super::{SECOND, create, three};
use crate::cluster::disks::damage::flip;

#[tokio::test(flavor = "multi_thread")]
async fn controllers_find_each_other_by_bootstrap_servers() {
    let spec = three()
        .with("controller.quorum.voters", "")
        .with("controller.quorum.bootstrap.servers", "{controllers}");
    let mut cluster = Cluster::start(&spec.combined()).await.unwrap();
    survives_the_active_controller(&mut cluster, "unformatted").await;
    an_emptied_controller_comes_back(&mut cluster).await;
    a_damaged_controller_comes_back(&mut cluster, "quorum-state").await;

    let listed =
        |id| format!("{id}@127.0.0.1:{}:3Db5QLSqSZieL3rJBUUe{id}A", cluster.controller_endpoint(id).port);
    let listed = format!("--initial-controllers={}", [1, 2, 3].map(listed).join(","));
    start_anew(&mut cluster, [&listed; 3]).await;
    survives_the_active_controller(&mut cluster, "listed").await;

    start_anew(&mut cluster, ["--standalone", "--no-initial-controllers", "--no-initial-controllers"]).await;
    assert_eq!(voters(&cluster).await, [1]);
    add_voter(&cluster, 2).await;
    the_last_controller_adds_itself(&mut cluster).await;
    survives_the_active_controller(&mut cluster, "added").await;
    a_damaged_controller_comes_back(&mut cluster, &format!("{:020}.log", 0)).await;
}

/// Restarts the third controller with auto-join.
async fn the_last_controller_adds_itself(cluster: &mut Cluster) {
    assert_eq!(voters(cluster).await, [1, 2]);
    cluster.node(3).kill().unwrap();
    let file = cluster.home(3).join("server.properties");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(&file, settings + "\ncontroller.quorum.auto.join.enable=true\n").unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    let joined = wait_for("three voters", 60 * SECOND, async || {
        let voters = voters(cluster).await;
        if voters == [1, 2, 3] { Ok(()) } else { Err(format!("{voters:?}")) }
    });
    joined.await.unwrap();
}

/// Flips a bit in a file of the first controller, whose settings name no other voter.
async fn a_damaged_controller_comes_back(cluster: &mut Cluster, file: &str) {
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    let metadata = cluster.home(1).join("data/metadata");
    flip(&metadata.join("__cluster_metadata-0").join(file), 30);
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    assert!(metadata.join("__cluster_metadata-0.1-damaged").exists(), "{file}");
    assert_eq!(voters(cluster).await, [1, 2, 3], "{file}");
}

async fn voters(cluster: &Cluster) -> Vec<i32> {
    cluster.admin().describe_quorum().await.unwrap().voters.iter().map(|voter| voter.id.0).collect()
}

/// All three are voters, two of them go on alone, and the third finds them again.
async fn survives_the_active_controller(cluster: &mut Cluster, topic: &str) {
    assert_eq!(voters(cluster).await, [1, 2, 3], "{topic}");
    create(&cluster.admin(), topic, 1).await;
    let active = cluster.active_controller().await.unwrap();
    cluster.node(active).kill().unwrap();
    assert_ne!(cluster.active_controller().await.unwrap(), active);
    cluster.node(active).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster.admin().wait_for_leaders(topic).await.unwrap();
}

/// Node 2 loses its disk. Afterwards the quorum needs its vote.
async fn an_emptied_controller_comes_back(cluster: &mut Cluster) {
    empty(cluster, 2);
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster.node(1).kill().unwrap();
    assert_ne!(cluster.active_controller().await.unwrap(), 1);
    assert_eq!(voters(cluster).await, [1, 2, 3]);
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
}

fn empty(cluster: &mut Cluster, id: u16) {
    cluster.node(id).kill().unwrap();
    fs::remove_dir_all(cluster.home(id).join("data")).unwrap();
}

/// A new cluster, whose nodes are formatted with these options.
async fn start_anew(cluster: &mut Cluster, options: [impl AsRef<str>; 3]) {
    cluster.ids().for_each(|id| empty(cluster, id));
    for (id, option) in cluster.ids().zip(options) {
        let mut format = Command::new(binary().unwrap());
        format.arg0("kafka-storage.sh").args(["format", "--cluster-id", CLUSTER_ID, option.as_ref()]);
        let output = format.arg("--config").arg(cluster.home(id).join("server.properties")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        cluster.node(id).restart().unwrap();
    }
    cluster.wait_ready().await.unwrap();
}

/// The request of `kafka-metadata-quorum.sh add-controller`.
async fn add_voter(cluster: &Cluster, id: u16) {
    let at = cluster.controller_endpoint(id);
    let request = AddRaftVoterRequest {
        cluster_id: Some(CLUSTER_ID.to_owned()),
        timeout_ms: 30_000,
        voter_id: id.into(),
        voter_directory_id: Uuid(u128::from(id).to_be_bytes()),
        listeners: vec![add_raft_voter_request::Listener {
            name: "CONTROLLER".to_owned(),
            host: at.host,
            port: at.port,
        }],
        ..AddRaftVoterRequest::default()
    };
    let response = cluster.client().ask_any(&request, 60 * SECOND).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
}

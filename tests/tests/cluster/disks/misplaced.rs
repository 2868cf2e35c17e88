//! An operator's mistakes with directories and machines. Each ends with nothing lost, or with a refusal that names the
//! cause.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use klamm_client::{Admin, ConsumedRecord, NewTopic, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::process::Process;
use klamm_tests::requests::metric;
use klamm_tests::setup;
use klamm_tests::workload::{Writers, read_all};
use klamm_tests::{ports, replicas};
use klamm_types::{PartitionId, TopicName, TopicPartition};

use super::directories::until_written;
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, broker, three};

/// Three nodes, and a topic whose partitions node 1 leads if it can.
struct Scene {
    cluster: Cluster,
    partitions: Vec<TopicPartition>,
    /// What consumers saw after the last writes.
    committed: BTreeMap<TopicPartition, Vec<ConsumedRecord>>,
}

impl Scene {
    async fn start(partitions: usize) -> Self {
        // The votes stay where they are: a restored controller is another matter.
        let spec = three().with_session_timeout().with("metadata.log.dir", "metadata");
        let cluster = Cluster::start(&spec.combined()).await.unwrap();
        let admin = cluster.admin();
        let assignment = vec![[1, 2, 3].map(broker).to_vec(); partitions];
        let topic = NewTopic { assignment, ..NewTopic::named("orders") };
        setup::create_topic(&admin, topic).await;
        let name = TopicName::new("orders").unwrap();
        let partitions = (0..).take(partitions).map(|at| TopicPartition::new(name.clone(), PartitionId(at)));
        Self { cluster, partitions: partitions.collect(), committed: BTreeMap::new() }
    }

    async fn write_until(&mut self, end: i64) {
        let client = self.cluster.client();
        let writers =
            Writers::start(&client, &ProducerOptions::default(), &self.partitions, Duration::from_millis(1));
        until_written(&client, &self.partitions, end).await;
        writers.stop().await;
        self.committed = read_all(&client, self.partitions.iter().cloned()).await.unwrap();
    }

    async fn stop(&mut self, id: u16) {
        self.cluster.node(id).terminate(60 * SECOND).await.unwrap();
    }

    async fn until_health(&self, id: u16, text: &str) {
        wait_for(text, 60 * SECOND, async || {
            let output = Verbs::at(&self.cluster, id).run(&["cluster", "health", "--timeout", "5"]).await;
            let printed = String::from_utf8_lossy(&output.stdout);
            if printed.contains(text) { Ok(()) } else { Err(format!("{output:?}")) }
        })
        .await
        .unwrap();
    }

    async fn until_logged(&mut self, id: u16, text: &str) {
        let node = self.cluster.node(id);
        let logged = async || if node.log_end(500).contains(text) { Ok(()) } else { Err(node.log_end(10)) };
        wait_for(text, 60 * SECOND, logged).await.unwrap();
    }

    /// The cluster is healthy, serves every acknowledged record, and its replicas are equal.
    async fn assert_whole(&self) {
        self.until_health(2, "healthy: cluster").await;
        let served = read_all(&self.cluster.client(), self.partitions.iter().cloned()).await.unwrap();
        assert!(served == self.committed, "the records have changed");
        for partition in &self.partitions {
            let dir = |id| self.cluster.home(id).join("data").join(partition.to_string());
            let dirs: Vec<_> = self.cluster.ids().map(dir).collect();
            wait_for("the replicas are equal", 60 * SECOND, async || replicas::compare(&dirs)).await.unwrap();
        }
    }
}

fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    assert!(Command::new("cp").arg("-R").arg(from).arg(to).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_directories_that_were_removed_restored_or_copied_cost_no_record() {
    let mut scene = Scene::start(4).await;
    let data = scene.cluster.home(1).join("data");
    let last_week = scene.cluster.path().join("last-week");
    scene.write_until(50).await;
    // The later records are of a leader epoch that the copy does not have.
    scene.stop(1).await;
    copy(&data.join("orders-1"), &last_week);
    scene.cluster.node(1).restart().unwrap();
    scene.until_health(2, "healthy: cluster").await;
    scene.write_until(300).await;
    let single = NewTopic { assignment: vec![vec![broker(1)]], ..NewTopic::named("single") };
    scene.cluster.admin().create_topics(&[single], false).await.unwrap();
    let produced = Verbs::at(&scene.cluster, 1).run(&["topic", "produce", "single", "--value", "one"]).await;
    assert!(produced.status.success(), "{produced:?}");
    scene.stop(1).await;
    fs::remove_dir_all(data.join("single-0")).unwrap();
    fs::remove_dir_all(data.join("orders-0")).unwrap();
    copy(&last_week, &data.join("orders-1"));
    copy(&data.join("orders-3"), &data.join("orders-2"));
    copy(&scene.cluster.home(2).join("data/orders-3"), &data.join("orders-3"));
    scene.cluster.node(1).restart().unwrap();
    scene.until_logged(1, "the directory of a partition is missing").await;
    scene.until_logged(1, "it is a copy of partition 3").await;
    scene.until_health(2, "broker 1: the replica of orders-2 is offline").await;
    scene.until_health(2, "broker 1: the directory of single-0 was gone").await;
    scene.stop(1).await;
    fs::remove_dir_all(data.join("orders-2")).unwrap();
    scene.cluster.node(1).restart().unwrap();
    // A restart does not accept the loss of the only copy. An unclean election does.
    scene.cluster.wait_ready().await.unwrap();
    scene.until_health(2, "broker 1: the directory of single-0 was gone").await;
    let elected =
        Verbs::at(&scene.cluster, 1).run(&["partition", "elect", "single-0", "--unclean", "--yes"]).await;
    assert!(elected.status.success(), "{elected:?}");
    scene.assert_whole().await;
}

/// Nothing in the restored files shows that they are old, so the node may be elected if it can acknowledge alone. The
/// others keep what it lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_restored_from_a_snapshot_is_named_and_not_followed() {
    let mut scene = Scene::start(1).await;
    let data = scene.cluster.home(1).join("data");
    let snapshot = scene.cluster.path().join("snapshot");
    let set = ["config", "set", "topic/orders", "min.insync.replicas=1"];
    assert!(Verbs::at(&scene.cluster, 1).run(&set).await.status.success());
    scene.write_until(50).await;
    scene.cluster.node(1).pause().unwrap();
    copy(&data, &snapshot);
    scene.cluster.node(1).resume().unwrap();
    scene.write_until(500).await;
    scene.until_health(2, "healthy: cluster").await;
    // Nodes 3 and 2 go on as controllers only, so that broker 1 is the last one in sync.
    let settings = |scene: &Scene, id| scene.cluster.home(id).join("server.properties");
    let originals = [3, 2].map(|id| (id, fs::read_to_string(settings(&scene, id)).unwrap()));
    for (id, text) in &originals {
        let listener = format!("listeners=CONTROLLER://{}", scene.cluster.controller_endpoint(*id));
        let kept =
            text.lines().filter(|line| !line.contains("listeners=") && !line.starts_with("process.roles"));
        let lines: Vec<_> = kept.chain(["process.roles=controller", &listener]).collect();
        scene.stop(*id).await;
        fs::write(settings(&scene, *id), lines.join("\n")).unwrap();
        scene.cluster.node(*id).restart().unwrap();
        scene.until_health(1, &format!("broker {id} is fenced")).await;
    }
    scene.cluster.node(1).kill().unwrap();
    copy(&snapshot, &data);
    scene.cluster.node(1).restart().unwrap();
    let admin = Admin::new(scene.cluster.client_at(1));
    wait_for("the restored broker leads", 60 * SECOND, async || {
        admin.wait_for_leaders("orders").await.map_err(|error| error.to_string())
    })
    .await
    .unwrap();
    for (id, text) in originals {
        scene.stop(id).await;
        fs::write(settings(&scene, id), text).unwrap();
        scene.cluster.node(id).restart().unwrap();
        scene
            .until_health(1, &format!("broker {id}: broker 1 leads orders-0 and lacks committed records"))
            .await;
    }
    move_away_from_3(&scene).await;
    // The remedy that the alarm names.
    scene.stop(1).await;
    fs::remove_dir_all(data.join("orders-0")).unwrap();
    scene.cluster.node(1).restart().unwrap();
    scene.until_health(2, "klamm partition elect orders-0 --unclean").await;
    let elected = wait_for("the election of the longest log", 60 * SECOND, async || {
        let output =
            Verbs::at(&scene.cluster, 2).run(&["partition", "elect", "orders-0", "--unclean", "--yes"]).await;
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    });
    elected.await.unwrap();
    scene.until_health(2, "healthy: cluster").await;
    Verbs::at(&scene.cluster, 2).rows("partition move orders-0=1,2,3 --wait").await;
    scene.assert_whole().await;
}

/// Broker 3 has refused its leader, so a move must not delete its log.
async fn move_away_from_3(scene: &Scene) {
    Verbs::at(&scene.cluster, 1).rows("partition move orders-0=1,2").await;
    scene.until_health(1, "[stray-logs]").await;
    let home = scene.cluster.home(3);
    let mut entries = fs::read_dir(home.join("data")).unwrap().map(|entry| entry.unwrap().path());
    let stray = entries.find(|path| path.to_string_lossy().ends_with("-stray")).unwrap();
    fs::rename(stray, home.join("kept")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swapped_disks_and_a_cloned_machine_are_refused() {
    let mut scene = Scene::start(1).await;
    scene.write_until(50).await;
    let clone = scene.cluster.path().join("clone");
    scene.stop(1).await;
    copy(&scene.cluster.home(1), &clone);

    let data = scene.cluster.home(1).join("data");
    let own = scene.cluster.path().join("own");
    fs::rename(&data, &own).unwrap();
    fs::create_dir(&data).unwrap();
    fs::copy(scene.cluster.home(2).join("data/meta.properties"), data.join("meta.properties")).unwrap();
    scene.cluster.node(1).restart().unwrap();
    let refusal = scene.cluster.node(1).ended(60 * SECOND).await.unwrap_err().to_string();
    assert!(refusal.contains("belongs to node 2"), "{refusal}");
    copy(&own, &data);
    scene.cluster.node(1).restart().unwrap();
    scene.assert_whole().await;

    // The clone has the same id and the same directory ids. Only its addresses differ, as on another machine.
    let epoch = metric(&scene.cluster.admin_endpoint(1), "klamm_broker_epoch").await.unwrap();
    let settings = format!(
        "node.id=1\nprocess.roles=broker\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n\
         controller.quorum.bootstrap.servers={}\nlisteners=PLAINTEXT://127.0.0.1:{}\nklamm.admin.listener=none\n",
        scene.cluster.controller_endpoint(2),
        ports::free(1).unwrap()[0],
    );
    fs::write(clone.join("server.properties"), settings).unwrap();
    let mut command = Command::new(binary().unwrap());
    command.args(["server", "--ignore-environment", "--config", "server.properties"]).current_dir(&clone);
    let _running = Process::spawn_node(command, fs::File::create(clone.join("log")).unwrap()).unwrap();
    wait_for("the clone is refused", 60 * SECOND, async || {
        let log = fs::read_to_string(clone.join("log")).unwrap();
        if log.contains("node.id 1 is in use by a running process") { Ok(()) } else { Err(log) }
    })
    .await
    .unwrap();
    scene.write_until(300).await;
    scene.assert_whole().await;
    assert_eq!(metric(&scene.cluster.admin_endpoint(1), "klamm_broker_epoch").await, Ok(epoch));
}

//! A crowd that sends more than fits slows only itself.

use std::net::SocketAddr;
use std::time::Duration;

use klamm_client::Admin;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::crowd::{Batch, Crowd, CrowdSpec, Work};
use klamm_tests::elections::{Elections, Epochs};
use klamm_tests::quiet::{QuietClients, patient_client};
use klamm_tests::workload;
use tokio::time::Instant;

use crate::overload::create;

const MEMBERS: usize = 600;
/// Many times as long as the nodes take to fence a silent one.
const LOAD_TIME_MIN: Duration = Duration::from_secs(8);
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn a_crowd_of_producers_causes_no_failover_and_leaves_room_for_others() {
    // A node in a small container has one such thread.
    let spec = ClusterSpec::default().with("klamm.worker.threads", "1").with("min.insync.replicas", "2");
    let cluster = Cluster::start(&spec).await.unwrap();
    let admin = Admin::new(patient_client(cluster.bootstrap(), "admin"));
    let crowded = create(&admin, "crowded", 6).await;
    let mut quiet = QuietClients::start(cluster.bootstrap(), &create(&admin, "quiet", 3).await);
    let epochs = Epochs::watch(&admin, "crowded").await.unwrap();
    let listener = |id| (i32::from(id), SocketAddr::from(([127, 0, 0, 1], cluster.endpoint(id).port)));
    let spec = CrowdSpec {
        members: MEMBERS,
        // Tiny records cost the nodes the most for the bytes that they put on the disk.
        work: Work::Produce(Batch::plain(4_000, 1)),
        topic: admin.wait_for_leaders("crowded").await.unwrap(),
        brokers: cluster.ids().map(listener).collect(),
        has_own_client_ids: false,
        login: None,
        ramp_up: Duration::ZERO,
    };
    let calm = Instant::now();
    let running = wait_for("the quiet clients run", PATIENCE, async || {
        quiet.were_served(calm, PATIENCE).then_some(()).ok_or_else(|| "no record has arrived".to_owned())
    });
    running.await.unwrap();
    let crowd = Crowd::start(spec).unwrap();

    let late = Instant::now() + LOAD_TIME_MIN;
    let served = wait_for("the crowd and the quiet clients are served", PATIENCE, async || {
        let counts = crowd.counts();
        assert!(counts.dropped.is_empty(), "connections that each broker has closed: {:?}", counts.dropped);
        let bytes = counts.bytes;
        let are_served = bytes > 0 && quiet.were_served(late, PATIENCE);
        are_served.then_some(()).ok_or_else(|| format!("the crowd has written {bytes} bytes"))
    });
    served.await.unwrap();
    let counts = crowd.stop();
    println!("the crowd has written {} MiB", counts.bytes >> 20);

    assert_eq!(epochs.elections(&admin).await.unwrap(), Elections::default());
    assert_eq!(counts.lost(admin.cluster(), &crowded).await.unwrap(), 0);
    let found = workload::assert_nothing_lost(admin.cluster(), &quiet.stop().await).await;
    assert_eq!(found.rejected, 0);
}

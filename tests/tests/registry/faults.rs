//! All registries register schemas at once, while nodes are killed and paused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use klamm_client::NodeAddress;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::rounds::{self, Outage};
use klamm_tests::setup;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, workspace};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::registry::harness::{
    Api, PATIENCE, Standalone, leader, metric, numbered_schema, one_node, records, start,
};

/// Few, so that registries compete for the numbers of versions as well as for ids.
const SUBJECTS: usize = 7;
/// The pause of a client after a server error.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A registration that has returned.
#[derive(Clone, Copy)]
struct Answer {
    number: usize,
    id: u64,
    /// When its successful request was sent, and when the response arrived.
    sent: Instant,
    received: Instant,
}

#[derive(Default)]
struct Progress {
    next: AtomicUsize,
    answers: Mutex<Vec<Answer>>,
    is_stopped: AtomicBool,
}

/// One client for each registry. A client has no timeout, so a paused registry resumes in the middle of a change.
struct Load {
    apis: Vec<Api>,
    progress: Arc<Progress>,
    clients: JoinSet<()>,
}

impl Load {
    fn start(apis: Vec<Api>) -> Self {
        let progress = Arc::new(Progress::default());
        let mut clients = JoinSet::new();
        for api in &apis {
            clients.spawn(register_until_stopped(api.clone(), apis.clone(), Arc::clone(&progress)));
        }
        Self { apis, progress, clients }
    }

    /// Waits for `count` registrations that are sent after `since`. Returns when the first of them was answered.
    async fn wait_for_answers(&mut self, since: Instant, count: usize) -> Duration {
        let answered = wait_for("registrations are answered", PATIENCE, async || {
            self.clients.try_join_next().transpose().unwrap();
            let answers = self.progress.answers.lock();
            let later: Vec<_> = answers.iter().filter(|answer| answer.sent >= since).collect();
            if later.len() >= count { Ok(later[0].received - since) } else { Err(format!("{}", later.len())) }
        });
        answered.await.unwrap()
    }

    /// Checks the topic as any other registry would read it, and that every registry has every answered schema.
    async fn finish(self, client: &klamm_client::Cluster) -> usize {
        self.progress.is_stopped.store(true, Ordering::Relaxed);
        self.clients.join_all().await;
        let answers = self.progress.answers.lock().clone();
        let mut stored = BTreeMap::new();
        let mut keys = BTreeMap::new();
        for record in records(client).await {
            let value: Value = serde_json::from_slice(record.value.as_ref().unwrap()).unwrap();
            let earlier = stored.insert(value["id"].as_u64().unwrap(), value["schema"].clone());
            assert_eq!(earlier, None, "an id is used twice: {value}");
            assert_eq!(
                keys.insert(record.key, record.offset),
                None,
                "compaction would drop a version: {value}"
            );
        }
        assert_eq!(stored.len(), answers.len(), "each schema was registered until it was answered");
        for api in &self.apis {
            let connection = api.connect();
            for Answer { number, id, .. } in &answers {
                let schema = &numbered_schema(*number)["schema"];
                assert_eq!(stored.get(id), Some(schema), "id {id} in the topic");
                let found = connection.call("GET", &format!("/schemas/ids/{id}"), None).await.unwrap().ok();
                assert_eq!(&found["schema"], schema, "id {id} at {}", api.address);
            }
        }
        answers.len()
    }
}

async fn register_until_stopped(api: Api, all: Vec<Api>, progress: Arc<Progress>) {
    let mut readers = JoinSet::new();
    while !progress.is_stopped.load(Ordering::Relaxed) {
        let number = progress.next.fetch_add(1, Ordering::Relaxed);
        let path = format!("/subjects/s{}/versions", number % SUBJECTS);
        let (sent, reply) = loop {
            let sent = Instant::now();
            match api.call("POST", &path, Some(&numbered_schema(number))).await {
                Ok(reply) if reply.status != 500 => break (sent, reply.ok()),
                // Clients repeat a request after these.
                Ok(_) | Err(_) => sleep(RETRY_PAUSE).await,
            }
        };
        let answer = Answer { number, id: reply["id"].as_u64().unwrap(), sent, received: Instant::now() };
        progress.answers.lock().push(answer);
        for api in &all {
            readers.spawn(assert_found(api.clone(), answer));
        }
        while let Some(read) = readers.try_join_next() {
            read.unwrap();
        }
    }
    readers.join_all().await;
}

/// A registry that is down may fail, but none may deny the schema: not even a former leader that has just resumed.
async fn assert_found(api: Api, Answer { number, id, .. }: Answer) {
    if let Ok(reply) = api.call("GET", &format!("/schemas/ids/{id}"), None).await
        && reply.status != 500
    {
        assert_eq!(
            reply.body["schema"],
            numbered_schema(number)["schema"],
            "id {id} at {}: {reply:?}",
            api.address
        );
    }
}

/// Kills and pauses the leader of the topic in turns. Returns the gaps after the kills, in ascending order.
async fn registrations_survive_faults(times: usize, per_step: usize) -> Vec<Duration> {
    let mut cluster = start(ClusterSpec::default()).await;
    let mut load = Load::start(cluster.ids().map(|id| Api::of(&cluster, id)).collect());
    let mut gaps = Vec::new();
    load.wait_for_answers(Instant::now(), per_step).await;
    let round = async |_, outage: Outage| {
        let victim = leader(&cluster).await;
        let struck = Instant::now();
        let answered = async { struck.elapsed() + load.wait_for_answers(Instant::now(), per_step).await };
        let gap = outage.during(&mut cluster, victim, answered).await.unwrap();
        recover(&cluster, &mut load, per_step).await;
        println!("no registration for {gap:.0?} after a {outage:?}");
        gaps.extend((outage == Outage::Kill).then_some(gap));
    };
    rounds::run(&[Outage::Kill, Outage::Pause].repeat(times), round).await;
    let count = load.finish(&cluster.client()).await;
    println!("{count} registrations");
    gaps.sort_unstable();
    gaps
}

async fn recover(cluster: &Cluster, load: &mut Load, count: usize) {
    let since = Instant::now();
    setup::until_in_sync(&cluster.admin(), crate::registry::harness::TOPIC).await;
    for api in &load.apis {
        api.wait_ready().await;
    }
    load.wait_for_answers(since, count).await;
}

#[tokio::test]
async fn ids_survive_a_killed_and_a_paused_leader() {
    registrations_survive_faults(1, 8).await;
}

#[tokio::test]
#[ignore = "takes a minute, and needs an idle machine"]
async fn a_thousand_ids_survive_killed_and_paused_leaders() {
    let gaps = registrations_survive_faults(10, 25).await;
    assert!(gaps.iter().all(|gap| *gap < Duration::from_secs(1)), "{gaps:?}");
}

/// Three processes of `klamm registry` are paused in turns.
async fn instances_share_a_topic(bootstrap: Vec<NodeAddress>, pauses: usize) {
    let instances = [(); 3].map(|()| Standalone::start(&bootstrap, &[]));
    for instance in &instances {
        instance.api.wait_ready().await;
    }
    let mut load = Load::start(instances.iter().map(|instance| instance.api.clone()).collect());
    for instance in instances.iter().cycle().take(pauses) {
        load.wait_for_answers(Instant::now(), 5).await;
        kill_process(Pid::from_child(&instance.process), Signal::STOP).unwrap();
        load.wait_for_answers(Instant::now(), 5).await;
        kill_process(Pid::from_child(&instance.process), Signal::CONT).unwrap();
    }
    let count =
        load.finish(&klamm_client::Cluster::new(bootstrap, klamm_client::ClientOptions::default())).await;
    let mut conflicts = 0;
    for instance in &instances {
        conflicts += metric(&instance.admin, "write_conflicts_total").await;
        assert_eq!(metric(&instance.admin, "schemas").await, count as u64);
    }
    println!("{count} registrations, {conflicts} conflicts");
    assert!(conflicts > 0, "the instances have not competed");
}

#[tokio::test]
async fn paused_instances_never_share_an_id() {
    let cluster = Cluster::start(&one_node()).await.unwrap();
    instances_share_a_topic(cluster.bootstrap(), 3).await;
}

#[tokio::test]
#[ignore = "starts Apache Kafka"]
async fn paused_instances_beside_apache_kafka_never_share_an_id() {
    let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"));
    let Some(jars) = skip::unless("paused_instances_beside_apache_kafka_never_share_an_id", jars) else {
        return;
    };
    let kafka = Kafka::start(&jars, &KafkaSpec::light(1)).await.unwrap();
    instances_share_a_topic(kafka.bootstrap(), 30).await;
}

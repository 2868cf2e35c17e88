//! The console in a real browser. `tests/clients/browser/exercise.js` says what people do, and this file what the cluster
//! does meanwhile.

use std::collections::BTreeMap;
use std::env;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use klamm_client::{
    ClientOptions, CommittedOffset, ConfigOperation, ConfigResource, ConsumerOptions, GroupConsumer,
    OwnedRecord, Position, Producer, ProducerOptions, ShareGroup, Subscription,
};
use klamm_console::ConsoleOptions;
use klamm_protocol::Request;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::tools::NodePackages;
use klamm_tests::{skip, tools};
use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

use super::browser::Browser;
use super::connect::mock;
use super::large_broker::LargeBroker;
use super::{HOSTILE, produce, registry};

const TEST: &str = "people_find_their_way_with_keys_only";

/// The command that runs a script of `tests/clients/browser` on a console, unless the test is skipped for lack of its tools.
pub(crate) async fn script(test: &str, file: &str, console: &Browser) -> Option<Command> {
    let source = tools::workspace().join("tests/clients/browser");
    let packages = {
        let source = source.clone();
        spawn_blocking(move || NodePackages::of_lock("browser", &source)).await.unwrap()
    };
    let packages = skip::unless(test, packages)?;
    let chromium = skip::unless(test, tools::on_path("chromium"))?;
    let mut command = Command::from(packages.command());
    command.arg(source.join(file)).arg(format!("http://{}", console.address)).arg(chromium);
    // Where a person wants to see the pages.
    command.args(env::var_os("KLAMM_PICTURES")).kill_on_drop(true);
    Some(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn people_find_their_way_with_keys_only() {
    let spec = ClusterSpec::default()
        .with_long_timeouts()
        .with("group.initial.rebalance.delay.ms", "0")
        .with("default.replication.factor", "3")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("offsets.topic.num.partitions", "3");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
    let with_login = Browser::of(ConsoleOptions { has_login: true, ..options.clone() }).await;
    let schema_registry = Some(format!("http://{}", registry::start().await).parse().unwrap());
    let connect = format!("http://{}@{}", mock::LOGIN, mock::Worker::start(None).await.address).parse().ok();
    let console = Browser::of(ConsoleOptions { schema_registry, connect, ..options }).await;
    let large_broker = LargeBroker::start().await;
    let large = Browser::without_history(vec![large_broker.endpoint.clone()]).await;

    let Some(mut command) = script(TEST, "exercise.js", &console).await else { return };
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = command.spawn().unwrap();
    let mut answers = script.stdin.take().unwrap();
    let mut requests = BufReader::new(script.stdout.take().unwrap()).lines();
    let mut consumers: Vec<Reader> = Vec::new();
    while let Some(request) = requests.next_line().await.unwrap() {
        let answer = match request.as_str() {
            "produce" => send_messages(&cluster).await,
            "consume" => {
                consumers = ["billing-1", HOSTILE].map(|id| Reader::start(&cluster, id)).into();
                String::new()
            }
            "leave" => {
                for consumer in consumers.drain(..) {
                    consumer.leave().await;
                }
                String::new()
            }
            "kill" => {
                // The console may have its connection to any node.
                cluster.node(2).kill().unwrap();
                "2".to_owned()
            }
            "restart" => {
                cluster.node(2).restart().unwrap();
                cluster.wait_ready().await.unwrap();
                String::new()
            }
            "produce odd values" => send_odd_values(&cluster).await,
            "mirror" => {
                super::mirrors::create(&cluster.admin()).await;
                String::new()
            }
            "write a dead letter" => write_dead_letter(&cluster, &console, "odd").await,
            "login" => with_login.origin.clone(),
            "large cluster" => large.origin.clone(),
            "done" => break,
            other => control(&large_broker, other).await,
        };
        answers.write_all(format!("{answer}\n").as_bytes()).await.unwrap();
    }
    assert!(script.wait().await.unwrap().success(), "the script has printed why");
}

/// Carries out a request of the script that concerns the mock of a large cluster.
async fn control(broker: &LargeBroker, request: &str) -> String {
    let limit = Duration::from_secs(120);
    match request {
        "hold groups" => broker.hold(|request| matches!(request, Request::ListGroups(_))),
        "hold fetches" => broker.hold(|request| matches!(request, Request::Fetch(_))),
        "release" => broker.hold(|_| false),
        "wait for a fetch" => {
            let attempt = async || (broker.counts.lock().held > 0).then_some(()).ok_or_else(String::new);
            wait_for("a fetch", limit, attempt).await.unwrap();
        }
        "wait for its end" => {
            let attempt = async || broker.counts.lock().abandoned_after.ok_or_else(String::new);
            let time = wait_for("the end of the fetch", limit, attempt).await.unwrap();
            assert!(time < Duration::from_secs(9), "the search ran into its own limit of 10 s: {time:?}");
        }
        other => panic!("{other}"),
    }
    String::new()
}

#[expect(clippy::disallowed_methods, reason = "the pictures show times as people have them")]
async fn send_messages(cluster: &Cluster) -> String {
    let admin = cluster.admin();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let now = i64::try_from(now).unwrap();
    for number in 0..20 {
        let at = TopicPartition::parse_dir_name(&format!("demo_1-{}", number % 2)).unwrap();
        let value = format!("{{\"number\":{number},\"text\":\"message {number}\"}}");
        produce(&admin, &at, now + number, "key", value.as_bytes()).await;
    }
    String::new()
}

async fn send_odd_values(cluster: &Cluster) -> String {
    let (admin, at) = (cluster.admin(), TopicPartition::parse_dir_name("odd-0").unwrap());
    let large = "x".repeat(5 << 20);
    let values = [HOSTILE.as_bytes(), &[0xff, 0xfe, 0], &i64::MIN.to_be_bytes(), large.as_bytes()];
    for (timestamp, value) in (1..).zip(values) {
        produce(&admin, &at, timestamp, HOSTILE, value).await;
    }
    String::new()
}

/// Makes the share group `workers`, and a dead letter of it for the first record of the topic `source`.
pub(crate) async fn write_dead_letter(cluster: &Cluster, console: &Browser, source: &str) -> String {
    let admin = cluster.admin();
    let start =
        BTreeMap::from([(TopicPartition::parse_dir_name(&format!("{source}-0")).unwrap(), Offset(0))]);
    CommittedOffset::reset(&admin, "workers", ShareGroup::KIND, &start).await.unwrap().remove(0).1.unwrap();
    let setting =
        ("errors.deadletterqueue.topic.name".to_owned(), ConfigOperation::Set("dlq.odd".to_owned()));
    admin.alter_configs(&ConfigResource::Group("workers".to_owned()), &[setting]).await.unwrap();
    let topic = [
        ("name", "dlq.odd"),
        ("partitions", "1"),
        ("settings", "errors.deadletterqueue.group.enable=true\nretention.ms=-1"),
    ];
    assert_eq!(console.post("/new-topic", &topic).await.status, 303);
    admin.wait_for_leaders("dlq.odd").await.unwrap();
    let headers =
        [("topic", source), ("partition", "0"), ("offset", "0"), ("group", "workers"), ("message", HOSTILE)];
    let headers =
        headers.map(|(name, value)| (format!("__dlq.errors.{name}").into(), Some(value.to_owned().into())));
    let letter = OwnedRecord { timestamp: Timestamp(1), key: None, value: None, headers: headers.into() };
    let at = TopicPartition::parse_dir_name("dlq.odd-0").unwrap();
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    producer.send(&at, letter).await.unwrap().wait().await.unwrap();
    String::new()
}

/// A member of the group `billing` that reads and commits until it is to leave.
struct Reader {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Reader {
    fn start(cluster: &Cluster, client_id: &str) -> Self {
        let options = ClientOptions {
            client_id: client_id.to_owned(),
            operation_timeout: Duration::from_secs(120),
            ..ClientOptions::default()
        };
        let client = klamm_client::Cluster::new(cluster.bootstrap(), options);
        let (stop, stopped) = oneshot::channel();
        let subscription = Subscription {
            group: "billing".to_owned(),
            topics: vec![TopicName::new("demo_1").unwrap()],
            start: Some(Position::Beginning),
            member: klamm_client::MemberOptions::default(),
        };
        let runtime = Handle::current();
        let read = async move |mut stopped: oneshot::Receiver<()>| {
            let mut consumer = GroupConsumer::new(&client, ConsumerOptions::default(), subscription);
            while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                let records = consumer.poll(Duration::from_millis(200)).await.unwrap();
                consumer.processed(&records);
            }
            consumer.close().await.unwrap();
        };
        // A consumer stays on one thread.
        let task = spawn_blocking(move || runtime.block_on(read(stopped)));
        Self { stop, task }
    }

    async fn leave(self) {
        // A task that has panicked reports that below.
        let _ = self.stop.send(());
        self.task.await.unwrap();
    }
}

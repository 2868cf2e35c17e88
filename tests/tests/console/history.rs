//! The charts of a console follow a node through a pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::activity::ActivityReader;
use klamm_client::{ClientOptions, ClientSecurity, Login, NewTopic, SaslMechanism, Secret};
use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::stores::TestStore;
use klamm_types::{Offset, TopicPartition};
use tokio::time::sleep;

use super::browser::Browser;
use super::produce;

const PATIENCE: Duration = Duration::from_secs(180);
const TOPIC: &str = "/topics/orders/history";
const RECORDS: &str = "Records per second";
const BYTES: &str = "Bytes per second";
const UNKNOWN: &str = "–";

/// The newest and the highest value of a line, as its legend shows them.
pub(crate) fn legend<'a>(page: &'a str, chart: &str, line: &str) -> Option<[&'a str; 2]> {
    let figure = page.split_once(&format!("<figcaption>{chart}<"))?.1.split("</figure>").next()?;
    let (newest, rest) = figure.split_once(&format!(">{line} <strong>"))?.1.split_once("</strong>")?;
    Some([newest, rest.split_once("highest ")?.1.split('<').next()?])
}

pub(crate) fn is_positive(value: &str) -> bool {
    ![UNKNOWN, "0", "0 B"].contains(&value)
}

/// Waits until the newest value of a line meets a condition, and returns the page.
pub(crate) async fn newest(
    browser: &Browser,
    path: &str,
    (chart, line): (&str, &str),
    is_met: impl Fn(&str) -> bool,
) -> String {
    let attempt = async || {
        sleep(Duration::from_millis(200)).await;
        let page = browser.get_once(path).await.body;
        if legend(&page, chart, line).is_some_and(|[newest, _]| is_met(newest)) {
            Ok(page)
        } else {
            Err(page)
        }
    };
    wait_for(&format!("{chart}, {line}, on {path}"), PATIENCE, attempt).await.unwrap()
}

fn spec() -> ClusterSpec {
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
}

async fn open(cluster: &Cluster, settings: &str) -> Browser {
    let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
    let browser =
        Browser::of(ConsoleOptions { sample_interval: Some(Duration::from_secs(1)), ..options }).await;
    let topic = [("name", "orders"), ("partitions", "1"), ("settings", settings)];
    assert_eq!(browser.post("/new-topic", &topic).await.status, 303);
    browser
}

/// Runs `check` while records are written, and the group `billing` commits all but the last one.
async fn under_load(cluster: &Cluster, check: impl Future<Output = ()>) {
    let admin = cluster.admin();
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    let load = async {
        for offset in 0..i64::MAX {
            produce(&admin, &at, offset, "key", &[b'x'; 1_000]).await;
            admin
                .alter_committed_offsets("billing", &BTreeMap::from([(at.clone(), Offset(offset))]))
                .await
                .unwrap();
            sleep(Duration::from_millis(300)).await;
        }
    };
    tokio::select! {
        () = load => {}
        () = check => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn charts_have_every_figure_and_a_gap_while_the_node_is_paused() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&store.configure(spec().with_default_timeouts())).await.unwrap();
    let browser = open(&cluster, "remote.storage.enable=true\nlocal.retention.ms=1").await;
    under_load(&cluster, async {
        for path in [TOPIC, "/cluster", "/group?id=billing"] {
            for line in [(RECORDS, "in"), (RECORDS, "out"), ("Lag in records", "lag")] {
                newest(&browser, path, line, is_positive).await;
            }
        }
        for path in ["/cluster", "/broker?id=1"] {
            for line in [(BYTES, "in"), ("Size", "on disk"), ("Produce latency", "99 % within")] {
                newest(&browser, path, line, is_positive).await;
            }
        }
        newest(&browser, TOPIC, (BYTES, "in"), is_positive).await;
        newest(&browser, TOPIC, ("Size", "in the store"), is_positive).await;
        // The page of the group reads the next record of the topic, to find its age.
        tokio::select! {
            _ = newest(&browser, TOPIC, (BYTES, "out"), is_positive) => {}
            _ = newest(&browser, "/group?id=billing", (RECORDS, "in"), |_| false) => {}
        }
        browser.see("/topics", "<svg class=\"spark\"").await;
    })
    .await;

    let day = newest(&browser, &format!("{TOPIC}?range=24h"), (RECORDS, "in"), |rate| rate == "0").await;
    assert!(day.contains("aria-current=\"true\">24 h<") && day.contains("<tr data-slot=\"8"), "{day}");

    // A pause of this length covers a whole slot of ten seconds, wherever it begins.
    cluster.node(1).pause().unwrap();
    sleep(Duration::from_secs(24)).await;
    cluster.node(1).resume().unwrap();
    let page = newest(&browser, TOPIC, (RECORDS, "in"), |rate| rate == "0").await;
    let line = page.split("<path class=\"line-1\" d=\"").nth(1).and_then(|rest| rest.split('"').next());
    assert!(line.unwrap().matches('M').count() >= 2, "the line is interrupted: {page}");
}

/// `cookie` names a session of ben, who logs in at `address` and may describe only the topic `orders`.
pub(crate) async fn users_get_only_their_figures(
    cluster: &Cluster,
    console: &Browser,
    cookie: &str,
    address: &str,
) {
    let attempt = async || {
        sleep(Duration::from_millis(200)).await;
        let page = console.get_as(cookie, TOPIC).await.body;
        if legend(&page, "Size", "on disk") == Some(["0 B"; 2]) { Ok(()) } else { Err(page) }
    };
    wait_for("the size of the user's topic", PATIENCE, attempt).await.unwrap();

    let admin = cluster.admin();
    admin
        .create_topics(&[NewTopic { name: "wages".to_owned(), ..NewTopic::default() }], false)
        .await
        .unwrap();
    let mut topics = Vec::new();
    for name in ["orders", "wages"] {
        topics.push(Arc::new(admin.wait_for_leaders(name).await.unwrap()));
    }
    let password = Secret::new(crate::console::login::PASSWORD);
    let login = Login::new(SaslMechanism::Plain, "ben".to_owned(), password);
    let security = ClientSecurity { login: Some(login), tls: None };
    let options = ClientOptions { security, ..ClientOptions::default() };
    let limited = klamm_client::Cluster::new(vec![address.parse().unwrap()], options);
    for (client, expected) in [(admin.cluster(), [true; 3]), (&limited, [true, false, false])] {
        let attempt = async || {
            client.metadata(Some(&[])).await.map_err(|error| error.to_string())?;
            let mut reader = ActivityReader::new(client.clone());
            reader.begin_round();
            let topics = reader.topics(&topics).await;
            let broker = reader.brokers().await.pop().and_then(|(_, activity)| activity);
            let known = [topics[0].bytes.is_some(), topics[1].bytes.is_some(), broker.is_some()];
            if known == expected { Ok(()) } else { Err(format!("{known:?}")) }
        };
        wait_for("the figures that the rights allow", PATIENCE, attempt).await.unwrap();
    }
}

//! The pages of a tiered topic.

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::stores::TestStore;
use klamm_types::TopicPartition;

use super::browser::Browser;
use super::forms::Session;
use super::produce;

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_shows_both_tiers_and_its_remote_records() {
    let store = TestStore::directory().unwrap();
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("log.retention.ms", "-1");
    let cluster = Cluster::start(&store.configure(spec)).await.unwrap();
    let browser = Browser::open(cluster.bootstrap()).await;
    for (name, settings) in [("plain", ""), ("orders", "remote.storage.enable=true\nlocal.retention.ms=1")] {
        let topic = [("name", name), ("partitions", "1"), ("settings", settings)];
        assert_eq!(browser.post("/new-topic", &topic).await.status, 303);
    }
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    for timestamp in 1..=3 {
        produce(&cluster.admin(), &at, timestamp, "key", b"from the store").await;
    }
    browser.see("/topics/orders/partitions", ">0–2</td>").await;
    let page = browser
        .see("/topics/orders/partitions", ">none</td><td class=\"number\">0 B</td><td class=\"number\">0<")
        .await;
    assert!(page.contains("<h2>Tiers</h2>"), "{page}");
    browser.see("/topics/orders/record?p=0&o=0", "from the store").await;
    assert!(!browser.get("/topics/plain/partitions").await.body.contains("Tiers"));
    assert!(page.contains(">tiered<") && !browser.get("/topics/plain").await.body.contains(">tiered<"));
    // The disk has none of the records, so the whole size is that in the store.
    let cells = page.split(">0–2</td><td class=\"number\">").nth(1).unwrap();
    let size = cells.split('<').next().unwrap();
    let list = browser.see("/topics?sort=size", &format!(">{size}</td>")).await;
    assert!(size != "0 B" && list.matches(">tiered<").count() == 1, "{list}");

    let session = Session::open(&browser);
    let preview = async |name: &str, value: &str| {
        session.post("/topics/orders/settings", &[("name", name), ("value", value)]).await.body
    };
    assert_eq!(
        session.confirm(&preview("remote.log.delete.on.disable", "true").await, &[]).await.status,
        303
    );
    for (name, value, warning) in [
        ("retention.ms", "60000", "up to 3 records of orders: those that exceed retention.ms"),
        ("retention.bytes", "0", "about 3 records of orders"),
        ("remote.storage.enable", "false", "3 records of orders: those that only the object store has"),
    ] {
        let page = preview(name, value).await;
        assert!(page.contains(&format!("this deletes {warning}")), "{page}");
    }
    browser.see("/topics/orders/record?p=0&o=0", "from the store").await;
    assert_eq!(session.confirm(&preview("retention.ms", "60000").await, &[]).await.status, 303);
    browser.see("/topics/orders/settings", ">1 minute<").await;
}

//! The pages while one of three nodes is down.

use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};

use super::browser::Browser;
use super::forms::{Session, between};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_down_is_named_and_still_gets_replicas() {
    // Only the killed broker may be offline.
    let mut cluster = Cluster::start(&ClusterSpec::default().with_long_timeouts()).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let lost = cluster.active_controller().await.unwrap() % 3 + 1;
    let browser = Browser::without_history(vec![cluster.endpoint(lost % 3 + 1)]).await;
    // The findings are kept from now on, and no partition shows the loss.
    browser.see("/cluster", "3 of 3").await;
    browser.get("/cluster").await;
    cluster.node(lost).kill().unwrap();

    let attempt = async || {
        let page = browser.get_once("/cluster").await.body;
        if page.contains(">offline</span>") { Ok(page) } else { Err(page) }
    };
    let first = wait_for("an offline broker", Duration::from_secs(120), attempt).await.unwrap();
    let problems = between(&first, "id=\"problems\"", "</ul>").next().expect(&first);
    // The findings may have noticed the loss by now.
    let names = [format!("broker {lost} is offline"), format!("broker {lost} at ")];
    let entries: usize = names.iter().map(|name| problems.matches(name.as_str()).count()).sum();
    assert!(entries == 1 && !first.contains("All is well"), "{first}");

    let form = browser.see("/new-topic", "2 of 3 brokers are up").await;
    let created = Session::open(&browser).send(&form, &[("name", "orders"), ("partitions", "1")]).await;
    assert_eq!(created.status, 303, "{}", created.body);
    let topic = cluster.admin().wait_for_leaders("orders").await.unwrap();
    assert_eq!(topic.partitions[0].replicas.len(), 3);
}

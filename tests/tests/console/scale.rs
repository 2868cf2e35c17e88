//! The pages of a cluster with more than 10,000 topics and 100,000 partitions.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_protocol::Request;
use tokio::time::Instant;

use crate::console::browser::is_loading;

use super::browser::Browser;
use super::large_broker::LargeBroker;

pub(crate) const WIDE_PARTITIONS: i32 = 5_000;

/// Each page, with a text that it has when it is complete.
pub(crate) const PAGES: [(&str, &str); 30] = [
    ("/topics", "of 10001"),
    ("/topics?page=100", "topic-04999"),
    ("/topics?sort=partitions", "wide"),
    ("/topics?name=999", "topic-09999"),
    ("/new-topic", "Create topic"),
    ("/cluster", "102.5 MiB"),
    ("/partitions", "1–50 of 105"),
    ("/broker?id=1", "Log directories"),
    ("/search?q=999", "topic-00999"),
    ("/access", "1–50 of 100000"),
    ("/access?name=user-99999", "topic/topic-09999"),
    ("/access/rights?user=user-99999", ">read, describe</td>"),
    ("/access/quotas?page=2000", "user-99999"),
    ("/topics/topic-00000/empty?to=latest", "deletes 200 records"),
    ("/topics?sort=size", "4.8 MiB"),
    ("/topics/missing", "there is no topic missing"),
    ("/topics/topic-00000", "Go on"),
    ("/topics/topic-00000/record?p=0&o=10", "Send again"),
    ("/topics/topic-00000/produce?p=0&o=10", "customer"),
    ("/topics/topic-00000/settings", "Set by"),
    ("/topics/topic-00000/groups", "1–50 of 301"),
    ("/topics/topic-00000/delete", "301 groups read it"),
    ("/topics/wide", "partitions 0–499 of 5000"),
    ("/topics/wide/partitions", "1–50 of 5000"),
    ("/topics/wide/delete", "will be gone"),
    ("/groups", "1–50 of 301"),
    ("/group?id=group-0", "1–10 of 10"),
    ("/group?id=all", "The 10 of 10001 topics"),
    ("/group/reset?id=all", "Preview"),
    ("/group/reset?id=all&topic=topic-00000&to=latest", "Set these offsets"),
];

pub(crate) fn topics() -> impl Iterator<Item = String> {
    (0..10_000).map(|number| format!("topic-{number:05}")).chain(["wide".to_owned()])
}

pub(crate) fn partition_count(topic: &str) -> i32 {
    if topic == "wide" { WIDE_PARTITIONS } else { 10 }
}

pub(crate) fn groups() -> impl Iterator<Item = String> {
    (0..300).map(|number| format!("group-{number}")).chain(["all".to_owned()])
}

pub(crate) fn topics_of_group(group: &str) -> Vec<String> {
    topics().take(if group == "all" { usize::MAX } else { 1 }).collect()
}

/// Longer than a row shows, with many characters that must be escaped.
pub(crate) fn value() -> Bytes {
    format!("[{}0]", r#"{"customer":"anna"},"#.repeat(15)).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn pages_of_a_large_cluster_are_small_and_share_their_requests() {
    let broker = LargeBroker::start().await;
    let browser = Browser::without_history(vec![broker.endpoint.clone()]).await;
    no_page_waits_for_the_whole_cluster(&broker, &browser).await;
    for (path, text) in PAGES {
        browser.see(path, text).await;
    }
    let (before, start) = (*broker.counts.lock(), Instant::now());
    for (path, text) in PAGES {
        let bytes = browser.see(path, text).await.len();
        assert!(bytes < 100_000, "{path} has {bytes} bytes");
    }
    // Values of this size live for more than 30 s, and a load may have been running already.
    let (after, loads) = (*broker.counts.lock(), 2 + start.elapsed().as_secs() / 10);
    assert!(after.full_metadata == 0 && after.topic_listings - before.topic_listings <= loads, "{after:?}");
    assert!(after.full_offset_fetch - before.full_offset_fetch <= 2 * loads, "{after:?}");
    assert!(after.partitions_max <= 1_000, "{after:?}");

    // Deleted records are not part of the lag, on any page.
    browser.see("/topics", "301 groups, lag 200").await;
    browser.see("/topics/topic-00000/groups", ">200<").await;
    browser.see("/group?id=group-0", ">200 records").await;
    browser.see("/group?id=all", ">2,099,980 records").await;

    let deletion = browser.see("/group/delete?id=all", "offsets in 105,000 partitions").await;
    assert!(deletion.len() < 100_000, "{}", deletion.len());
    browser.see("/topics/wide/empty?to=latest", "5000 are too many for a page").await;

    failed_partitions_are_named(&browser).await;
    go_on_shows_each_record_once(&browser).await;
}

async fn no_page_waits_for_the_whole_cluster(broker: &LargeBroker, browser: &Browser) {
    broker.hold(|request| match request {
        Request::DescribeTopicPartitions(request) => request.cursor.is_some(),
        Request::OffsetFetch(request) => request.topics.is_none(),
        other => {
            matches!(other, Request::ListGroups(_) | Request::DescribeLogDirs(_) | Request::DescribeAcls(_))
        }
    });
    let topics = browser.see("/topics", "1–50 of at least 100").await;
    assert!(topics.contains("Still loading: the rest of the topics") && topics.contains(">200<"), "{topics}");
    for (path, text) in PAGES {
        // A console reports a held request as unanswered after five seconds, and all pages together may take longer.
        let browser = Browser::without_history(vec![broker.endpoint.clone()]).await;
        browser.see("/topics", "1–50 of at least 100").await;
        let page = browser.get_once(path).await;
        assert!(is_loading(&page) || page.body.contains(text), "{path}: {page:?}");
        for claim in ["All is well", "No group has", "No topic has", "Nothing has this", "No ACL"] {
            assert!(!page.body.contains(claim), "{path}: {page:?}");
        }
    }
    // The rows of a group have their lag before the offsets of its last topic are known.
    broker.hold(|request| matches!(request, Request::ListOffsets(request) if request.topics.iter().any(|topic| topic.name == "topic-09999")));
    let group = browser.see("/group?id=all", "1–50 of 105000").await;
    let lag = "<td class=\"number\">20<div><span class=\"badge bad\">5 deleted unread<";
    assert!(group.contains("counting…") && group.contains(lag), "{group}");
    broker.hold(|_| false);
}

async fn failed_partitions_are_named(browser: &Browser) {
    let delete = browser.see("/topics/wide/delete", "At least 99,980 records").await;
    assert!(delete.contains("partition wide-4999 has no leader"), "{delete}");
    let page = browser.see("/topics/wide?block=9", "partition wide-4999 has no leader").await;
    assert!(page.contains(&format!("4999:{}", i64::MAX)), "it is read by a later page: {page}");
    browser.see("/partitions?state=offline", "wide-4999").await;
    let failed = "partition topic-00000-0 does not answer";
    browser.see("/topics/topic-00000?from=time&at=1h", failed).await;
    let reset =
        browser.see("/group/reset?id=group-0&topic=topic-00000&partitions=0&to=time&at=1h", failed).await;
    assert!(!reset.contains("Set these offsets"), "{reset}");
}

async fn go_on_shows_each_record_once(browser: &Browser) {
    let go_on = |page: &str| Some(page.split_once("\">Go on")?.0.rsplit('"').next()?.replace("&amp;", "&"));
    let query = go_on(&browser.see("/topics/wide?block=3", "Go on").await).unwrap();
    browser.see(&format!("/topics/wide{query}"), "partitions 1500–1999").await;
    for (topic, from) in [
        ("topic-00000", "newest"),
        ("topic-00000", "oldest"),
        ("compacted", "newest"),
        ("compacted", "oldest"),
    ] {
        let total = if topic == "compacted" { "of 9,999,999,900 records" } else { "of 200 records" };
        let (mut next, mut seen) = (Some(format!("?from={from}")), BTreeSet::new());
        for pages in 0.. {
            let Some(query) = next else { break };
            assert!(pages < 30, "{topic} from the {from} has no end");
            let page = browser.see(&format!("/topics/{topic}{query}"), total).await;
            for link in page.split("/record?").skip(1) {
                assert!(seen.insert(link.split('"').next().unwrap().to_owned()), "{link}");
            }
            next = go_on(&page);
        }
        assert_eq!(seen.len(), 200);
    }
}

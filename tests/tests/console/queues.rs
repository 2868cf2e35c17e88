//! The pages of share groups and Streams groups.

use std::collections::BTreeMap;

use klamm_client::{
    CommittedOffset, ConfigOperation, ConfigResource, OwnedRecord, Producer, ProducerOptions, ShareGroup,
};
use klamm_tests::cluster::Cluster;
use klamm_tests::share_member::ShareMember;
use klamm_tests::streams_requests::{join, subtopology};
use klamm_types::{Offset, Timestamp, TopicPartition};

use super::browser::Browser;
use super::forms::{Session, commands};
use super::{DRAWN, HOSTILE, produce};

pub(crate) async fn share_groups_and_streams_groups_are_seen_and_reset(cluster: &Cluster) {
    let admin = cluster.admin();
    let browser = Browser::open(cluster.bootstrap()).await;
    assert_eq!(browser.post("/new-topic", &[("name", "jobs"), ("partitions", "1")]).await.status, 303);
    let at = TopicPartition::parse_dir_name("jobs-0").unwrap();
    for timestamp in 1..=4 {
        produce(&admin, &at, timestamp, "key", b"job").await;
    }
    let start = BTreeMap::from([(at.clone(), Offset(0))]);
    for group in ["workers", "idle"] {
        CommittedOffset::reset(&admin, group, ShareGroup::KIND, &start).await.unwrap().remove(0).1.unwrap();
    }
    let setting =
        ("errors.deadletterqueue.topic.name".to_owned(), ConfigOperation::Set("dlq.jobs".to_owned()));
    admin.alter_configs(&ConfigResource::Group("workers".to_owned()), &[setting]).await.unwrap();
    let mut member = ShareMember::join(&cluster.client(), "workers", "first", "jobs").await.unwrap();
    assert_eq!(member.acquire().await.unwrap(), [(0, 3, 1)]);
    // Reject the first job, and accept the second.
    member.send(&member.request(0, &[(0, 1, &[3, 1])])).await.unwrap();
    let page = browser.see("/group?id=workers", "In flight</span><strong>2<").await;
    for part in [
        "<strong>3 records<",
        "dlq.jobs</bdi> does not exist",
        "waiting for a dead letter: 1 record",
        "Dead letters cannot be written: <bdi>the topic dlq.jobs",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    browser.see("/groups", "<td class=\"number\">3</td>").await;

    send_dead_letters_back(&browser, &mut member).await;
    a_forged_letter_shows_the_copy_that_would_be_sent(&browser, cluster).await;

    let preview = browser.get("/group/reset?id=idle&topic=jobs&to=shift&at=3").await.body;
    assert!(preview.contains("3 skipped") && preview.contains("value=\";jobs-0:3\""), "{preview}");
    let session = Session::open(&browser);
    assert_eq!(session.confirm(&preview, &[]).await.status, 303);
    assert_eq!(ShareGroup::new(&admin, "idle").start_offsets().await.unwrap()[&at].offset, Offset(3));
    for path in ["/group/reset?id=workers&to=latest", "/group/delete?id=workers"] {
        let preview = browser.get(path).await.body;
        assert!(preview.contains("Stop its consumers first") && preview.contains(" disabled>"), "{preview}");
        assert_eq!(session.confirm(&preview, &[]).await.status, 400);
    }

    let broker = admin.cluster().any_broker().await.unwrap();
    for (group, source) in [("ready", "jobs"), ("waiting", "absent")] {
        let request = join(group, "thread", vec![subtopology(HOSTILE, [source, "", "", ""])]);
        assert_eq!(broker.call(&request).await.unwrap().error_code, 0);
    }
    browser.see("/group?id=ready", &format!("{DRAWN}_0")).await;
    browser.see("/group?id=waiting", "Source topics absent are missing").await;
}

/// The member has rejected the first job, and holds the last two.
async fn send_dead_letters_back(browser: &Browser, member: &mut ShareMember) {
    assert_eq!(browser.get("/group/replay?id=workers").await.status, 400);
    let topic =
        [("name", "dlq.jobs"), ("partitions", "1"), ("settings", "errors.deadletterqueue.group.enable=true")];
    assert_eq!(browser.post("/new-topic", &topic).await.status, 303);
    member.send(&member.request(0, &[(2, 3, &[3])])).await.unwrap();
    browser.see("/group?id=workers", "href=\"/group/replay?id=workers\"").await;
    browser.see("/group/replay?id=workers", "1–3 of 3").await;
    let letters = browser.see("/group/replay?id=workers", ">job</td>").await;
    assert_eq!(letters.matches(">key</td><td class=\"line\">job</td>").count(), 3, "{letters}");
    assert!(letters.contains("href=\"/topics/jobs/record?p=0&amp;o=3\""), "{letters}");
    browser.see("/topics/dlq.jobs", "href=\"/topics/jobs/record?p=0&amp;o=3\">dead letter of jobs-0:3").await;
    browser.see("/topics/dlq.jobs/record?p=0&o=0", "from share group <bdi class=\"mono\">workers").await;
    let post = async |fields: &[(&str, &str)]| {
        browser.post("/group/replay", &[&[("id", "workers")], fields].concat()).await
    };
    for wrong in [&[][..], &[("record", HOSTILE)], &[("record", "jobs-0:1")]] {
        assert_eq!(post(wrong).await.status, 400, "{wrong:?}");
    }
    let send = async |fields: &[(&str, &str)]| {
        let sent = post(fields).await;
        let address = sent.head.lines().find_map(|line| line.strip_prefix("location: "));
        browser.get(address.expect(&sent.body)).await.body
    };
    // The page showed no letter, as far as this form says.
    let page = send(&[("all", "on"), ("last", "dlq.other-0:0")]).await;
    assert!(page.contains("0 records sent back") && page.contains("value=\"dlq.jobs-0:2\""), "{page}");
    assert_eq!(commands(&page), ["klamm group replay workers"]);
    let page = send(&[("record", "jobs-0:0"), ("record", "jobs-0:3")]).await;
    assert!(page.contains("2 records sent back") && page.contains("value=\"jobs-0:2\""), "{page}");
    assert!(!page.contains("value=\"jobs-0:3\""), "{page}");
    for report in ["1 record sent back", "0 records sent back"] {
        let page = send(&[("all", "on"), ("last", "dlq.jobs-0:2")]).await;
        assert!(page.contains(report) && page.contains("No dead letters to replay"), "{page}");
    }
    assert_eq!(member.acquire().await.unwrap(), [(4, 6, 1)]);
}

/// The record `jobs-0:1` is in its topic, and has no letter yet.
async fn a_forged_letter_shows_the_copy_that_would_be_sent(browser: &Browser, cluster: &Cluster) {
    let headers = [("topic", "jobs"), ("partition", "0"), ("offset", "1"), ("group", "workers")];
    let headers = headers.map(|(name, value)| (format!("__dlq.errors.{name}").into(), Some(value.into())));
    let letter =
        OwnedRecord { headers: headers.into(), ..OwnedRecord::of_value(Timestamp(2), "forged".into()) };
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let at = TopicPartition::parse_dir_name("dlq.jobs-0").unwrap();
    producer.send(&at, letter).await.unwrap().wait().await.unwrap();
    let page = browser.see("/group/replay?id=workers", "only a copy").await;
    assert!(page.contains(">forged</td>") && !page.contains(">job</td>"), "{page}");
    let refused = browser.post("/group/replay", &[("id", "workers"), ("all", "on")]).await;
    assert!(refused.body.contains("0 records sent back, 1 not sent"), "{refused:?}");
}

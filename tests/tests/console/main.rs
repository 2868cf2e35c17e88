//! The web console against a node, with texts that would harm a careless page.

mod apache;
mod browser;
mod changes;
mod connect;
mod every_form;
mod forms;
mod history;
mod large_access;
mod large_broker;
mod live;
mod login;
mod measurement;
mod messages;
mod mirrors;
mod outage;
mod pages;
mod proxy;
mod queues;
mod registry;
mod round_trip;
mod scale;
mod schemas;
mod single_sign_on;
mod tiers;

use std::collections::BTreeMap;
use std::time::Duration;

use browser::{Browser, encoded, without_colours};
use bytes::Bytes;
use forms::Session;
use klamm_client::{Admin, OwnedRecord, Producer, ProducerOptions, TrashAdmin};
use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::steps;
use klamm_tests::{ports, skip, tools};
use klamm_types::{Offset, Timestamp, TopicPartition};
use tokio::time::timeout;

/// Markup, and a character that turns the direction of what follows.
const HOSTILE: &str = "<script>alert(1)</script>\u{202e}\"'&\u{7}";
/// How it must stand on a page.
const DRAWN: &str = "&lt;script&gt;alert(1)&lt;/script&gt;⟨U+202E⟩&quot;&#39;&amp;⟨U+0007⟩";

async fn one_node() -> Cluster {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        // The records have timestamps from 1970.
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("group.streams.initial.rebalance.delay.ms", "0");
    let mut cluster = Cluster::start(&spec.combined()).await.unwrap();
    cluster.wait_ready().await.unwrap();
    cluster
}

async fn produce(admin: &Admin, at: &TopicPartition, timestamp: i64, key: &str, value: &[u8]) {
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default());
    let record = OwnedRecord {
        timestamp: Timestamp(timestamp),
        key: Some(Bytes::copy_from_slice(key.as_bytes())),
        value: Some(Bytes::copy_from_slice(value)),
        headers: vec![(Bytes::from(HOSTILE), Some(Bytes::from(HOSTILE)))],
    };
    producer.send(at, record).await.unwrap().wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_seen_and_changed_in_the_browser() {
    let cluster = one_node().await;
    let browser = Browser::open(cluster.bootstrap()).await;
    see_and_change(&browser, &cluster.admin(), "How old records are removed").await;
    mirrors::a_mirror_shows_its_lag_and_its_failures(&browser, &cluster.admin()).await;
    steps!(&cluster; queues::share_groups_and_streams_groups_are_seen_and_reset);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_the_console_on_its_listener() {
    let port = ports::free(1).unwrap()[0];
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("klamm.console.listener", &format!("localhost:{port}"))
        .with("klamm.console.public.url", "https://ops.example/node")
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let mut browser = Browser::at(([127, 0, 0, 1], port).into());
    browser.read_token().await;
    assert_eq!(browser.post("/new-topic", &[("name", "orders"), ("partitions", "2")]).await.status, 303);
    assert_eq!(cluster.admin().wait_for_leaders("orders").await.unwrap().partitions.len(), 2);
    browser.see("/topics", "href=\"/node/topics/orders\"").await;
    others_change_nothing(&browser).await;
    proxy::pages_are_served_under_a_prefix(&cluster).await;
    records_deleted_unread_are_counted(&browser, &cluster.admin()).await;
}

/// The partition `orders-0` has two records.
async fn records_deleted_unread_are_counted(browser: &Browser, admin: &Admin) {
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    admin.alter_committed_offsets("stuck", &BTreeMap::from([(at.clone(), Offset(0))])).await.unwrap();
    assert!(!browser.see("/group?id=stuck", ">2 records<").await.contains("deleted-unread"));
    admin.delete_records(&at, None).await.unwrap();
    let page = browser.see("/group?id=stuck", "Deleted before the group read them: 2 records").await;
    assert!(page.contains(">2 deleted unread<") && page.contains(">0 records<"), "{page}");
}

/// From a cluster of one node without topics to the same. The help texts of settings are the broker's own.
async fn see_and_change(browser: &Browser, admin: &Admin, cleanup_policy_help: &str) {
    let empty = browser.get("/topics").await;
    assert!(empty.body.contains("There is no topic yet"), "{}", empty.body);
    let settings = "max.message.bytes=8388608\ndelete.retention.ms=3d";
    let topic = [("name", "orders"), ("partitions", "2"), ("replicas", "1"), ("settings", settings)];
    let created = browser.post("/new-topic", &topic).await;
    assert_eq!(created.status, 303, "{}", created.body);

    messages_show_what_they_are(browser, admin).await;
    groups_are_reset_as_previewed(browser, admin).await;
    large_records_are_cut_visibly(browser, admin).await;
    live::every_record_is_shown_or_named(browser, admin).await;
    others_change_nothing(browser).await;
    brokers_and_partitions_are_listed(browser, cleanup_policy_help).await;
    bad_input_is_explained(browser).await;

    let session = Session::open(browser);
    let kept = session.confirm_by_name("/topics/orders/delete", "order").await;
    assert_eq!(kept.status, 400);
    assert_eq!(browser.get("/topics/orders").await.status, 200);
    assert_eq!(session.confirm_by_name("/topics/orders/delete", "orders").await.status, 303);
    assert_eq!(browser.get("/topics/orders").await.status, 404);
    a_deleted_topic_comes_back_and_is_erased(browser, admin).await;
}

async fn a_deleted_topic_comes_back_and_is_erased(browser: &Browser, admin: &Admin) {
    let Ok(trash) = TrashAdmin::new(admin.clone()).list().await.unwrap() else {
        browser.see("/deleted-topics", "the cluster has no trash").await;
        return;
    };
    let id = trash.topics.last().unwrap().id.to_string();
    browser.see("/deleted-topics", &format!("/deleted-topic?id={id}")).await;
    browser.see(&format!("/deleted-topic?id={id}"), "Undelete…").await;
    let session = Session::open(browser);
    let back = session.change(&format!("/deleted-topic/undelete?id={id}"), &[("name", "archive")]).await;
    assert_eq!(back.status, 303, "{}", back.body);
    // For clients, a topic id never changes its name.
    assert_ne!(admin.wait_for_leaders("archive").await.unwrap().topic_id.to_string(), id);
    assert_eq!(browser.get("/topics/archive/record?p=0&o=0").await.status, 200);
    browser.see("/topics/archive/delete", "come back for up to 1 d").await;
    assert_eq!(session.confirm_by_name("/topics/archive/delete", "archive").await.status, 303);
    let erase = format!("/deleted-topic/erase?id={id}");
    assert_eq!(session.confirm_by_name(&erase, "orders").await.status, 400);
    assert_eq!(session.confirm_by_name(&erase, "archive").await.status, 303);
    assert_eq!(browser.get(&format!("/deleted-topic?id={id}")).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_decoded_by_their_schemas() {
    let cluster = one_node().await;
    let registry = format!("http://{}", registry::start().await);
    let listen = ([127, 0, 0, 1], 0).into();
    let options = ConsoleOptions {
        schema_registry: Some(registry.parse().unwrap()),
        ..ConsoleOptions::open(cluster.bootstrap(), listen)
    };
    let browser = Browser::of(options).await;
    assert_eq!(browser.post("/new-topic", &[("name", "orders"), ("partitions", "1")]).await.status, 303);
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    // The schema 7 with the number 2^53 + 1, and one that the registry does not have.
    let order = [0, 0, 0, 0, 7, 0x82, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x20];
    produce(&cluster.admin(), &at, 1_000, "known", &order).await;
    produce(&cluster.admin(), &at, 2_000, "unknown", &[0, 0, 0, 0, 9, 2]).await;

    let page = browser.get("/topics/orders").await.body;
    assert!(page.contains("avro 7") && page.contains("{&quot;id&quot;:9007199254740993}"), "{page}");
    assert!(page.contains("Schema not found") && page.contains("00 00 00 00 09 02"), "{page}");
    let path = "/topics/orders?field=path&path=id&how=is&text=9007199254740993";
    assert!(browser.get(path).await.body.contains("1 found"));

    produce(&cluster.admin(), &at, 3_000, "json", b"\0\0\0\0\x0b{\"id\":-9223372036854775807}").await;
    let json = browser.see("/topics/orders/record?p=0&o=2", "schema 11").await;
    assert!(json.contains("<i class=\"k\">&quot;id&quot;</i>: <i class=\"n\">-92"), "{json}");
    let json = without_colours(&json);
    assert!(json.contains("&quot;id&quot;: -9223372036854775807") && !json.contains("Not decoded"), "{json}");
    browser.see("/topics", "/schema?subject=orders-value").await;

    assert!(browser.get("/schemas").await.body.contains("orders-value"));
    let schema = browser.get("/schema?subject=orders-value").await.body;
    assert!(schema.contains("<i class=\"s\">&quot;note&quot;</i>"), "{schema}");
    let schema = without_colours(&schema);
    assert!(
        schema.contains("backward (global)") && schema.contains("+       &quot;name&quot;: &quot;note&quot;"),
        "{schema}"
    );
    for part in
        ["v2 <span class=\"badge\">deleted", "customer v1", "returns-value v4", registry::GUID, "curl http"]
    {
        assert!(schema.contains(part), "{part}: {schema}");
    }
    let reversed =
        without_colours(&browser.get("/schema?subject=orders-value&version=1&compare=3").await.body);
    assert!(reversed.contains("-       &quot;name&quot;: &quot;note&quot;"), "{reversed}");
    let next = browser.get("/new-schema?subject=orders-value").await.body;
    assert!(next.contains("&#34;subject&#34;:&#34;customer&#34;"), "references are kept: {next}");
    let form = [("subject", "orders-value"), ("kind", "AVRO"), ("schema", "{}")];
    let checked = browser.post("/new-schema", &form).await.body;
    assert!(checked.contains("READER_FIELD_MISSING_DEFAULT_VALUE"), "{checked}");
    assert!(!checked.contains("id=\"preview\""), "{checked}");
}

/// What Chromium makes of a page of hostile messages: our script runs, and nothing else does.
#[tokio::test(flavor = "multi_thread")]
async fn a_real_browser_runs_only_our_script() {
    let Some(chromium) = skip::unless("a_real_browser_runs_only_our_script", tools::on_path("chromium"))
    else {
        return;
    };
    let cluster = one_node().await;
    let admin = cluster.admin();
    let browser = Browser::open(cluster.bootstrap()).await;
    assert_eq!(browser.post("/new-topic", &[("name", "orders"), ("partitions", "1")]).await.status, 303);
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    let attack = "</td><img src=x onerror=\"document.title='taken'\"><script>document.title='taken'</script>";
    produce(&admin, &at, 1_000, attack, attack.as_bytes()).await;

    let profile = tempfile::tempdir().unwrap();
    let mut command = tokio::process::Command::new(chromium);
    command
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--dump-dom"])
        .arg("--disable-background-networking")
        .kill_on_drop(true);
    command.arg(format!("--user-data-dir={}", profile.path().display()));
    command.arg(format!("http://{}/topics/orders", browser.address));
    let output = timeout(Duration::from_secs(300), command.output()).await.unwrap().unwrap();
    let page = String::from_utf8_lossy(&output.stdout);
    assert!(
        page.contains(&format!("<title>orders · {} · Klamm</title>", admin.cluster().cluster_id().unwrap())),
        "{page}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let live = page.split("<button").find(|button| button.contains("data-action=\"live\"")).unwrap();
    assert!(!live.split('>').next().unwrap().contains("hidden"), "the script has not run: {live}");
}

async fn messages_show_what_they_are(browser: &Browser, admin: &Admin) {
    let partition = |number: i32| TopicPartition::parse_dir_name(&format!("orders-{number}")).unwrap();
    produce(admin, &partition(0), 1_000, HOSTILE, HOSTILE.as_bytes()).await;
    produce(admin, &partition(1), 2_000, "number", br#"{"id":9007199254740993}"#).await;
    produce(admin, &partition(0), 3_000, "bytes", &[0xff, 0xfe, 0]).await;
    produce(admin, &partition(1), 4_000, "long", "x".repeat(5 << 20).as_bytes()).await;

    let page = browser.get("/topics/orders").await.body;
    let places: Vec<usize> = ["long", "ff fe 00", "9007199254740993", DRAWN]
        .iter()
        .map(|text| page.find(text).expect(text))
        .collect();
    assert!(places.is_sorted(), "the newest comes first, over all partitions: {places:?}");
    assert!(!page.contains("<script>alert") && !page.contains('\u{202e}'));
    let found = browser.get("/topics/orders?from=oldest&field=value&text=ID").await.body;
    assert!(found.contains("read 4 of 4 records, 1 found"), "{found}");

    let record = browser.get("/topics/orders/record?p=0&o=0").await.body;
    assert!(record.matches(DRAWN).count() >= 4 && !record.contains("<script>alert"), "{record}");
    let long = browser.get("/topics/orders/record?p=1&o=1").await.body;
    assert!(long.contains("Show all 5.0 MiB") && long.len() < 100_000);
    assert!(browser.get("/topics/orders/record?p=1&o=1&part=value").await.body.len() > 5 << 20);
    let download = browser.get("/topics/orders/download?p=1&o=0&part=value").await;
    assert!(download.head.contains("content-disposition: attachment"), "{}", download.head);
    assert_eq!(download.body, r#"{"id":9007199254740993}"#);

    for partition in [0, 1] {
        let form = browser.get(&format!("/topics/orders/produce?p={partition}&o=0")).await.body;
        assert!(form.contains(&format!("max=\"1\" value=\"{partition}\"")), "the partition stays: {form}");
    }
    let again = browser.post("/topics/orders/produce", &[("source", "0:1"), ("partition", "1")]).await;
    assert!(again.head.contains("/topics/orders/record?p=1&o=2"), "{}", again.head);
    assert!(browser.get("/topics/orders/record?p=1&o=2").await.body.contains("ff fe 00"));
    assert_eq!(browser.get("/topics/orders/record?p=1&o=3").await.status, 404);
}

async fn large_records_are_cut_visibly(browser: &Browser, admin: &Admin) {
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    produce(admin, &at, 5_000, "two\nlines", b"value").await;
    for (query, source) in [("p=0&o=2", "0:2"), ("p=1&o=1", "1:1")] {
        let form = browser.get(&format!("/topics/orders/produce?{query}")).await.body;
        assert!(form.contains(&format!("name=\"source\" value=\"{source}\"")) && form.len() < 100_000);
    }
    assert_eq!(browser.get("/topics/orders/download?p=1&o=1&decoded=true").await.body.len(), 5 << 20);

    let long = format!("{}end", "h".repeat(1_021));
    let mut headers = vec![(Bytes::from(long.clone()), Some(Bytes::from(long.clone()))); 999];
    headers.push((Bytes::from("binary"), Some(Bytes::from_static(&[0xff, 0xfe]))));
    let record = OwnedRecord { timestamp: Timestamp(6_000), key: None, value: None, headers };
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default());
    producer.send(&at, record).await.unwrap().wait().await.unwrap();
    let page = browser.get("/topics/orders/record?p=0&o=3").await.body;
    assert!(page.contains("Headers 1–50 of 1000") && page.len() < 100_000, "{page}");
    assert_eq!(page.matches("… <span class=\"badge\">1.0 KiB").count(), 100);
    let last = browser.get("/topics/orders/record?p=0&o=3&page=20&header=998").await.body;
    assert!(last.matches(&long).count() == 2 && last.contains("ff fe"), "{last}");
}

async fn groups_are_reset_as_previewed(browser: &Browser, admin: &Admin) {
    let group = format!("a/b?{HOSTILE}");
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    let commits = BTreeMap::from([(at.clone(), Offset(1))]);
    admin.alter_committed_offsets(&group, &commits).await.unwrap();

    let list = browser.see("/groups", DRAWN).await;
    assert!(list.contains(DRAWN) && !list.contains("<script>alert"), "{list}");
    let id = encoded(&group);
    let page = browser.get(&format!("/group?id={id}")).await.body;
    assert!(page.contains(DRAWN) && page.contains(">1 record<"), "{page}");
    browser.see("/groups", "<td class=\"number\">1</td>").await;
    browser.see("/search?q=SCRIPT", DRAWN).await;
    let next =
        page.split("\" title=\"The record that the group reads next").next().unwrap().rsplit('"').next();
    browser.see(&forms::unescaped(next.unwrap()), "ff fe 00").await;
    admin.alter_committed_offsets("behind", &BTreeMap::from([(at.clone(), Offset(0))])).await.unwrap();
    for (query, is_by_lag) in [("", true), ("?sort=name", false)] {
        let list = browser.see(&format!("/groups{query}"), "<td class=\"number\">2</td>").await;
        assert_eq!(list.find(">behind<").unwrap() < list.find(DRAWN).unwrap(), is_by_lag, "{list}");
    }
    let of_topic = browser.get(&format!("/group/reset?id={id}&topic=orders&to=earliest")).await.body;
    let preview = browser.get(&format!("/group/reset?id={id}&to=earliest")).await.body;
    for page in [&of_topic, &preview] {
        assert!(page.contains("1 read again") && page.contains("no commit"), "{page}");
    }
    let shift = browser.get(&format!("/group/reset?id={id}&to=shift&at=-1")).await.body;
    assert!(
        shift.contains("no commit to shift from") && shift.contains("--all-topics --shift-by=-1"),
        "{shift}"
    );
    let shift = browser.get(&format!("/group/reset?id={id}&topic=orders&to=shift&at=-1")).await.body;
    assert!(shift.contains("value=\";orders-0:0\"") && shift.contains("no commit to shift from"), "{shift}");
    assert!(shift.contains("--topic orders:0 --shift-by=-1"), "{shift}");
    assert_eq!(
        admin.committed_offsets(&group).await.unwrap()[&at].offset,
        Offset(1),
        "a preview changes nothing"
    );
    let done = Session::open(browser).confirm(&preview, &[]).await;
    assert_eq!(done.status, 303, "{}", done.body);
    let offsets = admin.committed_offsets(&group).await.unwrap();
    assert!(
        offsets.len() == 2 && offsets.values().all(|committed| committed.offset == Offset(0)),
        "{offsets:?}"
    );
}

async fn brokers_and_partitions_are_listed(browser: &Browser, cleanup_policy_help: &str) {
    browser.see("/cluster", "Active controller</span><strong>1<").await;
    browser.see("/broker?id=1", "Disk in use").await;
    browser.see("/topics?sort=size", " MiB</td>").await;
    let settings = browser.get("/broker?id=1&name=log.retention.ms").await.body;
    assert!(settings.contains("1–1 of 1") && settings.contains("title=\"-1\">no limit<"), "{settings}");
    let settings = browser.get("/topics/orders/settings").await.body;
    for text in [
        ">7 days<",
        "title=\"259200000\">3 days<",
        "title=\"9223372036854775807\">no limit<",
        ">8 MiB<",
        cleanup_policy_help,
    ] {
        assert!(settings.contains(text), "{text}: {settings}");
    }
    let typed = browser.post("/topics/orders/settings", &[("name", "segment.ms"), ("value", "1d 12h")]).await;
    assert_eq!(forms::commands(&typed.body), ["klamm config set topic/orders segment.ms=129600000"]);
    browser.see("/partitions?broker=1&state=in-sync", "orders-1").await;
    browser.see("/partitions?broker=2", "No partition matches").await;
    browser.see("/access", "has no authorizer").await;
    assert_eq!(
        Session::open(browser).change("/topics/orders/partitions", &[("partitions", "3")]).await.status,
        303
    );
    let partitions = browser.see("/topics/orders/partitions", "1–3 of 3").await;
    let links = Vec::from_iter(forms::between(&partitions, "/record?", "\""));
    assert_eq!(links, ["p=0&amp;o=0&amp;onward=true", "p=1&amp;o=0&amp;onward=true"]);
}

async fn bad_input_is_explained(browser: &Browser) {
    for query in ["to=latest&at=3d", "to=latest&partitions=0+1", "to=earliest"] {
        let page = browser.get(&format!("/topics/orders/empty?{query}")).await;
        assert!(page.status == 400 && !page.body.contains("id=\"preview\""), "{query}: {page:?}");
    }
    for (path, status) in [("/topics?page=x", 400), ("/broker?id=7", 404), ("/group?id=missing", 404)] {
        let page = browser.get(path).await;
        assert!(page.status == status && page.body.contains("<h1 id=\"problem\">"), "{path}: {page:?}");
    }
    for address in [
        "/topics?utm_source=chat&internal=true",
        "/groups?sort=size",
        "/partitions?state=all",
        "/cluster?range=7d",
        "/topics/orders?key=a&at=15m&isolation=other",
        "/topics/orders/export?orgId=1",
        "/topics/orders/settings?edit=gone",
    ] {
        assert_eq!(browser.get(address).await.status, 200, "{address}");
    }
    let linked = browser.get("/topics/orders/empty?to=time&at=2101-02-03+04:05&partition=1").await;
    for part in ["does not use the parameter partition", "value=\"2101-02-03 04:05Z\""] {
        assert!(linked.status == 200 && linked.body.contains(part), "{linked:?}");
    }
    for (address, reason) in [
        ("/topics/orders?columns=a..b", "a..b names no field"),
        (
            "/access/quota?user=user:alice&quota=producer_byte_rate&value=1&preview",
            "would not mean the user alice",
        ),
        ("/access/quota?client=app-*&quota=producer_byte_rate&value=1&preview", "no pattern"),
        ("/access/user?user=User:alice&preview", "would not mean the user alice"),
    ] {
        let page = browser.get(address).await;
        assert!(page.status == 400 && page.body.contains(reason), "{address}: {page:?}");
    }
    let form =
        browser.post("/topics/orders/produce", &[("value", "typed by hand"), ("headers", "no colon")]).await;
    assert!(form.status == 400 && form.body.contains("typed by hand</textarea>"), "{form:?}");
}

/// Requests that other pages in the same browser could send.
async fn others_change_nothing(browser: &Browser) {
    let as_other = |change: &dyn Fn(&mut (String, String, String))| {
        let mut sent = (browser.host.clone(), browser.origin.clone(), browser.token.clone());
        change(&mut sent);
        sent
    };
    let port = browser.address.port();
    let cases = [
        as_other(&|sent| sent.0 = format!("other.example:{port}")),
        as_other(&|sent| sent.1 = "http://other.example".to_owned()),
        as_other(&|sent| sent.1 = "null".to_owned()),
        as_other(&|sent| sent.2 = "0".repeat(64)),
        as_other(&|sent| sent.2 = String::new()),
    ];
    for (host, origin, token) in cases {
        let response = browser.post_as((&host, &origin, &token), "/new-topic", &[("name", "foreign")]).await;
        assert_eq!(response.status, 403, "{host} {origin} {token}");
    }
    assert!(!browser.get("/topics").await.body.contains("foreign"));
    let page = browser.get("/topics").await.head;
    for header in [
        "default-src 'none'",
        "frame-ancestors 'none'",
        "x-content-type-options: nosniff",
        "cache-control: no-store",
    ] {
        assert!(page.contains(header), "{page}");
    }
}

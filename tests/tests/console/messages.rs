//! Searches with several conditions, downloads, the editing of records with schemas, and dead letters.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{Timestamp, TopicPartition};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::browser::{Browser, encoded};
use super::forms::Session;
use super::{DRAWN, HOSTILE};

const RECORDS: i64 = 600;

/// The cluster has a schema registry.
pub(crate) async fn messages_are_found_downloaded_and_edited(browser: &Browser, cluster: &Cluster) {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for (name, partitions) in [("people", "2"), ("drafts", "1")] {
        assert_eq!(
            browser.post("/new-topic", &[("name", name), ("partitions", partitions)]).await.status,
            303
        );
        cluster.admin().wait_for_leaders(name).await.unwrap();
    }
    send(&producer, (0..RECORDS).map(|number| (format!("people-{}", number % 2), person(number)))).await;
    conditions_are_combined(browser).await;
    hits_are_downloaded(browser).await;
    live_has_the_same_conditions(browser, &producer).await;
    examples_are_sent_and_edited(browser).await;
    parts_that_were_not_edited_keep_their_bytes(browser, &producer).await;
    dead_letters_link_to_their_records(browser, &producer).await;
    uncommitted_records_are_told_apart(browser, cluster).await;
}

async fn uncommitted_records_are_told_apart(browser: &Browser, cluster: &Cluster) {
    let topic = [("name", "ledger"), ("partitions", "1"), ("settings", "cleanup.policy=compact")];
    assert_eq!(browser.post("/new-topic", &topic).await.status, 303);
    cluster.admin().wait_for_leaders("ledger").await.unwrap();
    let at = TopicPartition::parse_dir_name("ledger-0").unwrap();
    let mut producer =
        TransactionalProducer::start(cluster.client(), "ledger", Generation::Newer).await.unwrap();
    for (key, is_committed) in [("was-kept", true), ("was-undone", false)] {
        producer.send(&at, key, Some("1")).await.unwrap();
        producer.end(is_committed).await.unwrap();
    }
    producer.send(&at, "is-pending", Some("1")).await.unwrap();
    browser.see("/topics/ledger", "read 3 of 3 records").await;
    let committed = browser.see("/topics/ledger?isolation=read_committed", "read 1 of 1 records").await;
    assert!(committed.contains("was-kept"), "{committed}");
    assert!(!browser.see("/topics/ledger/record?p=0&o=0", "was-kept").await.contains("read_committed"));
    browser.see("/topics/ledger/record?p=0&o=2", "was aborted").await;
    browser.see("/topics/ledger/produce?p=0&o=2", "was aborted. Its copy is outside any transaction").await;
    let after_marker =
        browser.see("/topics/ledger/record?p=0&o=1&onward=true", "Offset 1 has no record").await;
    assert!(after_marker.contains("was-undone"), "{after_marker}");
    browser.see("/topics/ledger/record?p=0&o=4", "an open transaction").await;
    producer.end(false).await.unwrap();

    let emptying = browser.get("/topics/ledger/empty?to=latest").await;
    assert!(emptying.status == 400 && emptying.body.contains("is only compacted"), "{emptying:?}");
    let both = [("key", "a"), ("value", "b"), ("tombstone", "on")];
    let refused = browser.post("/topics/ledger/produce", &both).await;
    assert!(refused.status == 400 && refused.body.contains("untick"), "{refused:?}");
}

/// Every tenth person is a Müller, whom the JSON spells with an escape.
fn person(number: i64) -> OwnedRecord {
    let name = if number % 10 == 0 { r"M\u00fcller" } else { "Smith" };
    OwnedRecord {
        timestamp: Timestamp(1_000 + number),
        key: Some(format!("=A{number}").into()),
        value: Some(format!(r#"{{"name":"{name}","number":{number}}}"#).into()),
        headers: vec![("third".into(), Some((number % 3).to_string().into()))],
    }
}

async fn send(producer: &Producer, records: impl IntoIterator<Item = (String, OwnedRecord)>) {
    let mut deliveries = Vec::new();
    for (partition, record) in records {
        deliveries
            .push(producer.send(&TopicPartition::parse_dir_name(&partition).unwrap(), record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// The text between `before` and `after`, as a browser reads it.
fn between(page: &str, before: &str, after: &str) -> String {
    let text = page.split_once(before).expect(page).1.split_once(after).unwrap().0;
    text.replace("&#34;", "\"").replace("&amp;", "&")
}

async fn conditions_are_combined(browser: &Browser) {
    let name = format!("text={}", encoded("Müller"));
    let third = "field=named-header&path=third&how=is&text=0";
    let small = "field=path&path=number&how=below&text=100";
    for (query, progress) in [
        (format!("field=any&path=&how=contains&{name}&{third}"), "read 600 of 600 records, 20 found"),
        (format!("{third}&{small}&field=value&{name}"), "4 found"),
        ("match=any&field=key&how=is&text=%3DA1&field=path&path=number&how=is&text=2".to_owned(), "2 found"),
        (format!("field=time&how=at-least&text=%401580&field=any&{name}"), "read 20 of 600 records, 2 found"),
        // A link with one condition has the path also where the field needs none.
        ("from=newest&at=&partition=&field=key&path=number&how=is&text=%3DA7".to_owned(), "1 found"),
    ] {
        let page = browser.get(&format!("/topics/people?{query}")).await.body;
        assert!(page.contains(progress), "{query}: {page}");
    }
    let first =
        browser.get(&format!("/topics/people?field=any&{name}&field=key&how=lacks&text=A0")).await.body;
    assert!(first.contains("50 found") && first.contains("&quot;<mark>Müller</mark>&quot;"), "{first}");
    let second =
        browser.get(&format!("/topics/people{}", between(&first, "data-searches href=\"", "\""))).await;
    assert!(second.body.contains(" 9 found"), "{}", second.body);

    let columns = browser.get(&format!("/topics/people?columns=number,header:third&{small}")).await.body;
    let cells =
        Vec::from_iter(super::forms::between(&columns, "<td class=\"line chosen\">", "</td>").take(2));
    assert_eq!(cells, ["<mark>99</mark>", "0"]);
    assert!(between(&columns, "data-searches href=\"", "\"").contains("&columns=number%2Cheader%3Athird"));

    let wrong = browser.get(&format!("/topics/people?{third}&field=time&how=above&text=soon&add=")).await;
    assert!(wrong.status == 400 && wrong.body.contains("Time: write a time"), "{wrong:?}");
    assert!(wrong.body.contains("value=\"soon\"") && wrong.body.matches("name=\"how\"").count() == 3);
}

async fn hits_are_downloaded(browser: &Browser) {
    let lines = async |address: &str| -> Vec<Value> {
        let file = browser.get(address).await;
        assert!(file.head.contains("attachment; filename=\"people.jsonl\""), "{file:?}");
        file.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let numbers = |lines: &[Value]| {
        lines.iter().map(|line| line["value"]["number"].as_i64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(numbers(&lines("/topics/people/export").await), (0..RECORDS).rev().collect::<Vec<_>>());

    let page = browser.get("/topics/people?from=oldest&text=m%C3%BCller").await.body;
    assert!(page.contains("up to 100,000 records"), "{page}");
    let address = between(&page, "hits as <a href=\"", "\"");
    let hits = lines(&format!("{address}&limit=60")).await;
    assert_eq!(numbers(&hits), (0..RECORDS).step_by(10).collect::<Vec<_>>());
    assert_eq!((hits[1]["key"].as_str(), hits[1]["value"]["name"].as_str()), (Some("=A10"), Some("Müller")));
    let cut = lines(&format!("{address}&limit=59")).await;
    assert_eq!(cut[59]["incomplete"], "more records match, but the download ends after 59");

    let csv = browser.get(&format!("{}&limit=1", between(&page, "or <a href=\"", "\""))).await.body;
    let expected = [
        "\u{feff}time,partition,offset,key,value,headers",
        r#"1970-01-01 00:00:01.000,0,0,"'=A0","{""name"":""Müller"",""number"":0}","third: 0""#,
        r#""Incomplete: more records match, but the download ends after 1",,,,,"#,
    ];
    assert_eq!(csv.lines().collect::<Vec<_>>(), expected);
    assert_eq!(browser.get("/topics/people/export?format=xls").await.status, 400);
}

async fn live_has_the_same_conditions(browser: &Browser, producer: &Producer) {
    let mut stream = TcpStream::connect(browser.address).await.unwrap();
    // With HTTP/1.0 the body is not chunked.
    let query = "field=any&text=M%C3%BCller&field=named-header&path=third&how=is&text=0";
    let request = format!("GET /topics/people/live?{query} HTTP/1.0\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    assert!(lines.next_line().await.unwrap().unwrap().contains("200"));
    send(producer, (601..=660).map(|number| ("people-0".to_owned(), person(number)))).await;
    let mut seen = BTreeSet::new();
    while seen.len() < 2 {
        let line = lines.next_line().await.unwrap().unwrap();
        seen.extend(line.contains("number&quot;:").then(|| between(&line, "number&quot;:", "}")));
    }
    assert_eq!(Vec::from_iter(seen), ["630", "660"]);
}

async fn register(browser: &Browser, subject: &str, kind: &str, schema: &str) {
    let form = [("subject", subject), ("kind", kind), ("schema", schema)];
    let page = Session::open(browser).change("/new-schema", &form).await;
    assert_eq!(page.status, 303, "{}", page.body);
}

/// Sends the form, and returns the offset and the JSON line of the new record.
async fn submit(browser: &Browser, form: &[(&str, &str)]) -> (String, Value) {
    let sent = browser.post("/topics/drafts/produce", form).await;
    assert_eq!(sent.status, 303, "{}", sent.body);
    let offset = between(&sent.head, "&o=", "&");
    let line = browser.get(&format!("/topics/drafts/export?from=offset&at={offset}")).await.body;
    (offset, serde_json::from_str(&line).unwrap())
}

async fn examples_are_sent_and_edited(browser: &Browser) {
    let avro = r#"{"type":"record","name":"Note","fields":[{"name":"body","type":["null","string"]}]}"#;
    let protobuf = r#"syntax = "proto3"; message Other { int32 id = 1; } message Note { string body = 1; }"#;
    let json = r#"{"type":"object","properties":{"body":{"type":"string"}}}"#;
    for (kind, schema, message) in [("AVRO", avro, ""), ("PROTOBUF", protobuf, "Note"), ("JSON", json, "")] {
        register(browser, kind, kind, schema).await;
        let choice = [("value_subject", kind), ("message", message)];
        let page =
            browser.post("/topics/drafts/produce", &[choice[0], choice[1], ("preview", "example")]).await;
        let example = between(&page.body, "data-example=\"", "\"");
        let (offset, first) = submit(browser, &[choice[0], choice[1], ("value", &example)]).await;
        assert_eq!(first["value"]["body"], "text", "{kind}");

        // The record keeps its own schema, although the subject has a newer one.
        register(browser, kind, kind, &schema.replace(r#""type":"record""#, r#""type":"record","doc":"2""#))
            .await;
        let form = browser.get(&format!("/topics/drafts/produce?p=0&o={offset}")).await.body;
        let id = between(&form, "name=\"value_schema\" value=\"", "\"");
        let value = between(&form, "autofocus>\n", "</textarea>");
        assert_eq!(value, example);
        assert!(!form.contains("another branch"), "{form}");
        assert!(
            form.contains("Example value") && form.contains(&format!("name=\"message\" value=\"{message}\""))
        );
        let source = format!("0:{offset}");
        let copy = [("source", source.as_str()), ("value_schema", &id)];
        let (_, edited) =
            submit(browser, &[copy[0], copy[1], ("value", &value.replace("text", "edited"))]).await;
        assert_eq!(edited["value"]["body"], "edited", "{kind}");
        assert_eq!(edited["value_schema_id"], first["value_schema_id"], "{kind}");
        let wrong =
            browser.post("/topics/drafts/produce", &[copy[0], copy[1], ("value", r#"{"body": 7}"#)]).await;
        assert!(
            wrong.status == 400 && wrong.body.contains(&format!("does not fit schema {id}")),
            "{wrong:?}"
        );
        assert!(wrong.body.contains(": 7}</textarea>") && wrong.body.contains("Example value"), "{wrong:?}");
    }
}

/// The key is binary, the schema id is in a header, and the union has a branch that JSON does not name.
async fn parts_that_were_not_edited_keep_their_bytes(browser: &Browser, producer: &Producer) {
    register(browser, "count", "AVRO", r#"["int","long"]"#).await;
    let (offset, line) = submit(browser, &[("value_subject", "count"), ("value", "1")]).await;
    let id = u32::try_from(line["value_schema_id"].as_u64().unwrap()).unwrap();
    let record = OwnedRecord {
        timestamp: Timestamp(1),
        key: Some(Bytes::from_static(&[0xff, 0xfe])),
        value: Some(Bytes::from_static(&[2, 10])),
        headers: vec![("__value_schema_id".into(), Some([&[0][..], &id.to_be_bytes()].concat().into()))],
    };
    send(producer, [("drafts-0".to_owned(), record)]).await;
    let offset = offset.parse::<i64>().unwrap() + 1;
    let form = browser.get(&format!("/topics/drafts/produce?p=0&o={offset}")).await.body;
    assert!(form.contains("The key of record") && form.contains("\n5</textarea>"), "{form}");
    assert!(form.contains("A union can take another branch"), "{form}");
    for (value, bytes, headers) in [("5", &[2, 10][..], 2), ("6", &[0, 12], 1)] {
        let source = format!("0:{offset}");
        let form =
            [("source", source.as_str()), ("value_schema", "1"), ("value", value), ("headers", "by: hand")];
        let (offset, line) = submit(browser, &form).await;
        assert_eq!((line["key"].as_str(), line["value"].to_string().as_str()), (Some("fffe"), value));
        assert_eq!(line["headers"].as_array().unwrap().len(), headers, "{line}");
        let raw = browser.get(&format!("/topics/drafts/download?p=0&o={offset}&part=value")).await.body;
        assert!(raw.as_bytes().ends_with(bytes), "{raw:?}");
    }
}

async fn dead_letters_link_to_their_records(browser: &Browser, producer: &Producer) {
    let headers: [(&str, &[u8]); 4] = [
        ("original-topic", b"people"),
        ("original-partition", &1_i32.to_be_bytes()),
        ("original-offset", &3_i64.to_be_bytes()),
        ("exception-message", HOSTILE.as_bytes()),
    ];
    let headers =
        headers.map(|(name, value)| (format!("kafka_dlt-{name}").into(), Some(value.to_vec().into())));
    send(producer, [("people-1".to_owned(), OwnedRecord { headers: headers.into(), ..person(9_000) })]).await;
    let list = browser.get("/topics/people").await.body;
    assert!(list.contains("href=\"/topics/people/record?p=1&amp;o=3\">dead letter of people-1:3"), "{list}");
    let letter = browser.get(&format!("/topics/people/record?p=1&o={}", RECORDS / 2)).await.body;
    assert!(letter.contains(&format!("from Spring: <bdi>{DRAWN}")), "{letter}");
    let record = browser.get(&between(&letter, "dead letter of <a href=\"", "\"")).await.body;
    assert!(record.contains("=A7"), "{record}");
}

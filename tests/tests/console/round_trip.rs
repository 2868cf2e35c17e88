//! What is downloaded or consumed and then produced again has the same bytes, or a message says why not.
//!
//! The formats are those that the page links to and that the command's help lists, so a new one is covered.

use std::process::{Output, Stdio};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Consumer, ConsumerOptions, OwnedRecord, Position, Producer, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_types::{Timestamp, TopicPartition};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::browser::Browser;
use super::forms::{Session, between, unescaped};

type Part = Option<Bytes>;

async fn klamm(cluster: &Cluster, line: &str, input: &[u8]) -> Output {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split_whitespace()).arg("--bootstrap-server").arg(cluster.endpoint(1).to_string());
    command
        .env_remove("KLAMM_COMMAND_CONFIG")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    // A command that refuses its input may end before it has all of it.
    drop(child.stdin.take().unwrap().write_all(input).await);
    timeout(Duration::from_secs(120), child.wait_with_output()).await.unwrap().unwrap()
}

/// The values that the long help lists for an option.
fn choices<'a>(help: &'a str, option: &str) -> Vec<&'a str> {
    let section =
        help.split_once(&format!("{option} <")).unwrap().1.split_once("Possible values:\n").unwrap().1;
    section.lines().map_while(|line| Some(line.trim().strip_prefix("- ")?.split_once(':')?.0)).collect()
}

async fn read(consumer: &mut Consumer, count: usize) -> Vec<OwnedRecord> {
    let mut records = Vec::new();
    while records.len() < count {
        let polled = consumer.poll(Duration::from_secs(120)).await.unwrap();
        assert!(!polled.is_empty(), "{} of {count} records have arrived", records.len());
        records.extend(polled.into_iter().map(|record| OwnedRecord {
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
            headers: record.headers,
        }));
    }
    records
}

/// Keys and values that a text or a decoder could change. Returns them with the header of a schema id.
async fn contents(browser: &Browser) -> (Vec<Part>, Bytes) {
    let plain: [&[u8]; 12] = [
        b"",
        b"null",
        b"12",
        b"a\tb\r\nc\r",
        b"\xef\xbb\xbf=1+1",
        b"\xff\xfe\0",
        b"\0\0\0\0\0\0\0\x07",
        b"\0\0\0\x01\0{}",
        br#"{"id":123456789012345678901234567890,"a":2.50}"#,
        b" {\n  \"name\": \"M\\u00fcller\\/\"\n}\n",
        b"[]",
        "\u{202e}\"\\é".as_bytes(),
    ];
    let mut contents =
        Vec::from_iter(plain.map(|bytes| Some(Bytes::from_static(bytes))).into_iter().chain([None]));
    let mut frame = Vec::new();
    for (kind, schema, values) in [
        ("JSON", "{}", &[&b"{ \"a\": 1 }"[..]][..]),
        ("PROTOBUF", r#"syntax = "proto3"; message A { int32 id = 1; }"#, &[b"\0\x08\x01\x10\x02"]),
        ("AVRO", r#"["null","int","long","string"]"#, &[b"\0", b"\x04\x0a", b"\x06\x02a"]),
    ] {
        let subject = format!("trip-{kind}");
        let form = [("subject", subject.as_str()), ("kind", kind), ("schema", schema)];
        assert_eq!(Session::open(browser).change("/new-schema", &form).await.status, 303);
        let page = browser.get(&format!("/schema?subject={subject}")).await.body;
        let id: u32 = between(&page, "Id</span><strong>", "<").next().expect(&page).parse().unwrap();
        frame = [&[0][..], &id.to_be_bytes()].concat();
        contents.extend(values.iter().map(|value| Some([&frame[..], value].concat().into())));
    }
    (contents, frame.into())
}

/// Creates the topics, and returns the records in `original`.
async fn write_original(browser: &Browser, cluster: &Cluster) -> Vec<OwnedRecord> {
    for name in ["original", "copy"] {
        assert_eq!(browser.post("/new-topic", &[("name", name), ("partitions", "1")]).await.status, 303);
    }
    let (contents, frame) = contents(browser).await;
    let record = |part: &Part| OwnedRecord {
        timestamp: Timestamp(1_000),
        key: part.clone(),
        value: part.clone(),
        headers: vec![
            ("h".into(), part.clone()),
            (part.clone().unwrap_or_default(), None),
            ("h".into(), None),
        ],
    };
    let mut records = Vec::from_iter(contents.iter().map(record));
    let headers = vec![("__value_schema_id".into(), Some(frame))];
    records.push(OwnedRecord { key: None, headers, ..record(&Some("\x04\x0a".into())) });
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let at = TopicPartition::parse_dir_name("original-0").unwrap();
    for record in &records {
        producer.send(&at, record.clone()).await.unwrap().wait().await.unwrap();
    }
    records
}

/// Each output, with the options that send it again.
async fn outputs(browser: &Browser, cluster: &Cluster) -> Vec<(String, Vec<u8>, String)> {
    let help = String::from_utf8(klamm(cluster, "topic consume --help", b"").await.stdout).unwrap();
    let formats = Vec::from_iter(choices(&help, "--format").iter().map(|name| format!("--format {name}")));
    let mut outputs = Vec::new();
    let page = browser.get("/topics/original?from=oldest").await.body;
    assert!(["avro ", "protobuf "].iter().all(|kind| page.contains(&format!(">{kind}"))), "{page}");
    for query in between(&page, "href=\"/topics/original/export", "\"") {
        let file =
            browser.get(&format!("/topics/original/export{}", unescaped(query))).await.body.into_bytes();
        // With `--format text`, the user asks for the lines as values.
        for options in formats.iter().map(|format| format.replace("--format text", "")) {
            outputs.push((format!("download {}", query.rsplit('=').next().unwrap()), file.clone(), options));
        }
    }
    let encodings = choices(&help, "--value-encoding").into_iter().map(|name| {
        format!("--fields timestamp,key,value --null NULL --key-encoding {name} --value-encoding {name}")
    });
    for options in formats.into_iter().chain(encodings) {
        let printed = klamm(cluster, &format!("topic consume original {options}"), b"").await;
        assert!(printed.status.success(), "{printed:?}");
        if !String::from_utf8_lossy(&printed.stderr).contains("is no exact copy of original-0:") {
            outputs.push(("consume".to_owned(), printed.stdout, options));
        }
    }
    outputs
}

/// The cluster has a schema registry.
pub(crate) async fn copies_have_the_same_bytes_or_are_refused(browser: &Browser, cluster: &Cluster) {
    let originals = write_original(browser, cluster).await;
    let mut consumer = Consumer::new(&cluster.client(), ConsumerOptions::default());
    consumer.assign(TopicPartition::parse_dir_name("copy-0").unwrap(), Position::Beginning);
    let mut exact = Vec::new();
    for (source, output, options) in outputs(browser, cluster).await {
        let sent = klamm(cluster, &format!("topic produce copy {options}"), &output).await;
        let message = String::from_utf8_lossy(&sent.stderr);
        if options.is_empty() {
            // Without a format, each line is a value, and a warning says how to copy the records.
            assert!(sent.status.success() && message.contains("warning: line 1 "), "{source}: {message}");
            let lines = output.split_inclusive(|byte| *byte == b'\n').count();
            assert!(read(&mut consumer, lines).await.iter().all(|copy| copy.key.is_none()), "{source}");
            continue;
        }
        if !sent.status.success() {
            assert!(
                message.contains(" 0 records") && message.contains("line 1 "),
                "{source} {options}: {message}"
            );
            continue;
        }
        assert!(message.contains(&format!(" {} records", originals.len())), "{source} {options}: {message}");
        for (copy, original) in read(&mut consumer, originals.len()).await.into_iter().zip(&originals) {
            let headers = if options.contains("--fields") { original.headers.clone() } else { copy.headers };
            assert_eq!(&OwnedRecord { headers, ..copy }, original, "{source} {options}");
        }
        exact.push(format!("{source} {}", options.rsplit(' ').next().unwrap()));
    }
    for way in ["download jsonl json", "consume json", "consume hex", "consume base64"] {
        assert!(exact.iter().any(|one| one == way), "{way} is not among {exact:?}");
    }
}

//! `klamm schema`, and the schemas of `klamm topic produce` and `consume`.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_tests::{ports, tools};
use serde_json::{Value, json};

use crate::registry::harness::{Api, one_node, produce, start};
use crate::registry::records::assert_records_are_taken_as_written;
use crate::registry::security::PLAIN;
use crate::registry::terminal::{Terminal, registry_url};
use crate::security::pki::Pki;

const FIRST: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const SECOND: &str = r#"{"type": "record", "name": "Order", "doc": "Für Zoë",
  "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": "string", "default": ""}]}"#;
const INCOMPATIBLE: &str = r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"double"}]}"#;

/// A terminal with the schemas above and those of `tests/clients/schemas` as files.
fn terminal(cluster: &Cluster) -> Terminal {
    let terminal = Terminal::new(&cluster.endpoint(1));
    for (name, text) in [("first.avsc", FIRST), ("second.avsc", SECOND), ("incompatible.avsc", INCOMPATIBLE)]
    {
        terminal.save(name, text);
    }
    for file in fs::read_dir(tools::workspace().join("tests/clients/schemas")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), terminal.path().join(file.file_name())).unwrap();
    }
    terminal
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_managed_and_used_on_the_command_line() {
    let cluster = start(one_node()).await;
    let terminal = terminal(&cluster);
    versions_are_registered_checked_and_compared(&terminal).await;
    files_are_read_as_editors_save_them(&terminal).await;
    records_are_encoded_and_decoded(&terminal).await;
    bytes_stay_exact_where_they_must(&terminal).await;
    settings_are_changed_and_subjects_deleted(&terminal).await;
    assert_records_are_taken_as_written(&terminal).await;

    let without_registry = Cluster::start(&one_node()).await.unwrap();
    let other = Terminal::new(&without_registry.endpoint(1));
    other.klamm("schema list").await.assert(1, &["no schema registry", "klamm.registry.listener"]);
    other.klamm("topic create orders").await.text();
    other.klamm_with("topic produce orders --value-encoding hex", "000000000102").await.text();
    let plain = other.klamm("topic consume orders").await;
    assert_eq!((plain.text().as_str(), plain.stderr.as_str()), ("\0\0\0\0\x01\x02\n", ""));
    let told =
        other.klamm(&format!("topic consume orders --schema-registry {}", registry_url(&cluster, 1))).await;
    assert_eq!(told.text(), "{\"id\":1}\n");
    let nodes = format!("http://127.0.0.1:{},{}", ports::free(1).unwrap()[0], registry_url(&cluster, 1));
    other.klamm(&format!("schema list --schema-registry {nodes}")).await.assert(0, &["orders-value"]);

    let closed = format!("--schema-registry http://anna:secret@127.0.0.1:{}", ports::free(1).unwrap()[0]);
    let list = other.klamm(&format!("schema list {closed}")).await;
    list.assert(3, &["does not answer"]);
    assert!(!list.stderr.contains("secret"), "{list:?}");
    let undecoded = other.klamm(&format!("topic consume orders {closed}")).await;
    undecoded.assert(0, &["\0\0\0\0\x01\x02\n", "are not decoded", "does not answer"]);
}

async fn versions_are_registered_checked_and_compared(terminal: &Terminal) {
    let klamm = async |arguments: &str| terminal.klamm(&format!("schema {arguments}")).await;
    klamm("check orders-value first.avsc").await.assert(0, &["has no version to compare with"]);
    klamm("register orders-value first.avsc --dry-run").await.text();
    assert!(klamm("list --json").await.rows().is_empty());
    klamm("register orders-value first.avsc").await.assert(0, &["version 1 registered with id 1"]);
    klamm("diff orders-value").await.assert(2, &["no version before 1"]);
    let preview = klamm("diff orders-value second.avsc").await.text();
    let registered = json!({"subject": "orders-value", "version": 2, "id": 2, "new": true});
    assert_eq!(klamm("register orders-value second.avsc --json").await.rows(), [registered]);
    let diff = klamm("diff orders-value").await.text();
    assert_eq!(diff, preview.replace("+++ second.avsc", "+++ orders-value version 2"));
    assert!(diff.lines().any(|line| line.starts_with('+') && line.contains("\"note\"")), "{diff}");
    klamm("diff orders-value second.avsc").await.assert(0, &["do not differ"]);

    klamm("check orders-value incompatible.avsc").await.assert(1, &["not compatible", "price"]);
    klamm("register orders-value incompatible.avsc").await.assert(1, &["price", "klamm schema diff"]);
    terminal.save("broken.avsc", "{\n  \"type\": \"record\",,\n}");
    for verb in ["check", "register", "diff"] {
        klamm(&format!("{verb} orders-value broken.avsc")).await.assert(1, &["line 2, column"]);
    }
    klamm("register orders-value absent.avsc").await.assert(1, &["absent.avsc"]);
    klamm("get unknown").await.assert(1, &["not found", "klamm schema list"]);
    assert_eq!(klamm("get --id 1 --json").await.rows()[0]["schema"], FIRST);
    let printed = klamm("get orders-value --version 1").await.text();
    let again = terminal.klamm_with("schema register orders-value -", printed).await;
    again.assert(0, &["version 1 already registered with id 1"]);

    klamm("register shop/customer.proto customer.proto").await.text();
    klamm("register lines-value order.proto").await.assert(1, &["customer.proto", "--reference"]);
    klamm("register lines-value order.proto --reference customer.proto=shop/customer.proto").await.text();
    klamm("get lines-value").await.assert(0, &["message Order", "customer.proto=shop/customer.proto:1"]);
    let list = klamm("list").await.text();
    let expected = "SUBJECT              VERSION  ID  TYPE\n\
                    lines-value          1        4   protobuf\n\
                    orders-value         2        2   avro\n\
                    shop/customer.proto  1        3   protobuf\n";
    assert_eq!(list, expected);
}

async fn files_are_read_as_editors_save_them(terminal: &Terminal) {
    let windows = format!("\u{feff}{}\r\n\r\n", SECOND.replace('\n', "\r\n"));
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin: Vec<u8> = SECOND.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
    for (name, bytes) in [("a.avsc", windows.into_bytes()), ("b.json", utf_16), ("c.txt", SECOND.into())] {
        terminal.save(name, bytes);
        let outcome = terminal.klamm(&format!("schema register orders-value {name}")).await;
        outcome.assert(0, &["version 2 already registered"]);
    }
    terminal.save("d.avsc", latin);
    terminal.klamm("schema register orders-value d.avsc").await.assert(1, &["line 1: is not UTF-8 text"]);
    terminal.save("text.json", r#"{"type": "string"}"#);
    terminal.klamm("schema register orders-key text.json").await.assert(2, &["--type avro or --type json"]);
    terminal.klamm("schema register orders-key text.json --type avro").await.text();
}

async fn records_are_encoded_and_decoded(terminal: &Terminal) {
    terminal.klamm("topic create orders --partitions 1").await.text();
    let lines = "\u{feff}\"a\"\t{\"id\": 9007199254740993, \"note\": \"Zoë\"}\r\n\r\n\"b\"\t-\r\n\"c\"\t{\"id\": \"x\"}\n";
    let produce = "topic produce orders --schema --key-schema --fields key,value --null -";
    terminal.klamm_with(produce, lines).await.assert(1, &["2 records delivered", "value of record 4", "id"]);
    let older = "topic produce orders --schema orders-value --schema-version 1";
    terminal.klamm_with(older, "{\"id\": 2}\n\n").await.assert(0, &["1 record delivered"]);
    terminal.klamm("topic produce orders --schema unknown --value 1").await.assert(1, &["not found"]);

    let read = terminal.klamm("topic consume orders --fields key,value --null -").await.text();
    assert_eq!(read, "\"a\"\t{\"id\":9007199254740993,\"note\":\"Zoë\"}\n\"b\"\t-\n-\t{\"id\":2}\n");
    let rows = terminal.klamm("topic consume orders --json").await.rows();
    assert_eq!((&rows[0]["key_decoded"], &rows[0]["value_schema_id"]), (&json!("a"), &json!(2)));
    assert_eq!(rows[0]["value_decoded"], json!({"id": 9_007_199_254_740_993_u64, "note": "Zoë"}));
    assert_eq!(rows[1].get("value_decoded"), None);

    terminal.klamm("topic create trial").await.text();
    terminal.klamm("schema register :.test:trial-value incompatible.avsc").await.text();
    let sent =
        terminal.klamm_with("topic produce trial --schema :.test:trial-value", r#"{"price":2.5}"#).await;
    let (_, advice) = sent.stderr.split_once("read these records with ").unwrap();
    let read = terminal.klamm(&format!("topic consume trial {}", advice.lines().next().unwrap())).await;
    assert_eq!(read.text(), "{\"price\":2.5}\n");
}

async fn bytes_stay_exact_where_they_must(terminal: &Terminal) {
    terminal.klamm("topic create copy numbers --partitions 1").await.text();
    let objects = terminal.klamm("topic consume orders --json").await.text();
    terminal.klamm_with("topic produce copy --format json", objects).await.text();
    let hex = "--fields key,value --key-encoding hex --value-encoding hex";
    let original = terminal.klamm(&format!("topic consume orders {hex}")).await.text();
    assert!(original.ends_with("\t000000000104\n"), "{original}");
    assert_eq!(terminal.klamm(&format!("topic consume copy {hex}")).await.text(), original);

    let raw = terminal.klamm("topic consume orders --raw --from 2").await.text();
    assert_eq!(raw, "\0\0\0\0\x01\x04\n");
    let tool = terminal.path().join("kafka-console-consumer.sh");
    symlink(binary().unwrap(), &tool).unwrap();
    let mut consumer = Command::new(tool);
    consumer.args("--topic orders --partition 0 --offset 2 --max-messages 1".split(' '));
    consumer.args(["--bootstrap-server", terminal.bootstrap()]);
    assert_eq!(terminal.run(consumer, b"").await.text(), raw);

    // A time as a 64-bit number, an unknown GUID, and the id of a schema before data of another kind.
    let numbers = "0000019b00000001\n0107070707070707070707070707070707ff\n0000000001ffff\n";
    terminal.klamm_with("topic produce numbers --value-encoding hex", numbers).await.text();
    let read = terminal.klamm("topic consume numbers").await;
    assert_eq!(read.stdout, terminal.klamm("topic consume numbers --raw").await.stdout);
    read.assert(0, &["the registry has no schema 07070707", "do not fit schema 1"]);
    assert_eq!(read.stderr.lines().count(), 2, "the number causes no warning: {read:?}");
}

async fn settings_are_changed_and_subjects_deleted(terminal: &Terminal) {
    let klamm = async |arguments: &str| terminal.klamm(&format!("schema {arguments}")).await;
    let config = async |arguments: &str| {
        let rows = klamm(&format!("config orders-value --json {arguments}")).await.rows();
        rows.iter()
            .map(|row| format!("{} {}", row["value"], row["source"]).replace('"', ""))
            .collect::<Vec<_>>()
    };
    assert_eq!(config("--mode readonly --dry-run").await, ["BACKWARD registry", "READWRITE registry"]);
    assert_eq!(config("--compatibility none --mode readonly").await, ["NONE subject", "READONLY subject"]);
    klamm("register orders-value incompatible.avsc").await.assert(1, &["klamm schema config"]);
    klamm("check orders-value incompatible.avsc").await.assert(0, &["its mode is READONLY"]);
    assert_eq!(
        config("--compatibility default --mode default").await,
        ["BACKWARD registry", "READWRITE registry"]
    );
    klamm("config --compatibility sideways").await.assert(2, &["backward_transitive"]);

    klamm("delete orders-value").await.assert(2, &["--yes"]);
    klamm("delete orders-value --dry-run").await.assert(0, &["versions 1,2 would be deleted"]);
    for option in ["--dry-run", "--yes"] {
        let outcome = klamm(&format!("delete shop/customer.proto {option}")).await;
        outcome.assert(1, &["lines-value version 1 refers to version 1"]);
    }
    terminal.klamm("topic delete _schemas --dry-run").await.assert(0, &["the only copy of the schemas"]);
    klamm("delete orders-value --version 2 --yes").await.assert(0, &["version 2 deleted"]);
    klamm("delete orders-value --version 2 --yes").await.assert(1, &["--permanent"]);
    assert_eq!(config("--mode import").await[1], "IMPORT subject");
    config("--mode default").await;
    assert_eq!(klamm("list orders-value --json").await.rows().len(), 1);
    assert_eq!(klamm("list orders-value --deleted --json").await.rows()[1]["deleted"], true);
    terminal.klamm("topic consume orders").await.assert(0, &["\"note\":\"Zoë\""]);
    klamm("delete orders-value --version 2 --permanent --yes").await.assert(0, &["deleted permanently"]);
    klamm("get --id 2").await.assert(1, &["not found"]);
    klamm("delete lines-value --permanent --yes").await.assert(0, &["version 1 deleted permanently"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_ids_versions_deletions_and_settings() {
    let source = start(one_node()).await;
    let target = Cluster::start(&one_node().with_registry()).await.unwrap();
    Api::of(&target, 1).wait_ready().await;
    let old = terminal(&source);
    let new = terminal(&target);
    for arguments in [
        "register gone incompatible.avsc",
        "delete gone --permanent --yes",
        "register z/customer customer.proto",
        "register lines-value order.proto --reference customer.proto=z/customer",
        "register orders-value first.avsc",
        "register orders-value second.avsc",
        "register returns-value first.avsc",
        "delete orders-value --version 1 --yes",
        "delete returns-value --yes",
        "register :.test:customer customer.json",
        "register :.test:a-value order.json --reference customer.json=customer",
        "config :.test: --compatibility none",
        "config orders-value --compatibility full --mode readonly",
        "config --compatibility forward",
    ] {
        old.klamm(&format!("schema {arguments}")).await.text();
    }
    let import = format!("schema import {}", registry_url(&source, 1));

    for file in ["first.avsc", "second.avsc"] {
        new.klamm(&format!("schema register own {file}")).await.text();
    }
    let before = contents(&new).await;
    new.klamm(&import).await.assert(1, &["z/customer has the id 2, which another schema has here"]);
    assert_eq!(contents(&new).await, before);
    new.klamm("schema delete own --permanent --yes").await.text();
    new.klamm("schema config --mode readonly").await.text();
    new.klamm(&import).await.assert(1, &["is read-only here"]);
    new.klamm("schema config --mode readwrite").await.text();

    new.klamm(&format!("{import} --dry-run"))
        .await
        .assert(0, &["subjects: 6; versions: 7 would be imported"]);
    assert!(new.klamm("schema list --json").await.rows().is_empty());
    new.klamm(&import).await.assert(0, &["7 imported, 0 already here"]);
    assert_eq!(contents(&new).await, contents(&old).await);

    // As an interrupted import leaves it.
    new.klamm("schema config returns-value --mode import").await.text();
    old.klamm("schema register late incompatible.avsc").await.text();
    new.klamm(&import).await.assert(0, &["already here"]);
    assert_eq!(contents(&new).await, contents(&old).await);
    new.klamm(&import).await.assert(0, &["0 imported, 8 already here"]);
    new.klamm("schema register next customer.avsc").await.assert(0, &["with id 7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_broken_subjects_before_it_changes_anything() {
    let source = start(one_node()).await;
    let target = Cluster::start(&one_node().with_registry()).await.unwrap();
    Api::of(&target, 1).wait_ready().await;
    terminal(&source).klamm("schema register a-value first.avsc").await.text();
    let dangling = json!([{"name": "Gone", "subject": "gone", "version": 1}]);
    let broken = [(2, "dangling", "\"Gone\"", dangling), (3, "junk", "{", json!([]))];
    let records = broken.into_iter().map(|(id, subject, schema, references)| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
        let value =
            json!({"subject": subject, "version": 1, "id": id, "schema": schema, "references": references});
        (key.to_string(), Some(value.to_string()))
    });
    produce(&source.client(), records).await;

    let new = terminal(&target);
    let import = format!("schema import {}", registry_url(&source, 1));
    new.klamm(&format!("{import} --dry-run")).await.assert(1, &["dangling", "version 1 of gone", "--skip"]);
    new.klamm(&format!("{import} --skip dangeling"))
        .await
        .assert(1, &["--skip dangeling has no effect", "version 1 of gone"]);
    new.klamm(&format!("{import} --skip dangling")).await.assert(1, &["junk cannot be copied", "line 1"]);
    assert!(new.klamm("schema list --json").await.rows().is_empty());
    new.klamm(&format!("{import} --skip dangling --skip junk")).await.assert(0, &["1 imported"]);
}

/// On a node with TLS and logins, where `admin` may do everything and `alice` may only write `orders`.
pub(crate) async fn assert_login_is_used(bootstrap: &str, pki: &Pki, api: &Api) {
    let terminal = Terminal::new(&bootstrap);
    terminal.save("first.avsc", FIRST);
    let admin = async |arguments: &str| {
        terminal.klamm(&format!("{arguments} --command-config {}", pki.path("client"))).await
    };
    admin("schema register payments-value first.avsc").await.text();
    admin("topic create payments").await.text();
    admin(r#"topic produce payments --schema --value {"id":5}"#).await.text();
    assert_eq!(admin("topic consume payments").await.text(), "{\"id\":5}\n");

    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let properties = fs::read_to_string(pki.path("client")).unwrap();
    let properties = properties.replace("=PLAIN", "=SCRAM-SHA-256").replace("\"admin\"", "\"alice\"");
    terminal.save("alice", properties.replace(PLAIN, scram));
    let list = "schema list --command-config alice";
    let untrusted = format!("{list} --schema-registry https://{}", api.address);
    terminal.klamm(&untrusted).await.assert(3, &["--schema-registry-truststore"]);
    let told = format!(
        "{list} --schema-registry https://{} --schema-registry-truststore {}",
        api.address,
        pki.path("ca")
    );
    let listed = terminal.klamm(&told).await.text();
    assert!(listed.contains("orders-value") && !listed.contains("payments-value"), "{listed}");
    assert_eq!(terminal.klamm(list).await.text(), listed);
}

/// All versions and settings.
async fn contents(terminal: &Terminal) -> Vec<Value> {
    let rows = async |arguments: String| terminal.klamm(&format!("schema {arguments} --json")).await.rows();
    let mut contents = rows("config".to_owned()).await;
    for latest in rows("list --deleted".to_owned()).await {
        let subject = latest["subject"].as_str().unwrap();
        contents.extend(rows(format!("config {subject}")).await);
        for version in rows(format!("list {subject} --deleted")).await {
            contents.extend(rows(format!("get {subject} --version {}", version["version"])).await);
            contents.push(version);
        }
    }
    contents
}

//! `klamm topic produce --schema` takes records as people write them, and `consume` prints their dates.

use std::fs::File;

use serde_json::{Value, json};

use crate::registry::terminal::{Outcome, Terminal};

const VISIT: &str = r#"{"type":"record","name":"Visit","fields":[
    {"name":"who","type":"string"},
    {"name":"day","type":{"type":"int","logicalType":"date"}},
    {"name":"at","type":["null",{"type":"long","logicalType":"timestamp-millis"}],"default":null}]}"#;
const PLAIN: &str = r#"{"who":"Zoë","day":20484,"at":1769862600000}
{"who":"],{","day":0,"at":null}
"#;
const ISO: &str = r#"{"who":"Zoë","day":"2026-01-31","at":"2026-01-31T12:30:00Z"}
{"who":"],{","day":"1970-01-01","at":null}
"#;

/// These steps share the cluster of the other commands.
pub(crate) async fn assert_records_are_taken_as_written(terminal: &Terminal) {
    terminal.save("visit.avsc", VISIT);
    terminal.klamm("schema register visits-value visit.avsc").await.text();
    terminal.klamm("topic create visits faults keyed lists --partitions 1").await.text();
    every_layout_gives_the_same_records(terminal).await;
    errors_name_the_place_and_the_cause(terminal).await;
    other_fields_of_a_line_are_kept(terminal).await;
    an_array_is_one_record_if_the_schema_allows_arrays(terminal).await;
    a_large_schema_file_is_refused_unread(terminal).await;
    an_edited_record_keeps_its_message(terminal).await;
    an_edit_of_either_field_is_sent(terminal).await;
}

async fn an_edit_of_either_field_is_sent(terminal: &Terminal) {
    terminal.klamm("topic create edits --partitions 1").await.text();
    produce(terminal, "edits", r#"{"who":"a","day":0,"at":9007199254740993}"#).await.text();
    let row = terminal.klamm("topic consume edits --json").await.rows().remove(0);
    let visit = |at: u64| json!({"who": "b", "day": 0, "at": at});
    for (field, edit, options, sent) in [
        ("value", visit(1), " --schema visits-value", visit(1)),
        ("value", Value::Null, " --schema visits-value", Value::Null),
        ("value_decoded", visit(9_007_199_254_740_992), "", visit(9_007_199_254_740_993)),
    ] {
        let mut line = row.clone();
        line[field] = edit;
        terminal
            .klamm_with(&format!("topic produce edits --format json{options}"), line.to_string())
            .await
            .text();
        assert_eq!(terminal.klamm("topic consume edits --from -1 --null null").await.rows(), [sent]);
    }
}

async fn an_edited_record_keeps_its_message(terminal: &Terminal) {
    terminal.save(
        "pay.proto",
        "syntax = 'proto3'; message Paid { string card = 1; } message Refunded { string card = 1; }",
    );
    terminal.klamm("schema register pay-value pay.proto").await.text();
    terminal.klamm("topic create pay --partitions 1").await.text();
    let send = async |options: &str, line: &str| {
        terminal.klamm_with(&format!("topic produce pay {options}"), line).await
    };
    send("--schema pay-value --message Refunded", r#"{"card":"4111"}"#).await.assert(0, &["1 record"]);
    let edited = terminal
        .klamm("topic consume pay --format json")
        .await
        .text()
        .replace(r#""card":"4111""#, r#""card":"x""#);
    send("--format json", &edited).await.assert(1, &["0 records", "was changed"]);
    send("--format json --schema pay-value", &edited).await.assert(1, &["0 records", "another message"]);
    let with_header = edited.replace(
        r#""headers":[]"#,
        r#""headers":{"__value_schema_id":"\u0000\u0000\u0000\u0000\u0001\u0002\u0002"}"#,
    );
    assert_ne!(with_header, edited);
    send("--format json --schema pay-value --message Refunded", &with_header).await.assert(0, &["1 record"]);
    let rows = terminal.klamm("topic consume pay --format json").await.rows();
    assert_eq!((&rows[1]["value_decoded"], &rows[1]["headers"]), (&json!({"card": "x"}), &json!([])));
}

fn visits() -> Value {
    json!([{"who": "Zoë", "day": "2026-01-31", "at": "2026-01-31 13:30+01:00"}, {"who": "],{", "day": 0}])
}

async fn produce(terminal: &Terminal, arguments: &str, input: impl AsRef<[u8]>) -> Outcome {
    terminal.klamm_with(&format!("topic produce {arguments} --schema visits-value"), input).await
}

async fn every_layout_gives_the_same_records(terminal: &Terminal) {
    let visits = visits();
    let inputs = [
        PLAIN.to_owned(),
        ISO.to_owned(),
        visits.to_string(),
        format!("{:#}\n\n{:#}", visits[0], visits[1]),
        format!("\u{feff}\n{visits:#}\n\n").replace('\n', "\r\n"),
    ];
    for input in &inputs {
        produce(terminal, "visits", input).await.assert(0, &["2 records delivered"]);
    }
    let argument = format!("visits --value [{}]", ISO.trim_end().replace('\n', ",\n"));
    produce(terminal, &argument, "").await.assert(0, &["2 records delivered"]);
    let count = inputs.len() + 1;
    assert_eq!(terminal.klamm("topic consume visits").await.text(), PLAIN.repeat(count));
    assert_eq!(terminal.klamm("topic consume visits --iso-dates").await.text(), ISO.repeat(count));
}

async fn errors_name_the_place_and_the_cause(terminal: &Terminal) {
    let good = r#"{"who": "a", "day": 1}"#;
    let no_zone = r#"{"who": "a", "day": 1, "at": "2026-01-31T12:30:00"}"#;
    for (input, parts) in [
        (format!("[\n{good},\n{no_zone},\n{good}]"), ["item 2 (line 3)", "has no time zone"]),
        (format!("{good}\n{{\n\"who\": a\n}}\n{good}"), ["the record at line 2 is not JSON", "in line 3"]),
        (format!("[{good},\n{good}"), ["item 2 (line 2)", "the input ends before the closing bracket"]),
    ] {
        let outcome = produce(terminal, "faults", input).await;
        outcome.assert(1, &parts);
        outcome.assert(1, &["1 record delivered"]);
    }
    // Each argument ends its value.
    let halves = r#"faults --value {"who":"a", --value "day":1}"#;
    produce(terminal, halves, "").await.assert(1, &["0 records", "record 1 is not JSON"]);
    produce(terminal, "faults --fields key,value", "k\t\n").await.assert(1, &["0 records", "record 1"]);

    let text = format!("{:#}", visits());
    let marked: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let unmarked: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let latin: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
    for (input, cause) in [(marked, "is UTF-16"), (unmarked, "is UTF-16"), (latin, "is not UTF-8")] {
        produce(terminal, "faults", input).await.assert(1, &["0 records", cause]);
    }
}

async fn other_fields_of_a_line_are_kept(terminal: &Terminal) {
    let visits = visits();
    let fields = "--fields key,value --null -";
    produce(terminal, &format!("keyed {fields}"), format!("a\t{visits:#}\nb\t-\n")).await.text();
    let objects = json!([{"key": "c", "value": visits[0]}, {"key": "d", "value": null}]);
    produce(terminal, "keyed --format json", format!("{objects:#}")).await.text();
    let (first, second) = PLAIN.trim_end().split_once('\n').unwrap();
    let expected = format!("a\t{first}\na\t{second}\nb\t-\nc\t{first}\nd\t-\n");
    assert_eq!(terminal.klamm(&format!("topic consume keyed {fields}")).await.text(), expected);
}

async fn an_array_is_one_record_if_the_schema_allows_arrays(terminal: &Terminal) {
    terminal.save("list.avsc", r#"{"type":"array","items":"int"}"#);
    terminal.klamm("schema register lists-value list.avsc").await.text();
    terminal.klamm_with("topic produce lists --schema", "[1, 2]\n[]\n[\n  3\n]\n").await.text();
    assert_eq!(terminal.klamm("topic consume lists").await.text(), "[1,2]\n[]\n[3]\n");
}

async fn a_large_schema_file_is_refused_unread(terminal: &Terminal) {
    // The file is sparse, so it takes no space on the disk.
    File::create(terminal.path().join("huge.avsc")).unwrap().set_len(900 << 20).unwrap();
    let refusal = ["exceeds the limit of 33554432 bytes"];
    for verb in ["check", "register", "diff"] {
        terminal.klamm(&format!("schema {verb} lists-value huge.avsc")).await.assert(1, &refusal);
    }
    // Other registries take more than Klamm's 1 MiB, so the command leaves that limit to the registry.
    let large = format!(r#"{{"type":"int","doc":"{}"}}"#, "a".repeat(1 << 20));
    terminal
        .klamm_with("schema register large -", large)
        .await
        .assert(1, &["invalid schema", "the limit is 1048576"]);
}

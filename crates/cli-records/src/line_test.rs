use clap::Parser as _;
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicName, TopicPartition};

use super::parse::LineError;
use super::*;

#[derive(clap::Parser)]
struct Line {
    #[command(flatten)]
    args: LineArgs,
}

fn args(options: &[&str]) -> LineArgs {
    Line::parse_from([&["x"], options].concat()).args
}

fn record(key: Option<&[u8]>, value: Option<&[u8]>) -> ConsumedRecord {
    let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    ConsumedRecord {
        partition: TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(3)),
        offset: Offset(7),
        leader_epoch: LeaderEpoch(1),
        producer_id: klamm_types::ProducerId(-1),
        timestamp: Timestamp(1_700_000_000_000),
        timestamp_type: klamm_record::TimestampType::CreateTime,
        key: copy(key),
        value: copy(value),
        headers: vec![("trace".into(), Some("1".into())), ("empty".into(), None)],
    }
}

fn written(options: &[&str], record: &ConsumedRecord) -> Vec<u8> {
    let mut out = Vec::new();
    args(options).write(&mut out, record, &DecodedRecord::default()).unwrap();
    out
}

#[test]
fn what_is_printed_is_read_as_the_same_record() {
    let odd = [0, 0xff, b'\t', b'\n', b'"'];
    for (options, key, value) in [
        (&["--format", "json"][..], Some(&b"k"[..]), Some(&b"v"[..])),
        (&["--format", "json"], Some(&odd), Some(&odd)),
        (&["--format", "json"], None, None),
        (&["--fields", "partition,timestamp,key,value"], Some(b"k"), Some(b"a\tb")),
        (
            &[
                "--fields",
                "partition,timestamp,key,value",
                "--key-encoding",
                "hex",
                "--value-encoding",
                "base64",
            ],
            Some(&odd),
            Some(&odd),
        ),
        (&["--fields", "partition,timestamp,key,value", "--null", "NULL", "--separator", "::"], None, None),
        (
            &["--fields", "partition,timestamp,key,value", "--record-separator", r"\0"],
            Some(b""),
            Some(b"two\nlines"),
        ),
    ] {
        let record = record(key, value);
        let line = written(options, &record);
        let args = args(options);
        let read = args.read(line.strip_suffix(args.end()).unwrap()).unwrap();
        assert_eq!((read.key, read.value), (record.key, record.value), "{options:?}");
        assert_eq!((read.partition, read.timestamp), (Some(3), Some(record.timestamp)), "{options:?}");
        if options.contains(&"json") {
            assert_eq!(read.headers, record.headers);
        }
    }
}

#[test]
fn fields_are_printed_in_the_order_that_was_asked_for() {
    let record = record(Some(b"k"), Some(b"v"));
    assert_eq!(written(&[], &record), b"v\n");
    let line = written(&["--fields", "topic,offset,headers,key,value", "--separator", "|"], &record);
    assert_eq!(line, b"orders|7|trace=1,empty=|k|v\n");
}

#[test]
fn objects_may_be_short() {
    let read = |line: &str| args(&["--format", "json"]).read(line.as_bytes());
    let short = read(r#"{"value":{"a":1},"headers":{"h":"x"}}"#).unwrap();
    assert_eq!(short.value.as_deref(), Some(&br#"{"a":1}"#[..]));
    assert_eq!(short.headers, [("h".into(), Some("x".into()))]);
    assert_eq!(read("{}"), Err(LineError::NoValue));
    assert_eq!(read(r#"{"value":"x","vlaue":1}"#), Err(LineError::UnknownField("vlaue".to_owned())));
    assert!(matches!(read("text"), Err(LineError::Json(_))));
    assert!(matches!(read(r#"{"value":"x","value_encoding":"base64"}"#), Err(LineError::Field { .. })));
}

#[test]
fn a_key_or_value_that_is_json_is_sent_as_written() {
    let value = r#"{"price": 1.10, "id":123456789012345678901234567890, "note":"},\"value\":"}"#;
    let line = format!(r#" {{ "key" : 1e3 , "headers":{{"value":1}},"value": {value} }} "#);
    let read = args(&["--format", "json"]).read(line.as_bytes()).unwrap();
    assert_eq!((read.key.unwrap(), read.value.unwrap()), ("1e3".into(), value.into()));
}

#[test]
fn input_is_read_as_editors_save_it() {
    let value = |options: &[&str], number, line: &[u8]| {
        args(options).read_input(number, line).map(|record| record.and_then(|record| record.value))
    };
    let (marked, json) = ("\u{feff}a".as_bytes(), ["--format", "json"]);
    assert_eq!(value(&[], 1, marked), Ok(Some("a".into())));
    assert_eq!(value(&[], 2, marked), Ok(Some(marked.into())));
    assert_eq!(value(&["--record-separator", r"\0"], 1, marked), Ok(Some(marked.into())));
    assert_eq!(value(&json, 1, "\u{feff}{\"value\":\"a\"}".as_bytes()), Ok(Some("a".into())));
    assert_eq!(value(&json, 2, b" "), Ok(None));
    assert_eq!(value(&["--fields", "key,value"], 2, b""), Ok(None));
    assert_eq!(value(&[], 2, b""), Ok(Some(Bytes::new())));
    assert_eq!(value(&[], 1, b"\xff\xfea\0"), Err(LineError::Utf16));
}

#[test]
fn a_line_that_lacks_a_field_is_refused() {
    let args = args(&["--fields", "key,value", "--separator", ":"]);
    assert_eq!(args.read(b"no separator"), Err(LineError::Fields { found: 1, wanted: 2 }));
    let read = args.read(b"a:b:c").unwrap();
    assert_eq!((read.key.as_deref(), read.value.as_deref()), (Some(&b"a"[..]), Some(&b"b:c"[..])));
}

#[test]
fn separators_are_written_as_in_shells() {
    assert_eq!(unescape(r"\t\x1f\\").unwrap(), &b"\t\x1f\\"[..]);
    for bad in ["", r"\", r"\q", r"\x1"] {
        assert!(unescape(bad).is_err(), "{bad}");
    }
}

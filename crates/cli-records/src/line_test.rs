use clap::{Parser as _, ValueEnum};
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicName, TopicPartition};

use super::parse::LineError;
use super::*;
use crate::sending::next_line;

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

/// The names of all choices of an option.
fn choices<T: ValueEnum>() -> Vec<String> {
    T::value_variants()
        .iter()
        .map(|choice| choice.to_possible_value().unwrap().get_name().to_owned())
        .collect()
}

/// Every valid combination of a format, the encodings and the other options.
fn all_options() -> Vec<LineArgs> {
    let all_fields = format!("--fields {}", choices::<Field>().join(","));
    let layouts =
        ["", "--fields key,value", &all_fields, r"--fields value,key --separator :: --record-separator \0"];
    let mut all = Vec::from_iter(choices::<LineFormat>().iter().map(|name| format!("--format {name}")));
    for alternatives in [
        choices::<Encoding>().iter().map(|name| format!("--key-encoding {name}")).collect(),
        choices::<Encoding>().iter().map(|name| format!("--value-encoding {name}")).collect(),
        layouts.map(str::to_owned).to_vec(),
        vec![String::new(), "--null NULL".to_owned()],
    ] {
        all = all
            .iter()
            .flat_map(|start| alternatives.iter().map(move |more| format!("{start} {more}")))
            .collect();
    }
    let all = all.iter().map(|options| args(&Vec::from_iter(options.split_whitespace())));
    all.filter(|args| args.unused(LineUse::Print).is_empty()).collect()
}

#[test]
fn what_is_printed_is_read_as_the_same_record_or_the_loss_is_named() {
    let contents: [&[u8]; 11] = [
        b"",
        b"plain",
        b"NULL",
        b"a\tb",
        b"a:",
        b"a\nb",
        b"a\r",
        b"\xef\xbb\xbfa",
        b"\xff\xfe\0",
        b"x=1,y",
        b"\0\0\0\0\x07\x02",
    ];
    let contents = Vec::from_iter(contents.map(Some).into_iter().chain([None]));
    let plain = Some(&b"plain"[..]);
    let with_header = |name: Option<&[u8]>, value: Option<&[u8]>, record| {
        let header = (Bytes::copy_from_slice(name.unwrap_or_default()), value.map(Bytes::copy_from_slice));
        ConsumedRecord { headers: vec![header], ..record }
    };
    let records = contents.iter().flat_map(|&odd| {
        [
            (odd, plain, plain, plain),
            (plain, odd, plain, plain),
            (plain, plain, odd, plain),
            (plain, plain, plain, odd),
        ]
    });
    let records = Vec::from_iter(
        records.map(|(key, value, name, header)| with_header(name, header, record(key, value))),
    );
    for (args, record) in
        all_options().iter().flat_map(|args| records.iter().map(move |record| (args, record)))
    {
        let decode = |part, bytes: &Option<Bytes>| {
            let is_framed = bytes.as_ref().is_some_and(|bytes| bytes.starts_with(&[0; 4]));
            (is_framed && args.shows_decoded(part)).then(|| Decoded {
                schema: SchemaId::Number(7),
                guid: Some("f".into()),
                json: "1".to_owned(),
                warning: None,
            })
        };
        let decoded = DecodedRecord {
            key: decode(RecordPart::Key, &record.key),
            value: decode(RecordPart::Value, &record.value),
            unknown_ids: Vec::new(),
        };
        let mut line = Vec::new();
        args.write(&mut line, record, &decoded).unwrap();
        let mut input = &line[..];
        let read = args.read_input(1, &next_line(&mut input, args.end()).unwrap().unwrap());
        let lacks = |field| !args.is_json() && !args.fields.contains(&field);
        let is_same = read.ok().flatten().filter(|_| input.is_empty()).is_some_and(|read| {
            (lacks(Field::Key) || read.key == record.key)
                && (lacks(Field::Value) || read.value == record.value)
                && (lacks(Field::Headers) || read.headers == record.headers)
                && (lacks(Field::Timestamp) || read.timestamp == Some(record.timestamp))
                && (lacks(Field::Partition) || read.partition == Some(3))
        });
        let is_named = !args.is_json() && args.loss(1, &line, record, &decoded).is_some();
        assert_ne!(is_same, is_named, "{args:?} {record:?}");
        let is_encoded = args.key_encoding != Encoding::Text && args.value_encoding != Encoding::Text;
        assert!(
            is_same || !(is_encoded && args.null.is_some() && lacks(Field::Headers)),
            "{args:?} {record:?}"
        );
    }
}

#[test]
fn a_download_gives_its_bytes_unless_it_was_edited() {
    let read = |line: &str| args(&["--format", "json"]).read(line.as_bytes());
    let value = |line: &str| read(line).map(|read| read.value.unwrap());
    let framed = read(r#"{"value":"a","value_schema_id":7,"value_hex":"00000000070261"}"#).unwrap();
    assert_eq!(framed.value.unwrap(), "\0\0\0\0\x07\x02a");
    assert_eq!(framed.decoded[0].json, "\"a\"");
    assert_eq!(value(r#"{"value":[1.0],"value_hex":"5b0a315d"}"#), Ok("[\n1]".into()));
    assert_eq!(value(r#"{"value":[2],"value_hex":"5b0a315d"}"#), Ok("[2]".into()));
    assert_eq!(read(r#"{"value":null,"value_hex":"5b0a315d"}"#).unwrap().value, None);
    let long = format!("{}2", "1".repeat(24));
    assert_eq!(value(&format!(r#"{{"value":{long},"value_hex":"{}"}}"#, "31".repeat(25))), Ok(long.into()));
    assert_eq!(value(r#"{"key_hex":"61","value":"b"}"#), Err(LineError::NoKey("key_hex")));
    assert!(matches!(value(r#"{"incomplete":"cut"}"#), Err(LineError::Incomplete(_))));
}

#[test]
fn a_decoded_string_may_be_copied_into_the_value_as_a_string_or_as_json_text() {
    let args = LineArgs { encodes_values: true, ..args(&["--format", "json"]) };
    for value in [r#""a","value_decoded":"a""#, r#""a""#, r#""\"a\"""#] {
        let line = format!(r#"{{"value_schema_id":7,"value_checksum":"0","value":{value}}}"#);
        let read = args.read(line.as_bytes()).unwrap();
        assert_eq!((read.value, read.decoded), (Some("\"a\"".into()), Vec::new()), "{line}");
    }
}

#[test]
fn a_line_that_a_script_has_built_sends_its_decoded_json() {
    let args = LineArgs { encodes_values: true, ..args(&["--format", "json"]) };
    for value in ["null", r#""AAAAAAcC""#] {
        let read = args.read(format!(r#"{{"value":{value},"value_decoded":[1]}}"#).as_bytes()).unwrap();
        assert_eq!((read.value, read.decoded), (Some("[1]".into()), Vec::new()), "{value}");
    }
}

#[test]
fn redundant_fields_are_warnings() {
    let args = LineArgs { given_partition: Some(5), ..args(&["--format", "json"]) };
    for line in [
        r#"{"value":[0],"value":[1]}"#,
        r#"{"value":[1],"value_schema_id":7}"#,
        r#"{"value":[1],"key_decoded":7}"#,
        r#"{"value":[1],"partition":0,"offset":0}"#,
        r#"{"value":[1],"headers":[{"key":"h","note":"1"}]}"#,
    ] {
        let read = args.read(line.as_bytes()).unwrap();
        assert_eq!((read.value, read.warnings.len()), (Some("[1]".into()), 1), "{line}");
    }
}

#[test]
fn a_whole_record_is_a_value_with_a_warning_unless_the_format_is_named() {
    let line = written(&["--format", "json"], &record(None, None));
    for (options, warnings) in [(&[][..], 1), (&["--format", "text"], 0)] {
        let read = args(options).read_input(1, &line).unwrap().unwrap();
        assert_eq!((read.value.as_deref(), read.warnings.len()), (Some(&line[..]), warnings));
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

//! How long the refusal of a schema takes that exceeds a limit on size, nesting or references.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use rustix::time::{ClockId, clock_gettime};

use super::{REFERENCED_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, SUBSCHEMAS_MAX};
use crate::{References, Schema, SchemaFormat};

/// What is exceeded, the schema, its references, and a part of the error.
type Case = (&'static str, String, References, &'static str);

/// Leaves room for what exceeds a limit at the end of a text.
const FILLED_BYTES: usize = SCHEMA_BYTES_MAX - 20_000;

fn alone(what: &'static str, text: String, expected: &'static str) -> Case {
    (what, text, References::new(), expected)
}

fn filled(item: impl Fn(usize) -> String) -> String {
    let mut text = String::new();
    let mut count = 0;
    while text.len() < FILLED_BYTES {
        text.push_str(&item(count));
        count += 1;
    }
    text
}

fn copies(count: usize, text: &str) -> References {
    (0..count).map(|at| (at.to_string(), text.to_owned())).collect()
}

/// The cases that all formats have. `large` is a valid text of almost the largest size.
fn sizes(small: &str, large: &str) -> Vec<Case> {
    let too_many_bytes = copies(REFERENCED_BYTES_MAX / large.len() + 1, large);
    vec![
        alone("size", large.repeat(4), "the limit is 1048576"),
        ("number of references", large.to_owned(), copies(REFERENCES_MAX + 1, small), "the limit is 1000"),
        ("size of references", large.to_owned(), too_many_bytes, "the limit is 8388608"),
    ]
}

fn avro() -> Vec<Case> {
    let fields = filled(|at| format!(r#"{{"name":"f{at}","type":["null","string"],"default":null}},"#));
    let ending =
        |of: &str| format!(r#"{{"type":"record","name":"R","fields":[{fields}{{"name":"z","type":{of}}}]}}"#);
    let array = r#"{"type":"array","items":"#;
    let long_name = format!(r#"{{"type":"fixed","size":1,"name":"{}"}}"#, "n".repeat(600));
    let mut cases = sizes(r#""int""#, &ending(r#""int""#));
    cases.extend([
        alone("nesting", array.repeat(40_000), "more than 128 levels"),
        alone(
            "nesting at the end",
            ending(&(array.repeat(200) + "1" + &"}".repeat(200))),
            "more than 128 levels",
        ),
        alone("a name at the end", ending(&long_name), "more than 512 bytes"),
    ]);
    cases
}

fn protobuf() -> Vec<Case> {
    let large = filled(|at| format!("message M{at} {{ optional string a = 1; repeated int64 b = 2; }}\n"));
    let messages = |depth: usize| "message M {".repeat(depth) + &"}".repeat(depth);
    let groups = format!("message M {{ {}{} }}", "optional group G = 1 {".repeat(31), "}".repeat(31));
    let option = format!("option (a) = {}{};", "{ a ".repeat(49), "}".repeat(49));
    let both = |at: usize| format!("import public \"{}\"; import public \"{}\";", at - 1, at - 2);
    let mut doubling = copies(2, "");
    doubling.extend((2..REFERENCES_MAX).map(|at| (at.to_string(), both(at))));
    let mut cases = sizes("message M {}", &large);
    cases.extend([
        alone("nesting", messages(80_000), "levels deep"),
        alone("nesting of messages at the end", large.clone() + &messages(32), "more than 31 levels"),
        alone("nesting of groups at the end", large.clone() + &groups, "more than 31 levels"),
        alone("nesting of an option at the end", large.clone() + &option, "more than 48 levels"),
        alone("nesting at the end of a descriptor", deep_descriptor(), "levels deep"),
        (
            "nesting in a reference",
            "import \"0\";".to_owned(),
            copies(1, &(large + &messages(32))),
            "levels deep",
        ),
        ("public imports", both(REFERENCES_MAX), doubling, "public imports"),
    ]);
    cases
}

fn deep_descriptor() -> String {
    let message = |name, nested_type| DescriptorProto { name: Some(name), nested_type, ..Default::default() };
    let mut message_type: Vec<_> = (0..20_000).map(|at| message(format!("M{at:030}"), Vec::new())).collect();
    message_type.extend((0..60).fold(Vec::new(), |inner, _| vec![message("M".to_owned(), inner)]));
    BASE64_STANDARD.encode(FileDescriptorProto { message_type, ..Default::default() }.encode_to_vec())
}

fn json_schema() -> Vec<Case> {
    let properties = filled(|at| format!(r#""p{at}":{{"type":"string"}},"#));
    let ending = |last: &str| format!(r#"{{"properties":{{{properties}"z":{last}}}}}"#);
    let deep = ending(&(r#"{"not":"#.repeat(200) + "{}" + &"}".repeat(200)));
    let branches = |count: usize| format!(r#"{{"anyOf":[{}{{}}]}}"#, "{},".repeat(count));
    let mut cases = sizes("{}", &ending("{}"));
    cases.extend([
        alone("nesting", r#"{"not":"#.repeat(140_000), "more than 128 levels"),
        ("nesting in a reference", "{}".to_owned(), copies(1, &deep), "more than 128 levels"),
        alone("nesting at the end", deep, "more than 128 levels"),
        alone("subschemas", branches(SUBSCHEMAS_MAX), "50000 subschemas"),
        alone("subschemas in the largest text", branches(FILLED_BYTES / 3), "50000 subschemas"),
        ("subschemas in references", "{}".to_owned(), copies(8, &ending("{}")), "50000 subschemas"),
        alone("an id at the end", ending(&format!(r#"{{"$id":"{}"}}"#, "a".repeat(2_000))), "1024 bytes"),
    ]);
    cases
}

/// Parsing waits for nothing, and the processor time does not count what other programs do meanwhile.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

fn time_to_refuse(format: SchemaFormat, (what, text, references, expected): &Case) -> Duration {
    let start = processor_time();
    let error = Schema::parse(format, text, references).map(drop).unwrap_err();
    assert!(error.message.contains(expected), "{what}: {error}");
    processor_time().saturating_sub(start)
}

#[test]
#[ignore = "measures time, in an optimised build"]
fn limits_refuse_within_100_ms() {
    let mut slow = Vec::new();
    for (format, cases) in [
        (SchemaFormat::Avro, avro()),
        (SchemaFormat::Protobuf, protobuf()),
        (SchemaFormat::Json, json_schema()),
    ] {
        for case in cases {
            let time = (0..3).map(|_| time_to_refuse(format, &case)).min().unwrap();
            let line = format!("{}, {}: {time:.1?}", format.schema_type(), case.0);
            println!("{line}");
            if time >= Duration::from_millis(100) {
                slow.push(line);
            }
        }
    }
    assert!(slow.is_empty(), "{slow:#?}");
}

//! Parsing, printing and comparing schemas.

use crate::limits::{NESTING_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::{Decoder, Policy, References, Schema, SchemaFormat};

const ORDER: &str = concat!(
    r#"{"type":"record","name":"Order","namespace":"shop","doc":"An order.","fields":["#,
    r#"{"name":"id","type":"long"},{"name":"weight","type":"double","default":1.5},"#,
    r#"{"name":"next","type":["null","Order"],"default":null}]}"#
);

fn references(texts: &[(&str, &str)]) -> References {
    texts.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn parse(text: &str) -> Schema {
    Schema::parse(SchemaFormat::Avro, text, &References::new()).unwrap()
}

fn error(text: &str) -> String {
    Schema::parse(SchemaFormat::Avro, text, &References::new()).unwrap_err().to_string()
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn field(name: &str, of: &str) -> String {
    format!(r#"{{"name":"{name}","type":{of}}}"#)
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

fn problems(reader: &str, writer: &str) -> Vec<String> {
    parse(reader).problems_reading(&parse(writer), Policy::Strict).iter().map(ToString::to_string).collect()
}

#[test]
fn schemas_as_people_save_them_have_one_text() {
    let by_hand = r#"/* Zoë's schema */ {
        "fields": [ // "all of them
            {"type": {"type": "long"}, "name": "id", "order": "ASCENDING", "aliases": []},
            {"default": 1.50, "name": "weight", "type": "double", "doc": null},
            {"name": "next", "default": null, "type": ["null", {"type": "shop.Order"}]}
        ],
        "doc": "An \u006frder.", "name": "shop.Order", "namespace": "ignored", "type": "record"
    } // the end"#;
    let from_windows = format!("\u{feff}{}\r\n", by_hand.replace('\n', "\r\n"));
    let without_id = ORDER.replace(r#"{"name":"id","type":"long"},"#, "");
    for text in [ORDER, by_hand, &from_windows, &parse(ORDER).pretty()] {
        assert_eq!(parse(text).text(), ORDER);
        assert!(problems(&without_id, text).is_empty());
        assert_eq!(problems(text, &without_id).len(), 1);
    }
}

/// Java's Avro accepts this up to 1.12.1, so producers have registered such schemas.
#[test]
fn a_name_in_an_object_is_accepted_and_loses_its_properties() {
    let schema = parse(&record("R", &field("a", r#"{"type":"R","p":1}"#)));
    assert_eq!(schema.text(), record("R", &field("a", r#""R""#)));
}

#[test]
fn normalizing_sorts_properties_aliases_and_defaults() {
    let text = r#"{"type":"record","name":"R","doc":"","z":{"b":1,"a":2},"a":0,"aliases":["Y","X"],"fields":[
        {"name":"m","type":{"type":"map","values":"int"},"default":{"b":1,"a":2},"aliases":["y","x"]},
        {"name":"f","type":"float","default":1},
        {"name":"d","type":{"scale":2,"connect.name":"x","precision":4,"type":"bytes","logicalType":"decimal"}}]}"#;
    let expected = concat!(
        r#"{"type":"record","name":"R","fields":["#,
        r#"{"name":"m","type":{"type":"map","values":"int"},"default":{"a":2,"b":1},"aliases":["x","y"]},"#,
        r#"{"name":"f","type":"float","default":1.0},{"name":"d","type":"#,
        r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2,"connect.name":"x"}}],"#,
        r#""a":0,"z":{"a":2,"b":1},"aliases":["X","Y"]}"#
    );
    assert_eq!(parse(text).normalized(), expected);
    assert_eq!(parse(expected).normalized(), expected);
    assert_ne!(parse(text).text(), expected);
}

#[test]
fn bad_schemas_are_refused_with_line_and_column() {
    for (fields, expected) in [
        (r#"{"name":"a","type":"strng"}"#, "column 20: the type strng is not defined"),
        (r#"{"name":"a","type":"array","items":"int"}"#, r#"column 20: "array" needs an object of its own"#),
        (r#"{"name":"a","type":"int","default":"1"}"#, "column 36: the default of the field a of R is not"),
        (r#"{"name":"a","type":"string","default":null}"#, "column 39: the default of the field a"),
        (r#"{"name":"a","type":"R","default":{}}"#, "column 34: the default of the field a"),
        (r#"{"name":"a-b","type":"int"}"#, r#"column 9: "a-b" is not a valid name"#),
        (r#"{"name":"a"}"#, r#"column 1: the field a has no "type""#),
        (r#"{"name":"a","type":["int","int"]}"#, "column 27: the union has int twice"),
        (r#"{"name":"a","type":"int"},{"name":"a","type":"int"}"#, "column 27: the record has the field a"),
        (r#"/* é */ {"name":"a" "type":"int"}"#, "column 21: not JSON: expected `,` or `}`"),
        ("/* open", "column 1: not JSON"),
    ] {
        let error = error(&record("R", &format!("\r\n{fields}")));
        assert!(error.starts_with(&format!("line 2, {expected}")), "{fields}: {error}");
    }
}

#[test]
fn stored_schemas_may_have_invalid_names_and_defaults() {
    let text = record("db-1.R", r#"{"name":"a-b","type":"string","default":null}"#);
    assert!(error(&text).contains(r#""db-1" is not a valid name"#));
    let stored = Schema::parse_stored(SchemaFormat::Avro, &text, &References::new()).unwrap();
    assert!(parse(&record("R", "")).problems_reading(&stored, Policy::Strict).is_empty());
}

#[test]
fn references_are_printed_by_name_and_compared_by_content() {
    let order = record("shop.Order", &field("customer", r#""crm.Customer""#));
    let customer = record("crm.Customer", &field("zone", r#""Zone""#));
    let with_zones = |symbols: &str| {
        let zone = format!(r#"{{"type":"enum","name":"crm.Zone","symbols":[{symbols}]}}"#);
        let references = references(&[("crm.Customer", &customer), ("crm.Zone", &zone)]);
        Schema::parse(SchemaFormat::Avro, &order, &references).unwrap()
    };
    let old = with_zones(r#""EU","US""#);
    assert!(old.text().ends_with(r#""fields":[{"name":"customer","type":"crm.Customer"}]}"#));
    assert_eq!(with_zones(r#""EU""#).problems_reading(&old, Policy::Strict)[0].path, "customer.zone");
    let error = Schema::parse(SchemaFormat::Avro, &order, &references(&[("crm.Customer", &customer)]));
    let expected = "in the reference crm.Customer: line 1, column 72: the type crm.Zone is not defined";
    assert!(error.as_ref().unwrap_err().message.starts_with(expected), "{error:?}");
}

#[test]
fn a_type_from_inside_a_reference_is_printed_and_parsed_again() {
    let inner = record("Inner", r#"{"name":"x","type":"double","default":1,"b":1,"a":2}"#);
    let references = references(&[("Outer", &record("Outer", &field("inner", &inner)))]);
    let parse = |text: &str| Schema::parse(SchemaFormat::Avro, text, &references).unwrap();
    let schema = parse(&record("R", &field("inner", r#""Inner""#)));
    assert_eq!(schema.text(), record("R", &field("inner", &inner)));
    assert_eq!(parse(&schema.text()).text(), schema.text());
    assert_eq!(parse(&schema.normalized()).normalized(), schema.normalized());
}

#[test]
fn problems_name_the_field() {
    let order = |line: &str| {
        let lines = format!(r#"["null",{{"type":"array","items":{}}}]"#, record("Line", line));
        record("Order", &field("lines", &lines))
    };
    let typed = |of: &str| order(&field("a", of));
    let symbols = |symbols: &str| typed(&format!(r#"{{"type":"enum","name":"E","symbols":[{symbols}]}}"#));
    let fixed = |name: &str, size: u8| typed(&format!(r#"{{"type":"fixed","name":"{name}","size":{size}}}"#));
    for (reader, writer, expected) in [
        (
            typed(r#""int""#),
            order(""),
            "the field a of the reader's Line has no default, and the writer lacks it \
             (READER_FIELD_MISSING_DEFAULT_VALUE)",
        ),
        (
            typed(r#""int""#),
            typed(r#""long""#),
            "the reader's int cannot read the writer's long (TYPE_MISMATCH)",
        ),
        (
            typed(r#"["null","int"]"#),
            typed(r#"["int","string"]"#),
            "the reader's union [null, int] has no branch for the writer's string (MISSING_UNION_BRANCH)",
        ),
        (
            order(r#"{"name":"a","type":"int","aliases":["b"]}"#),
            order(&[field("a", r#""int""#), field("b", r#""int""#)].join(",")),
            "by its aliases, the reader's field a matches both b and a of the writer (AMBIGUOUS_FIELD_ALIAS)",
        ),
        (
            symbols(r#""A""#),
            symbols(r#""A","B","C""#),
            "the reader's enum E has no default, and lacks the writer's B, C (MISSING_ENUM_SYMBOLS)",
        ),
        (
            fixed("F", 4),
            fixed("F", 8),
            "the reader's F has 4 bytes, the writer's has 8 (FIXED_SIZE_MISMATCH)",
        ),
        (
            fixed("F", 4),
            fixed("G", 4),
            "the reader's fixed is named F, the writer's G, and the reader has no alias for that name \
             (NAME_MISMATCH)",
        ),
    ] {
        assert_eq!(problems(&reader, &writer), [format!("lines[].a: {expected}")]);
    }
}

#[test]
fn a_problem_in_a_branch_that_was_not_needed_is_reported_at_the_next_use() {
    let node = |name: &str, value: &str| record(name, &field("value", value));
    let root = |first: &str, second: &str| record("R", &[field("x", first), field("y", second)].join(","));
    let reader = root(&format!("[{},{}]", node("a.Node", r#""int""#), record("b.Node", "")), r#""a.Node""#);
    let problems = problems(&reader, &root(&node("Node", r#""string""#), r#""Node""#));
    assert_eq!(problems, ["y.value: the reader's int cannot read the writer's string (TYPE_MISMATCH)"]);
}

#[test]
fn limits_lie_above_real_schemas() {
    let column = |at| format!(r#"{{"name":"column_{at}","type":["null","string"],"default":null}}"#);
    let wide = record("Row", &list(5_000, column));
    let events = format!("[{}]", list(300, |at| record(&format!("Event{at}"), &list(10, column))));
    let deep = (0..30).fold(r#""int""#.to_owned(), |inner, at| {
        record(&format!("R{at}"), &field("inner", &format!(r#"["null",{inner}]"#)))
    });
    for text in [wide, events, deep] {
        let schema = parse(&text);
        assert_eq!(schema.problems_reading(&schema, Policy::Strict), []);
    }
}

#[test]
fn schemas_beyond_the_limits_are_refused() {
    let none = References::new();
    let many = (0..=REFERENCES_MAX).map(|at| (format!("R{at}"), record(&format!("R{at}"), ""))).collect();
    let deep_at_the_end = " ".repeat(SCHEMA_BYTES_MAX - 1_000) + &"[".repeat(1_000);
    for (text, references, expected) in [
        (" ".repeat(SCHEMA_BYTES_MAX + 1), &none, "the limit is 1048576"),
        (r#"{"type":"array","items":"#.repeat(40_000), &none, "more than 128 levels"),
        (deep_at_the_end, &none, "more than 128 levels"),
        (ORDER.to_owned(), &many, "the limit is 1000"),
        (record(&"n".repeat(600), ""), &none, "more than 512 bytes"),
    ] {
        let error = Schema::parse(SchemaFormat::Avro, &text, references).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}

/// Test threads have stacks of 2 MiB.
#[test]
fn the_deepest_schemas_fit_on_the_stack() {
    let arrays = r#"{"type":"array","items":"#.repeat(NESTING_MAX) + r#""int""# + &"}".repeat(NESTING_MAX);
    let schema = parse(&arrays);
    assert_eq!(schema.normalized(), arrays);
    assert_eq!(schema.problems_reading(&schema, Policy::Strict), []);
    assert!(schema.encode(&("[".repeat(NESTING_MAX) + &"]".repeat(NESTING_MAX)), None).is_ok());
    assert!(Decoder::new(SchemaFormat::Avro, &arrays, &References::new()).is_ok());

    let link = |at: usize, end: usize| {
        let next = if at + 1 < end { field("next", &format!(r#""R{}""#, at + 1)) } else { String::new() };
        record(&format!("R{at}"), &next)
    };
    assert!(error(&format!("[{}]", list(2_000, |at| link(at, 2_000)))).contains("at its first use"));
    let chain = |end| (1..end).map(|at| (format!("R{at}"), link(at, end))).collect::<References>();
    assert!(Decoder::new(SchemaFormat::Avro, &link(0, 2), &chain(NESTING_MAX)).is_ok());
    assert!(Decoder::new(SchemaFormat::Avro, &link(0, 2), &chain(REFERENCES_MAX)).is_ok());
    let schema = Schema::parse(SchemaFormat::Avro, &link(0, 2), &chain(REFERENCES_MAX)).unwrap();
    assert_eq!(schema.problems_reading(&schema, Policy::Strict)[0].kind, "TOO_COMPLEX");
}

#[test]
fn work_that_doubles_at_each_level_is_cut_off() {
    let doubling = (1..40).fold(record("R0", ""), |inner, at| {
        let fields = format!(
            r#"{{"name":"a","type":{inner},"default":{{}}}},{{"name":"b","type":"R{}","default":{{}}}}"#,
            at - 1
        );
        record(&format!("R{at}"), &fields)
    });
    assert!(error(&doubling).ends_with("takes too many steps to check"));
    let stored = Schema::parse_stored(SchemaFormat::Avro, &doubling, &References::new()).unwrap();
    assert_eq!(stored.encode("{}", None).unwrap_err().0, "the value is too large or too complex");
    assert_eq!(stored.problems_reading(&stored, Policy::Strict), []);
}

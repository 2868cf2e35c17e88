//! Schemas that are deep, wide, or huge once their references are followed. Tests run on a stack of 2 MiB.

use super::{encode, parse, problems, try_parse};
use crate::Policy;
use crate::limits::{JSON_SCHEMA_DEPTH_MAX, NESTING_MAX, SCHEMA_URI_BYTES_MAX, SUBSCHEMAS_MAX};

/// Definitions of the form `link`, in which `NEXT` refers to the next one. The last has the type `end`.
fn chain(count: usize, link: &str, end: &str) -> String {
    let define =
        |at: usize| format!("'{at}':{}", link.replace("NEXT", &format!("{{'$ref':'#/$defs/{}'}}", at + 1)));
    let definitions: Vec<_> = (0..count).map(define).collect();
    format!("{{'$ref':'#/$defs/0','$defs':{{{},'{count}':{{'type':'{end}'}}}}}}", definitions.join(","))
}

fn kinds(writer: &str, reader: &str) -> Vec<&'static str> {
    problems(writer, reader).iter().map(|problem| problem.kind).collect()
}

#[test]
fn the_deepest_text_is_parsed_compared_and_used() {
    let levels = NESTING_MAX - 1;
    let nested =
        |end: &str| format!("{}{{'type':'{end}'}}{}", "{'items':".repeat(levels), "}".repeat(levels));
    assert_eq!(kinds(&nested("number"), &nested("integer")), ["TYPE_NARROWED"]);
    let value = format!("{}1{}", "[".repeat(NESTING_MAX), "]".repeat(NESTING_MAX));
    assert!(encode(&parse("{'anyOf':[{'type':'number'},{'items':{'$ref':'#'}}]}"), &value).is_ok());
    assert!(try_parse(&format!("{{'not':{}}}", nested("null")), &[]).unwrap_err().message.contains("nested"));
}

#[test]
fn a_long_chain_of_references_overflows_no_stack() {
    for link in [
        "{'properties':{'a':NEXT}}",
        "{'additionalProperties':NEXT}",
        "{'items':NEXT}",
        "{'contains':NEXT}",
        "{'dependencies':{'a':NEXT}}",
        "{'anyOf':[NEXT]}",
        "{'oneOf':[NEXT]}",
        "{'not':NEXT}",
        "{'if':{},'then':NEXT}",
    ] {
        let reader = parse(&chain(JSON_SCHEMA_DEPTH_MAX / 2 + 1, link, "object"));
        let writer = parse(&chain(JSON_SCHEMA_DEPTH_MAX / 2 + 1, link, "array"));
        assert_eq!(reader.problems_reading(&reader, Policy::Strict), [], "{link}");
        assert_eq!(reader.problems_reading(&writer, Policy::Strict)[0].kind, "TOO_COMPLEX", "{link}");
    }
    let schema = parse(&chain(JSON_SCHEMA_DEPTH_MAX / 2 + 1, "{'anyOf':[NEXT]}", "null"));
    assert!(encode(&schema, "null").unwrap_err().contains("too many steps or levels"));
}

#[test]
fn a_deep_pattern_is_compiled_at_the_deepest_level() {
    let pattern = format!("{}a{}", "(".repeat(23), ")+".repeat(23));
    let deep = |end: &str| chain(JSON_SCHEMA_DEPTH_MAX / 2 - 3, "{'additionalProperties':NEXT}", end);
    assert_eq!(kinds(&deep("string','const':'a"), &deep(&format!("string','pattern':'{pattern}"))), [""; 0]);
}

#[test]
fn a_shared_definition_is_compared_once() {
    let doubling = |end| chain(60, "{'properties':{'a':NEXT,'b':NEXT}}", end);
    assert_eq!(kinds(&doubling("integer"), &doubling("number")), [""; 0]);
    assert_eq!(kinds(&doubling("number"), &doubling("integer"))[0], "TYPE_NARROWED");
}

#[test]
fn work_that_doubles_at_each_level_is_cut_off() {
    // The long list only uses up the steps sooner.
    let values = format!("[{}0]", "0,".repeat(2_000));
    let schema = parse(&chain(60, "{'allOf':[NEXT,NEXT]}", "array"));
    assert!(encode(&schema, &values).unwrap_err().contains("too many steps"));
    assert_eq!(kinds(&format!("{{'const':{values}}}"), &schema.text()), ["TOO_COMPLEX"]);
}

#[test]
fn wide_schemas_stay_within_the_limits() {
    for keyword in ["oneOf", "anyOf"] {
        let wide = |start: usize, end: &str| {
            let branch =
                |at| format!("{{'properties':{{'kind':{{'const':{at}}},'value':{{'type':'{end}'}}}}}}");
            format!("{{'{keyword}':[{}]}}", (start..500).map(branch).collect::<Vec<_>>().join(","))
        };
        assert_eq!(kinds(&wide(1, "integer"), &wide(0, "number")), [""; 0]);
    }
}

#[test]
fn subschemas_and_ids_are_limited() {
    let error = try_parse(&format!("{{'anyOf':[{}{{}}]}}", "{},".repeat(SUBSCHEMAS_MAX)), &[]).unwrap_err();
    assert!(error.message.contains("subschemas") && error.position.is_some(), "{error}");
    let error = try_parse(&format!("{{'$id':'a{}'}}", "a".repeat(SCHEMA_URI_BYTES_MAX)), &[]).unwrap_err();
    assert!(error.message.contains("the id"), "{error}");
}

//! Drafts, references, invalid schemas and printing.

use std::io::ErrorKind;
use std::net::TcpListener;

use super::{encode, modern, parse, try_parse};
use crate::{Position, Schema};

#[track_caller]
fn assert_divides(schema: &Schema, valid: &str, invalid: &str) {
    assert_eq!(encode(schema, valid).err(), None);
    assert!(encode(schema, invalid).is_err(), "{invalid}");
}

#[test]
fn the_text_keeps_the_order_of_keys_unless_it_is_normalized() {
    let schema = parse("\u{feff}{\r\n  'type': 'number',\r\n  'maximum': 1.50\r\n}\r\n");
    assert_eq!(schema.text(), r#"{"type":"number","maximum":1.50}"#);
    assert_eq!(schema.normalized(), r#"{"maximum":1.50,"type":"number"}"#);
    assert_eq!(schema.pretty(), "{\n  \"type\": \"number\",\n  \"maximum\": 1.50\n}");
    assert_eq!(schema.serialized(), None);
}

#[test]
fn an_invalid_schema_is_refused_at_the_value_that_is_wrong() {
    // `^` marks the place.
    for (marked, message) in [
        ("^[]", "a schema must be"),
        ("{'type':'string',^}", "not JSON"),
        ("{'properties':{'a':{'type':['null',^'text']}}}", "the type \"text\" is none of"),
        ("{'properties':{'a':^'string'}}", "a schema must be"),
        ("{'properties':^[]}", "properties must be an object"),
        ("{'required':^true}", "required must be an array"),
        ("{'required':['a',^1]}", "required must be an array"),
        ("{'enum':^'a'}", "enum must be an array"),
        ("{'minLength':^-1}", "minLength must be an integer"),
        ("{'maximum':^'1'}", "maximum must be a number"),
        ("{'exclusiveMinimum':^true}", "exclusiveMinimum must be a number"),
        ("{'multipleOf':^0}", "multipleOf must be a number above 0"),
        ("{'oneOf':^[]}", "oneOf must be an array of one or more"),
        ("{'pattern':^'[a-'}", "the pattern [a- is invalid"),
        ("{'patternProperties':{'(':^{}}}", "the pattern ( is invalid"),
        ("{'definitions':{'a':{'uniqueItems':^1}}}", "uniqueItems must be true or false"),
        ("{'$ref':^1}", "$ref must be a string"),
        ("{'$ref':^'#/definitions/a'}", "$ref #/definitions/a points to nothing"),
        ("{'$ref':^'a.json'}", "$ref a.json is not among the references"),
        ("{'anyOf':[{},{'$ref':^'#'}]}", "the schema refers to itself"),
    ] {
        let error = try_parse(&format!("\u{feff}\r\n{}", marked.replace('^', "")), &[]).unwrap_err();
        assert!(error.message.starts_with(message), "{marked}: {error}");
        let column = marked.find('^').unwrap() + 1;
        assert_eq!(error.position, Some(Position { line: 2, column }), "{marked}");
    }
    let error = try_parse("{'$ref':'a'}", &[("a", "{\n'items':{'$ref':'#b'}}")]).unwrap_err();
    assert_eq!(error.to_string(), "in the reference a: line 2, column 17: $ref #b points to nothing");
}

#[test]
fn each_draft_has_its_own_keywords() {
    let draft = |name: &str, keywords: &str| {
        parse(&format!("{{'$schema':'http://json-schema.org/{name}/schema#',{keywords}}}"))
    };
    assert_divides(&draft("draft-04", "'minimum':1,'exclusiveMinimum':true,'const':5"), "2", "1");
    assert_divides(&draft("draft-06", "'exclusiveMinimum':1,'if':true,'then':false"), "2", "1");
    assert_divides(&draft("draft-07", "'if':{'minimum':5},'then':false"), "2", "5");
    assert_divides(&draft("draft/2019-09", "'items':[{}],'unevaluatedItems':false"), "[1]", "[1,2]");
    assert_divides(&draft("draft/2020-12", "'prefixItems':[{}],'items':false"), "[1]", "[1,2]");
    let beside_ref = "'$ref':'#/definitions/a','maximum':5,'definitions':{'a':{'minimum':1}}";
    assert_divides(&parse(&format!("{{{beside_ref}}}")), "9", "0");
    assert_divides(&parse(&modern(beside_ref)), "5", "9");
}

#[test]
fn a_ref_finds_pointers_anchors_and_ids() {
    for keywords in [
        "'$ref':'#/$defs/a~1b%20c','$defs':{'a/b c':{'type':'null'}}",
        "'$ref':'#/$defs/a','definitions':{'a':{'type':'null'}}",
        "'$ref':'#/components/0','components':[{'$ref':'#/components/1'},{'type':'null'}]",
        "'$ref':'#a','$defs':{'b':{'$anchor':'a','type':'null'}}",
        "'$dynamicRef':'#a','$defs':{'b':{'$dynamicAnchor':'a','type':'null'}}",
        "'$id':'https://a.example/b/c','$ref':'/b/d#/$defs/e','$defs':{'d':{'$id':'d','$defs':{'e':{'type':'null'}}}}",
    ] {
        assert_divides(&parse(&modern(keywords)), "null", "1");
    }
    assert_divides(&parse("{'$ref':'#a','definitions':{'b':{'$id':'#a','type':'null'}}}"), "null", "1");
    assert_divides(&parse("{'$ref':'http://json-schema.org/draft-07/schema#'}"), "{}", "1");
}

#[test]
fn a_ref_finds_references_by_name_and_by_id() {
    let references = [
        ("shop/money.json", "{'$ref':'#/definitions/a','definitions':{'a':{'$ref':'./unit.json'}}}"),
        ("shop/unit.json", "{'$id':'urn:unit','type':'null'}"),
        ("https://a.example/whole", "{'definitions':{'part':{'$ref':'shop/unit.json'}}}"),
    ];
    for target in
        ["shop/money.json", "./shop/money.json#", "urn:unit", "https://a.example/whole#/definitions/part"]
    {
        for id in ["", "'$id':'https://b.example/order.json',"] {
            let schema = try_parse(&format!("{{{id}'items':{{'$ref':'{target}'}}}}"), &references).unwrap();
            assert_divides(&schema, "[null]", "[1]");
        }
    }
}

#[test]
fn nothing_is_fetched_or_read_from_a_file() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.json");
    std::fs::write(&file, "{}").unwrap();
    let url = format!("http://{}/a.json", listener.local_addr().unwrap());
    for target in [url, format!("file://{}", file.display()), file.display().to_string()] {
        let error = try_parse(&format!("{{'$ref':'{target}'}}"), &[]).unwrap_err();
        assert!(error.message.ends_with("is never fetched"), "{error}");
        assert_divides(&parse(&format!("{{'$schema':'{target}','type':'null'}}")), "null", "1");
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

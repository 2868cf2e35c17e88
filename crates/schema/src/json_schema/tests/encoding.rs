//! Values, and the messages about invalid ones.

use super::{encode, parse};

const ORDER: &str = r"{
    'type': 'object', 'required': ['id'], 'additionalProperties': false,
    'properties': {
        'id': {'type': 'integer', 'maximum': 9223372036854775806},
        'code': {'pattern': '^\\d+$'},
        'lines': {'items': {'anyOf': [{'type': 'null'}, {'type': 'object', 'properties': {'price': {'multipleOf': 0.01}}}]}},
        'payment': {'oneOf': [
            {'properties': {'kind': {'const': 'cash'}}},
            {'properties': {'kind': {'const': 'card'}}, 'required': ['number']}
        ]}
    }
}";

#[test]
fn a_valid_value_keeps_its_order_and_its_digits() {
    let value = "{'lines': [{'price': 19.990}], 'id': 9223372036854775806}";
    assert_eq!(encode(&parse(ORDER), value).unwrap(), value.replace('\'', "\"").replace(' ', ""));
}

#[test]
fn the_message_names_the_field() {
    let schema = parse(ORDER);
    for (value, message) in [
        ("[]", "expected object, found [...]"),
        ("{'id':", "line 1, column 7: not JSON: EOF while parsing a value"),
        ("{}", "id: is required but missing"),
        ("{'id':'1'}", "id: expected integer, found \"1\""),
        (
            "{'id':9223372036854775807}",
            "id: the number is 9223372036854775807, but maximum is 9223372036854775806",
        ),
        ("{'id':1,'note':1}", "note: is not allowed by the schema"),
        ("{'id':1,'code':'٣'}", r#"code: "٣" does not match the pattern ^\d+$"#),
        ("{'id':1,'lines':[null,{'price':0.001}]}", "lines[1].price: 0.001 is no multiple of 0.01"),
        ("{'id':1,'lines':[2]}", "lines[0]: no branch has the type of 2"),
        ("{'id':1,'payment':{'kind':'card'}}", "payment.number: is required but missing"),
        ("{'id':1,'payment':{'number':1}}", "payment: the value matches 2 branches of oneOf"),
    ] {
        assert_eq!(encode(&schema, value).unwrap_err(), message);
    }
}

#[test]
fn a_pattern_that_needs_backtracking_is_accepted_but_not_checked() {
    let schema = parse("{'pattern':'^(?!a)','maxLength':1}");
    assert!(encode(&schema, "'a'").is_ok());
    assert!(encode(&schema, "'bb'").is_err());
}

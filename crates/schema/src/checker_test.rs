//! Data that the display's limits and guesses must not refuse, and the limits of the check itself.

use super::*;
use crate::budget::Limit;
use crate::id::SchemaId;
use crate::limits::VALUE_LEVELS_MAX;

fn check_within(format: SchemaFormat, schema: &str, data: &[u8], mut budget: Budget) -> Result<(), Problem> {
    let checker = Checker::new(format, schema, &References::new()).unwrap();
    let framed = Framed { schema: SchemaId::Number(1), indexes: data, data: None };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(Budget::FULL_STACK_BYTES);
        thread.spawn_scoped(scope, || checker.check(&framed, &mut budget)).unwrap().join().unwrap()
    })
}

fn check(format: SchemaFormat, schema: &str, data: &[u8]) -> Result<(), String> {
    check_within(format, schema, data, Budget::full()).map_err(|problem| problem.to_string())
}

/// The texts have `'` for `"`.
fn json(schema: &str, value: &str) -> Result<(), String> {
    check(SchemaFormat::Json, &schema.replace('\'', "\""), value.replace('\'', "\"").as_bytes())
}

fn protobuf(schema: &str, message: &[u8]) -> Result<(), String> {
    check(SchemaFormat::Protobuf, schema, &[&[0], message].concat())
}

const LIST: &str = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;

#[test]
fn avro_is_read_as_serializers_write_it() {
    let avro = |schema, data: &[u8]| check(SchemaFormat::Avro, schema, data);
    assert_eq!(avro(r#"{"type":"bytes","logicalType":"decimal","precision":9}"#, &[0x7d]), Ok(()));
    assert_eq!(avro(r#""string""#, b"hello").unwrap_err(), "the data ends too early");
    assert_eq!(
        avro(r#""int""#, &[0xff, 0xff, 0xff, 0xff, 0x1f]).unwrap_err(),
        "a number is too large for its type"
    );
    assert_eq!(avro(LIST, &[2, 2, 4]).unwrap_err(), "next.next.next: the union has no branch 2");
    let records = |count: usize| [vec![2; count - 1], vec![0]].concat();
    assert_eq!(avro(LIST, &records(VALUE_LEVELS_MAX)), Ok(()));
    assert!(avro(LIST, &records(VALUE_LEVELS_MAX + 1)).unwrap_err().contains("limit of 10000 levels"));
}

#[test]
fn a_few_bytes_cannot_ask_for_much_work() {
    let nulls =
        (SchemaFormat::Avro, r#"{"type":"array","items":"null"}"#, &[0xfe, 0xff, 0xff, 0xff, 0x0f, 0][..]);
    let pattern =
        (SchemaFormat::Json, r#"{"pattern":"(.{0,200}){0,20}b"}"#, &format!("\"{}\"", "a".repeat(999)));
    for (format, schema, data) in [nulls, (pattern.0, pattern.1, pattern.2.as_bytes())] {
        assert_eq!(check_within(format, schema, data, Budget::quick()), Err(Limit::Steps.into()), "{schema}");
    }
}

#[test]
fn protobuf_needs_no_json_form() {
    let schema =
        "syntax = 'proto3'; import 'google/protobuf/field_mask.proto'; import 'google/protobuf/struct.proto';
        message M { google.protobuf.FieldMask mask = 1; google.protobuf.Value value = 2; string text = 3; }";
    assert_eq!(protobuf(schema, b"\x0a\x10\x0a\x0eaddress_line_1"), Ok(()));
    assert_eq!(protobuf(schema, b"\x12\x09\x11\0\0\0\0\0\0\xf8\x7f"), Ok(()));
    assert_eq!(protobuf(schema, &[0x18, 1]), Ok(()), "a field in another encoding is unknown");
    assert_eq!(protobuf(schema, &[0x1a, 1, 0xff]).unwrap_err(), "M.text: the string is not UTF-8");
    assert_eq!(protobuf("message M { optional string text = 3; }", &[0x1a, 1, 0xff]), Ok(()));
}

#[test]
fn required_fields_count_after_merging() {
    let schema = "message M { optional P p = 1; } message P { required int32 a = 1; required int32 b = 2; }";
    assert_eq!(protobuf(schema, &[10, 2, 8, 1, 10, 2, 16, 1]), Ok(()));
    assert_eq!(protobuf(schema, &[10, 2, 8, 1]).unwrap_err(), "M.p.b: the required field is missing");
    let large = [&[10, 2, 8, 1][..], &[16, 1].repeat(1 << 16)].concat();
    assert_eq!(protobuf(schema, &large).unwrap_err(), "P.b: the required field is missing");
}

#[test]
fn groups_are_nested_up_to_the_limit() {
    let groups = |count| [vec![0x0b; count], vec![0x0c; count]].concat();
    assert_eq!(protobuf("message M {}", &groups(VALUE_LEVELS_MAX - 1)), Ok(()));
    assert!(protobuf("message M {}", &groups(VALUE_LEVELS_MAX)).unwrap_err().contains("10000 levels"));
}

#[test]
fn half_of_a_surrogate_pair_is_one_character() {
    assert_eq!(json("{'maxLength':2,'minLength':2,'pattern':'^a.$'}", r"'a\ud83d'"), Ok(()));
    assert_eq!(json("{'const':'😀'}", r"'\ud83d\ude00'"), Ok(()));
    assert_eq!(json("{'uniqueItems':true}", r"['\ud83d','\ud83e']"), Ok(()));
    assert!(json("{'uniqueItems':true}", r"[{'a':'\u0041','b':1},{'b':1.0,'a':'A'}]").is_err());
}

#[test]
fn of_a_repeated_name_the_last_value_counts() {
    let schema = "{'properties':{'a':{'type':'string'}},'required':['a'],'maxProperties':1}";
    assert_eq!(json(schema, r"{'a':1,'\u0061':'x'}"), Ok(()));
    assert!(json(schema, "{'a':'x','a':1}").is_err());
    assert!(json("{'required':['a','b']}", "{'a':1,'a':1}").is_err());
}

#[test]
fn only_json_passes() {
    for text in
        ["", "{", "[1,]", "{'a':1,}", "01", "1.", "-", "1e", "'\t'", r"'\x'", r"'\u12'", "nul", "NaN", "1 2"]
    {
        assert!(json("true", text).unwrap_err().contains("not JSON"), "{text}");
    }
    assert_eq!(json("true", "\u{feff} [ -0.1E+2 , {} , [ ] , '12345678\\n9' ]\r\n"), Ok(()));
}

#[test]
fn no_value_is_refused_on_a_guess() {
    let guess = "{'pattern':'^(?!a)'}";
    for keywords in ["'not':G", "'oneOf':[G,{}]", "'if':G,'then':false"] {
        assert_eq!(json(&format!("{{{}}}", keywords.replace('G', guess)), "'a'"), Ok(()), "{keywords}");
    }
}

#[test]
fn a_dynamic_reference_depends_on_the_way_to_it() {
    let schema = "{'$schema':'https://json-schema.org/draft/2020-12/schema','$id':'urn:root',
        'properties':{'numbers':{'$ref':'urn:numbers'},'texts':{'$ref':'urn:texts'}},
        '$defs':{
            'list':{'$id':'urn:list','items':{'$dynamicRef':'#item'},'$defs':{'any':{'$dynamicAnchor':'item'}}},
            'n':{'$id':'urn:numbers','$ref':'urn:list','$defs':{'n':{'$dynamicAnchor':'item','type':'number'}}},
            't':{'$id':'urn:texts','$ref':'urn:list','$defs':{'t':{'$dynamicAnchor':'item','type':'string'}}}}}";
    assert_eq!(json(schema, "{'numbers':[1],'texts':['a']}"), Ok(()));
    assert_eq!(json(schema, "{'texts':[1]}").unwrap_err(), "texts[0]: expected string, found 1");
}

#[test]
fn branches_of_a_recursive_schema_do_not_double_the_work() {
    let branch = |op| format!("{{'properties':{{'left':{{'$ref':'#'}},'op':{{'const':'{op}'}}}}}}");
    let schema = format!("{{'oneOf':[{},{}]}}", branch("+"), branch("*"));
    let tree = |levels| format!("{}{{'op':'+'}}{}", "{'left':".repeat(levels), ",'op':'*'}".repeat(levels));
    assert_eq!(json(&schema, &tree(VALUE_LEVELS_MAX / 2 - 2)), Ok(()));
    assert!(json(&schema, &tree(VALUE_LEVELS_MAX / 2)).unwrap_err().contains("10000 levels"));
}

#[test]
fn many_branches_that_differ_only_in_a_container_cost_no_more_with_each_level() {
    let branch = |kind| {
        format!("{{'properties':{{'children':{{'items':{{'$ref':'#'}}}},'kind':{{'const':[{kind}]}}}}}}")
    };
    let schema = format!("{{'oneOf':[{}]}}", (0..30).map(branch).collect::<Vec<_>>().join(","));
    let tree = (0..6)
        .fold("{'kind':[0]}".to_owned(), |inner, _| format!("{{'children':[{inner},{inner}],'kind':[29]}}"));
    assert_eq!(json(&schema, &tree), Ok(()));
}

#[test]
fn patterns_mean_what_they_do_in_ecmascript() {
    for (pattern, matching, other) in [
        (r"^\S+$", "a\u{85}", "a\u{feff}"),
        (r"^[+-\d]+$", "-12", ","),
        (r"^[--/]+$", ".", "0"),
        (r"^[\w-.]+$", "a-.", "/"),
        (r"^.$", "😀", "\r"),
        (r"(?s)^.$", "\r", ""),
        (r"^[^]{2}$", "\n]", "a"),
        (r"^\${[a-z]{1,2}}$", "${ab}", "${abc}"),
        (r"^\0\cJ\x41\u0042\u{43}\€[\b]$", "\0\nABC€\u{8}", "a"),
        (r"^[\uD800\uDC00-\uDBFF\uDFFF&&~]+$", "😀&~", "a"),
        (r"^(?<word>\p{Lu})\B.]$", "Ab]", "ab]"),
    ] {
        let schema = serde_json::json!({"pattern": pattern}).to_string();
        let passes =
            |text| check(SchemaFormat::Json, &schema, serde_json::json!(text).to_string().as_bytes()).is_ok();
        assert_eq!((passes(matching), passes(other)), (true, false), "{pattern}");
    }
}

#[test]
fn a_pattern_that_other_engines_read_otherwise_is_not_checked() {
    let schema = serde_json::json!({"allOf": [{"pattern": r"^\[[^]]+\]$"}, {"pattern": r"^\d{,5}$"},
        {"pattern": "^[a-z&&[^aeiou]]+$"}, {"pattern": r"^[a\p{Punct}]+$"}, {"pattern": r"^[^[\]]+\[\d\]$"}]});
    let checker = Checker::new(SchemaFormat::Json, &schema.to_string(), &References::new()).unwrap();
    assert!(!checker.is_compiled());
    assert_eq!(checker.compile().unwrap().unchecked.len(), 4);
}

#[test]
fn long_numbers_are_not_taken_for_equal() {
    let [large, less] =
        ["340282366920938463463374607431768211455", "340282366920938463463374607431768211454"];
    assert_eq!(json("{'uniqueItems':true}", &format!("[{large},{less}]")), Ok(()));
    assert!(json("{'uniqueItems':true}", &format!("[{large},{large}.0]")).is_err());
    assert_eq!(json(&format!("{{'exclusiveMaximum':{large},'multipleOf':2}}"), less), Ok(()));
    assert_eq!(json("{'not':{'multipleOf':2}}", large), Ok(()));
    let parse = |value| {
        crate::Schema::parse(SchemaFormat::Json, &format!(r#"{{"enum":[{value}]}}"#), &References::new())
    };
    assert!(
        !parse("1").unwrap().problems_reading(&parse(large).unwrap(), crate::Policy::default()).is_empty()
    );
}

#[test]
fn a_pattern_is_paid_for_once() {
    let schema = r#"{"pattern":"^[\\p{L} .'-]{1,100}$"}"#;
    let checker = Checker::new(SchemaFormat::Json, schema, &References::new()).unwrap();
    let framed = Framed { schema: SchemaId::Number(1), indexes: "\"Zoë Example\"".as_bytes(), data: None };
    let mut budget = Budget::quick();
    assert!((0..2_000).all(|_| checker.check(&framed, &mut budget).is_ok()));
}

#[test]
fn a_recursive_reference_leads_to_the_outermost_anchor() {
    let schema = "{'$schema':'https://json-schema.org/draft/2019-09/schema','$id':'urn:root',
        'properties':{'any':{'$ref':'urn:tree'},'small':{'$ref':'urn:small'}},
        '$defs':{
            'tree':{'$id':'urn:tree','$recursiveAnchor':true,'items':{'$recursiveRef':'#'}},
            'small':{'$id':'urn:small','$recursiveAnchor':true,'$ref':'urn:tree','maxItems':1}}}";
    assert_eq!(json(schema, "{'any':[[1,2]],'small':[[1]]}"), Ok(()));
    assert!(json(schema, "{'small':[[1,2]]}").unwrap_err().starts_with("small[0]: the number of items is 2"));
}

#[test]
fn the_path_to_a_deep_fault_is_short() {
    let schema = LIST.replace("next", &"a".repeat(900_000));
    let problem = check(SchemaFormat::Avro, &schema, &[2; VALUE_LEVELS_MAX - 1]).unwrap_err();
    assert!(problem.starts_with("...aaa") && problem.len() < 1_300, "{problem}");
}

#[test]
fn looking_at_a_long_name_or_number_again_costs_steps_again() {
    const DRAFT: &str = r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","#;
    let branches = |branch: &str| format!(r#"{{"anyOf":[{}]}}"#, vec![branch; 1_000].join(","));
    let long = "1".repeat(50_000);
    for (schema, value) in [
        (branches(r#"{"type":"integer"}"#), format!("0.{long}")),
        (branches(r#"{"dependentSchemas":{"a":true},"not":{}}"#), format!(r#"{{"\n{long}":0}}"#)),
        (
            branches(r#"{"properties":{"k":false}}"#),
            format!(r#"{{{}"a":[],"k":0}}"#, r#""a":0,"#.repeat(9_000)),
        ),
    ] {
        let checked = check_within(
            SchemaFormat::Json,
            &schema.replacen('{', DRAFT, 1),
            value.as_bytes(),
            Budget::quick(),
        );
        assert_eq!(checked, Err(Limit::Steps.into()), "{}", &schema[..60]);
    }
}

#[test]
fn a_message_that_is_replaced_may_lack_a_required_field() {
    let schema = "message M { oneof o { P a = 1; int32 b = 2; } } message P { required int32 x = 1; }";
    assert_eq!(protobuf(schema, &[&[10, 0][..], &[16, 1].repeat(1 << 16)].concat()), Ok(()));
}

#[test]
fn a_large_float_does_not_look_like_an_integer() {
    let decoder = AvroDecoder::new(r#""float""#, &References::new()).unwrap();
    assert_eq!(decoder.decode(&1_700_000_128_f32.to_le_bytes()).unwrap(), "1.7000001e9");
    assert_eq!(decoder.decode(&1_000_f32.to_le_bytes()).unwrap(), "1000");
}

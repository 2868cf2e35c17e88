//! The rules of compatibility, one by one.

use super::{modern, parse, problems, try_parse};
use crate::Policy;
use crate::json::Json;

/// `kinds` are those of the problems, between spaces. The verdict must not depend on how the texts were
/// saved.
#[track_caller]
fn assert_kinds(policy: Policy, writer: &str, reader: &str, kinds: &str) {
    let found = parse(reader).problems_reading(&parse(writer), policy);
    let found_kinds: Vec<_> = found.iter().map(|problem| problem.kind).collect();
    assert_eq!(found_kinds.join(" "), kinds, "{writer} read by {reader}: {found:#?}");
    assert!(found.iter().all(|it| it.description.contains("reader") && it.description.contains("writer")));
    let resaved = |text: &str| {
        let sorted = Json::parse(&text.replace('\'', "\"")).unwrap().sorted();
        parse(&format!("\u{feff}{}\r\n", sorted.pretty().replace('\n', "\r\n")))
    };
    assert_eq!(resaved(reader).problems_reading(&parse(writer), policy), found);
    assert_eq!(parse(reader).problems_reading(&resaved(writer), policy), found);
}

#[track_caller]
fn strict(writer: &str, reader: &str, kinds: &str) {
    assert_kinds(Policy::Strict, writer, reader, kinds);
}

#[track_caller]
fn lenient(writer: &str, reader: &str, kinds: &str) {
    assert_kinds(Policy::Lenient, writer, reader, kinds);
}

/// `wide` reads `narrow`, and the other direction has these problems.
#[track_caller]
fn widens(narrow: &str, wide: &str, kinds: &str) {
    strict(narrow, wide, "");
    strict(wide, narrow, kinds);
}

#[test]
fn bounds_may_widen_or_go() {
    for (keyword, wider, kind, change) in [
        ("maximum", 6, "MAXIMUM", "DECREASED"),
        ("minimum", 4, "MINIMUM", "INCREASED"),
        ("exclusiveMaximum", 6, "EXCLUSIVE_MAXIMUM", "DECREASED"),
        ("exclusiveMinimum", 4, "EXCLUSIVE_MINIMUM", "INCREASED"),
        ("maxLength", 6, "MAX_LENGTH", "DECREASED"),
        ("minLength", 4, "MIN_LENGTH", "INCREASED"),
        ("maxItems", 6, "MAX_ITEMS", "DECREASED"),
        ("minItems", 4, "MIN_ITEMS", "INCREASED"),
        ("maxProperties", 6, "MAX_PROPERTIES", "DECREASED"),
        ("minProperties", 4, "MIN_PROPERTIES", "INCREASED"),
    ] {
        let narrow = format!("{{'{keyword}':5}}");
        widens(&narrow, &format!("{{'{keyword}':{wider}}}"), &format!("{kind}_{change}"));
        widens(&narrow, "{}", &format!("{kind}_ADDED"));
    }
    widens("{'exclusiveMaximum':5}", "{'maximum':5.0}", "EXCLUSIVE_MAXIMUM_ADDED");
    widens("{'maximum':9223372036854775806}", "{'maximum':9223372036854775807}", "MAXIMUM_DECREASED");
    strict("{'type':'string'}", "{'type':'string','minLength':0,'maximum':1}", "");
}

#[test]
fn types_multiples_and_patterns_may_widen() {
    widens("{'type':'integer'}", "{'type':'number'}", "TYPE_NARROWED");
    widens("{'type':'string'}", "{'type':['null','string']}", "TYPE_NARROWED");
    widens("false", "true", "TYPE_NARROWED");
    strict("{'type':'string'}", "{'type':'integer'}", "TYPE_CHANGED");
    widens("{'multipleOf':0.3}", "{'multipleOf':0.1}", "MULTIPLE_OF_EXPANDED");
    widens("{'multipleOf':2}", "{}", "MULTIPLE_OF_ADDED");
    strict("{'multipleOf':2}", "{'multipleOf':3}", "MULTIPLE_OF_CHANGED");
    widens("{'pattern':'a'}", "{}", "PATTERN_ADDED");
    strict("{'pattern':'a'}", "{'pattern':'b'}", "PATTERN_CHANGED");
    strict("{'title':'a','default':1}", "{'title':'b','description':'c','format':'date','$id':'d'}", "");
}

#[test]
fn an_enum_may_grow() {
    widens("{'enum':['a',1]}", "{'enum':[1.0,'b','a']}", "ENUM_ARRAY_NARROWED");
    widens("{'const':'a'}", "{'enum':['a','b']}", "ENUM_ARRAY_NARROWED");
    widens("{'enum':['a']}", "{'type':'string'}", "ENUM_ARRAY_NARROWED");
    strict("{'enum':['a','b']}", "{'enum':['a','c']}", "ENUM_ARRAY_CHANGED");
    strict("{'enum':['a','bb']}", "{'maxLength':1}", "MAX_LENGTH_ADDED");
    strict("{'enum':['a']}", "{'pattern':'(?!a)'}", "PATTERN_ADDED");
}

#[test]
fn only_a_property_with_a_default_may_become_required() {
    widens("{'properties':{'a':{}},'required':['a']}", "{'properties':{'a':{}}}", "REQUIRED_ATTRIBUTE_ADDED");
    strict("{'properties':{'a':{}}}", "{'properties':{'a':{'default':null}},'required':['a']}", "");
    let by_reference =
        "{'properties':{'a':{'$ref':'#/$defs/a'}},'required':['a'],'$defs':{'a':{'default':1}}}";
    strict("{'properties':{'a':{}}}", by_reference, "");
    strict("{}", "{'required':['a']}", "REQUIRED_ATTRIBUTE_ADDED");
}

const OPEN: &str = "{'type':'object'}";
const OPEN_WITH_A: &str = "{'type':'object','properties':{'a':{'type':'string'}}}";
const CLOSED: &str = "{'type':'object','additionalProperties':false}";
const CLOSED_WITH_A: &str =
    "{'type':'object','properties':{'a':{'type':'string'}},'additionalProperties':false}";

fn requiring_a(schema: &str) -> String {
    schema.replacen('{', "{'required':['a'],", 1)
}

fn with_default(schema: &str) -> String {
    schema.replace("'string'", "'string','default':''")
}

#[test]
fn an_open_object_may_lose_properties_and_a_closed_one_may_gain_them() {
    widens(OPEN_WITH_A, OPEN, "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL");
    widens(CLOSED, CLOSED_WITH_A, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    widens(CLOSED, OPEN, "ADDITIONAL_PROPERTIES_REMOVED");
    strict(OPEN, "{'properties':{'a':{'description':'anything'}}}", "");
    strict("{'type':'object','properties':{'a':false},'additionalProperties':false}", CLOSED, "");
    strict(OPEN, &requiring_a(OPEN_WITH_A), "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL");
    strict(CLOSED, &requiring_a(CLOSED_WITH_A), "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL");
    strict(CLOSED, &with_default(&requiring_a(CLOSED_WITH_A)), "");
    let kind = "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL";
    strict(OPEN, &with_default(&requiring_a(OPEN_WITH_A)), kind);
}

#[test]
fn lenient_allows_adding_and_removing_but_no_other_change() {
    lenient(OPEN, OPEN_WITH_A, "");
    lenient(CLOSED_WITH_A, CLOSED, "");
    lenient(OPEN, CLOSED, "");
    lenient(OPEN, &with_default(&requiring_a(OPEN_WITH_A)), "");
    lenient(OPEN, &requiring_a(OPEN_WITH_A), "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL");
    let changed = OPEN_WITH_A.replace("string", "integer");
    lenient(OPEN_WITH_A, &changed, "TYPE_CHANGED");
    lenient(&format!("{{'type':'object','anyOf':[{OPEN_WITH_A}]}}"), &changed, "TYPE_CHANGED");
}

#[test]
fn a_partly_open_object_covers_properties_that_fit() {
    for rest in ["'additionalProperties':{'type':'number'}", "'patternProperties':{'^a':{'type':'number'}}"] {
        let without = format!("{{{rest}}}");
        let with = |kind: &str| format!("{{'properties':{{'a':{{'type':'{kind}'}}}},{rest}}}");
        widens(
            &with("integer"),
            &without,
            "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_NARROWED",
        );
        strict(&without, &with("number"), "");
    }
    let strings = "{'additionalProperties':{'type':'string'}}";
    widens(strings, "{}", "ADDITIONAL_PROPERTIES_NARROWED");
    let kinds = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_CHANGED";
    strict(&CLOSED_WITH_A.replace("string", "integer"), strings, kinds);
    widens(
        "{'patternProperties':{'a':{'minimum':1}}}",
        "{'patternProperties':{'a':{'minimum':0}}}",
        "MINIMUM_INCREASED",
    );
}

#[test]
fn unevaluated_keywords_close_what_all_of_combines() {
    let object = |part: &str| modern(&format!("'allOf':[{part}],'unevaluatedProperties':false"));
    widens(&object(OPEN), &object(OPEN_WITH_A), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    widens(&object(OPEN), OPEN, "UNEVALUATED_PROPERTIES_REMOVED");
    let array =
        |items: &str| modern(&format!("'allOf':[{{'prefixItems':[{items}]}}],'unevaluatedItems':false"));
    widens(&array("{}"), &array("{},{}"), "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    widens(&array("{}"), "{}", "UNEVALUATED_ITEMS_REMOVED");
}

#[test]
fn dependencies_may_shrink() {
    widens("{'dependencies':{'a':['b']}}", "{}", "DEPENDENCY_ARRAY_ADDED");
    widens(
        "{'dependencies':{'a':['b','c']}}",
        &modern("'dependentRequired':{'a':['b']}"),
        "DEPENDENCY_ARRAY_EXTENDED",
    );
    strict("{'dependencies':{'a':['b']}}", "{'dependencies':{'a':['c']}}", "DEPENDENCY_ARRAY_CHANGED");
    widens(
        "{'dependencies':{'a':{'maxProperties':2}}}",
        "{}",
        "DEPENDENCY_SCHEMA_ADDED MAX_PROPERTIES_ADDED",
    );
    widens("{'propertyNames':{'maxLength':2}}", "{'propertyNames':{'maxLength':3}}", "MAX_LENGTH_DECREASED");
}

#[test]
fn tuples_follow_the_rules_of_objects() {
    widens("{'items':{'type':'integer'}}", "{'items':{'type':'number'}}", "TYPE_NARROWED");
    widens("{'items':[{},{'type':'null'}]}", "{'items':[{}]}", "ITEM_ADDED_TO_OPEN_CONTENT_MODEL");
    let closed = "{'items':[{}],'additionalItems':false}";
    let longer = modern("'prefixItems':[{},{'type':'null'}],'items':false");
    widens(closed, &longer, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    widens(closed, "{'items':[{}]}", "ADDITIONAL_ITEMS_REMOVED");
    widens("{'uniqueItems':true}", "{'uniqueItems':false}", "UNIQUE_ITEMS_ADDED");
    widens("{'contains':{'type':'integer'}}", "{'contains':{'type':'number'}}", "CONTAINS_CHANGED");
    let containing = |bound: &str| modern(&format!("'contains':{{'type':'null'}},{bound}"));
    widens(&containing("'minContains':3"), &containing("'minContains':2"), "MIN_CONTAINS_INCREASED");
    widens(&containing("'maxContains':2"), &containing("'maxContains':3"), "MAX_CONTAINS_DECREASED");
}

#[test]
fn sums_may_grow_and_products_may_shrink() {
    for keyword in ["anyOf", "oneOf"] {
        let two = format!("{{'{keyword}':[{{'type':'string'}},{{'type':'number'}}]}}");
        let three = format!("{{'{keyword}':[{{'type':'array'}},{{'type':'number'}},{{'type':'string'}}]}}");
        widens(&two, &three, "SUM_TYPE_NARROWED");
        widens("{'type':'string'}", &two, "TYPE_CHANGED");
        strict("{'type':['string','number']}", &two, "");
        strict(&two, "{'type':['string','number']}", "");
        strict(&two, &format!("{{'oneOf':[{{'type':'null'}},{two}]}}"), "");
    }
    let longer = "{'allOf':[{'maxLength':3},{'minLength':1}]}";
    widens(longer, "{'allOf':[{'minLength':1}]}", "PRODUCT_TYPE_EXTENDED MAX_LENGTH_ADDED");
    strict("{'maxLength':3,'minLength':1}", longer, "");
}

#[test]
fn branches_of_one_of_are_paired_by_a_maximum_matching() {
    let one_of = |branches: &[&str]| format!("{{'oneOf':[{{{}}}]}}", branches.join("},{"));
    let writer = one_of(&["'maximum':1", "'maximum':2", "'maximum':3"]);
    // Taking the first branch that fits would leave nothing for the last.
    strict(&writer, &one_of(&["'maximum':3", "'maximum':2", "'maximum':1"]), "");
    strict(
        &writer,
        &one_of(&["'maximum':3", "'maximum':1", "'maximum':1.5"]),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
    );
}

#[test]
fn not_turns_the_direction_around_and_allows_no_exception() {
    widens("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "NOT_TYPE_EXTENDED");
    strict("{'type':'string'}", "{'not':{'type':'null'}}", "");
    let excluded = "{'not':{'properties':{'a':{'default':1}},'required':['a']}}";
    lenient(excluded, "{'not':{'properties':{'a':{}}}}", "NOT_TYPE_EXTENDED");
    let condition = |most| format!("{{'if':{{'minimum':0}},'then':{{'maximum':{most}}}}}");
    widens(&condition(1), &condition(2), "MAXIMUM_DECREASED");
    widens(&condition(1), "{}", "CONDITION_ADDED MAXIMUM_ADDED");
}

#[test]
fn recursive_schemas_are_compared_to_their_end() {
    let tree = |kind| {
        format!("{{'properties':{{'children':{{'items':{{'$ref':'#'}}}},'value':{{'type':'{kind}'}}}}}}")
    };
    widens(&tree("integer"), &tree("number"), "TYPE_NARROWED");
    // While `a` is assumed to fit, `b` seems to fit. The verdict on `second` must not rest on that.
    let knot = |kind| {
        format!(
            "{{'properties':{{'first':{{'anyOf':[{{'$ref':'#/$defs/a'}},{{}}]}},'second':{{'$ref':'#/$defs/b'}}}},
              '$defs':{{'a':{{'properties':{{'b':{{'$ref':'#/$defs/b'}},'z':{{'type':'{kind}'}}}}}},
                        'b':{{'properties':{{'a':{{'$ref':'#/$defs/a'}}}}}}}}}}"
        )
    };
    let writer = knot("number").replace(",{}]", "]");
    let found = problems(&writer, &knot("integer"));
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].path, "#/properties/second/properties/a/properties/z");
}

#[test]
fn a_change_in_a_reference_counts_and_the_message_names_the_field() {
    let order = |money: &str| {
        let text = "{'properties':{'price':{'anyOf':[{'type':'null'},{'$ref':'money.json'}]}}}";
        let money = format!("{{'type':'object','properties':{{'currency':{money}}}}}");
        try_parse(text, &[("money.json", &money)]).unwrap()
    };
    let found = order("{'maxLength':3}").problems_reading(&order("{'maxLength':4}"), Policy::Strict);
    assert_eq!(
        found.last().unwrap().to_string(),
        "#/properties/price/anyOf/1/properties/currency/maxLength: \
         the reader has maxLength 3, the writer has 4 (MAX_LENGTH_DECREASED)"
    );
    assert_eq!(problems(OPEN, OPEN_WITH_A)[0].path, "#/properties/a");
}

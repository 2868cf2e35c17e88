//! Each rule of compatibility.

use super::*;

#[track_caller]
fn assert_change(writer: &str, reader: &str, expected: &[&str]) {
    assert_eq!(problems(&parsed(reader, &[]), &parsed(writer, &[])), expected, "{writer} -> {reader}");
}

/// A change of the body of a message in proto3.
#[track_caller]
fn assert_fields(writer: &str, reader: &str, expected: &[&str]) {
    let file =
        |body| proto3(&format!("message M {{ {body} }} message A {{}} message B {{}} enum E {{ X = 0; }}"));
    assert_change(&file(writer), &file(reader), expected);
}

#[track_caller]
fn assert_both_ways(one: &str, other: &str, expected: &[&str]) {
    assert_fields(one, other, expected);
    assert_fields(other, one, expected);
}

#[test]
fn fields_enums_constants_and_whole_oneofs_come_and_go_and_are_renamed() {
    assert_both_ways("", "int32 a = 1; optional A b = 2; repeated E c = 3; map<string, A> d = 4;", &[]);
    assert_both_ways("", "enum F { Y = 0; } oneof o { int32 a = 1; A b = 2; }", &[]);
    assert_both_ways("enum F { Y = 0; Z = 1; } F f = 1;", "enum G { W = 0; } G f = 1;", &[]);
    assert_both_ways("int32 a = 1; map<string, A> b = 2;", "int32 c = 1; map<string, A> d = 2;", &[]);
    assert_both_ways("oneof o { int32 a = 1; A b = 2; }", "oneof p { int32 a = 1; A b = 2; }", &[]);
    assert_both_ways("int32 a = 1;", "optional int32 a = 1;", &[]);
}

#[test]
fn messages_are_added_and_reordered_but_not_removed() {
    assert_change("message A {} message B {}", "message C {} message B {} message A {}", &[]);
    assert_change("message A {} message B {}", "message A {}", &["MESSAGE_REMOVED B"]);
    assert_fields("message N {}", "", &["MESSAGE_REMOVED M.N"]);
    assert_change("message A {} service S { rpc Get(A) returns (A); }", "message A {}", &[]);
}

#[test]
fn the_package_stays() {
    let body = "message A { optional A a = 1; }";
    assert_change(&format!("package p; {body}"), &format!("package q; {body}"), &["PACKAGE_CHANGED"]);
    assert_change(body, &format!("package q; {body}"), &["PACKAGE_CHANGED"]);
}

#[test]
fn scalars_change_only_within_their_group() {
    let groups = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "string bytes",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "float",
        "double",
    ];
    let schema = |name| parsed(&proto3(&format!("message M {{ {name} a = 1; }} enum E {{ X = 0; }}")), &[]);
    let schemas: Vec<_> =
        groups.iter().flat_map(|group| group.split(' ').map(move |name| (group, schema(name)))).collect();
    for (writer_group, writer) in &schemas {
        for (reader_group, reader) in &schemas {
            let expected = (writer_group != reader_group).then_some("FIELD_SCALAR_KIND_CHANGED M.a");
            assert_eq!(problems(reader, writer), expected.as_slice(), "{}{}", writer.text(), reader.text());
        }
    }
}

#[test]
fn the_kind_and_the_named_type_stay() {
    for (one, other) in
        [("A", "bytes"), ("A", "E"), ("map<string, A>", "repeated A"), ("map<int32, A>", "map<int32, E>")]
    {
        assert_both_ways(&format!("{one} a = 1;"), &format!("{other} a = 1;"), &["FIELD_KIND_CHANGED M.a"]);
    }
    assert_both_ways("A a = 1;", "B a = 1;", &["FIELD_NAMED_TYPE_CHANGED M.a"]);
    assert_both_ways("A a = 1;", ".A a = 1;", &[]);
    assert_both_ways("map<int32, A> a = 1;", "map<int32, B> a = 1;", &["FIELD_NAMED_TYPE_CHANGED M.a"]);
    assert_both_ways("map<int32, A> a = 1;", "map<string, A> a = 1;", &["FIELD_SCALAR_KIND_CHANGED M.a"]);
    assert_both_ways("map<int32, string> a = 1;", "map<int64, bytes> a = 1;", &[]);
    assert_change(
        "message M { optional group G = 1 {} }",
        "message M { optional G g = 1; message G {} }",
        &["FIELD_KIND_CHANGED M.g"],
    );
}

#[test]
fn only_numbers_with_a_label_cannot_become_repeated() {
    for name in ["string", "bytes", "A"] {
        assert_both_ways(&format!("optional {name} a = 1;"), &format!("repeated {name} a = 1;"), &[]);
    }
    for name in ["int32", "double", "E"] {
        let repeated = format!("repeated {name} a = 1;");
        assert_both_ways(&format!("optional {name} a = 1;"), &repeated, &["FIELD_NUMERIC_LABEL_CHANGED M.a"]);
        assert_both_ways(&format!("{name} a = 1;"), &repeated, &[]);
    }
    assert_change(
        "message M { optional int32 a = 1; }",
        "message M { repeated int32 a = 1; }",
        &["FIELD_NUMERIC_LABEL_CHANGED M.a"],
    );
}

#[test]
fn required_is_neither_added_nor_removed() {
    let required = "message M { required string a = 1; }";
    for other in
        ["message M {}", "message M { optional string a = 1; }", "message M { oneof o { string a = 1; } }"]
    {
        assert_change(other, required, &["REQUIRED_FIELD_ADDED M.a"]);
        assert_change(required, other, &["REQUIRED_FIELD_REMOVED M.a"]);
    }
    assert_change(required, &proto2(required), &[]);
}

#[test]
fn a_oneof_gains_new_members_and_loses_them_only_if_their_numbers_stay() {
    let both = "oneof o { A a = 1; A b = 2; }";
    let one = "oneof o { A a = 1; }";
    assert_fields(one, both, &[]);
    assert_fields(both, one, &["ONEOF_FIELD_REMOVED M.b"]);
    assert_fields(both, "oneof o { A a = 1; } oneof p { A b = 2; }", &[]);
    assert_fields(both, "oneof renamed { A a = 1; }", &["ONEOF_FIELD_REMOVED M.b"]);
    assert_fields(both, "A a = 1;", &["ONEOF_FIELD_REMOVED M.b"]);
    assert_fields(one, "oneof o { A b = 2; }", &["ONEOF_FIELD_REMOVED M.a"]);
    assert_fields("optional A a = 1;", "oneof _a { A b = 2; }", &[]);
    assert_fields(both, "oneof o { A a = 1; } A b = 2;", &[]);
    assert_fields(both, "A a = 1; optional A b = 2;", &[]);
    assert_both_ways(one, "int32 a = 1;", &["FIELD_KIND_CHANGED M.a"]);
}

#[test]
fn a_field_moves_into_a_oneof_only_without_others() {
    let both = "oneof o { A a = 1; A b = 2; }";
    assert_fields("A a = 1;", both, &[]);
    assert_fields("A a = 1; optional A b = 2;", both, &["MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o"]);
    assert_fields("oneof o { A a = 1; } A b = 2;", both, &["FIELD_MOVED_TO_EXISTING_ONEOF M.o"]);
    assert_fields("oneof o { A a = 1; } oneof p { A b = 2; }", both, &["FIELD_MOVED_TO_EXISTING_ONEOF M.o"]);
}

#[test]
fn imported_and_recursive_messages_are_compared_once() {
    let schema = |zip: &str, unused: &str| {
        let address = proto3(&format!(
            "package geo; message Address {{ {zip} zip = 1; repeated Address near = 2; }} {unused}"
        ));
        let customer =
            proto3("import \"address.proto\"; message Customer { map<string, geo.Address> at = 1; }");
        let order = proto3(
            "import \"customer.proto\"; message Order { Order next = 1; Customer a = 2; Customer b = 3; }",
        );
        parsed(&order, &[("address.proto", &address), ("customer.proto", &customer)])
    };
    let writer = schema("int32", "message Unused {}");
    assert_eq!(problems(&schema("int64", ""), &writer), [""; 0]);
    let messages: Vec<_> =
        schema("string", "").problems_reading(&writer).iter().map(ToString::to_string).collect();
    let expected = "geo.Address.zip: field 1 is 'string zip' for the reader and 'int32 zip' for the writer \
                    (FIELD_SCALAR_KIND_CHANGED)";
    assert_eq!(messages, [expected]);
}

#[test]
fn a_long_chain_of_messages_needs_no_stack() {
    let schema = |last: &str| {
        let links: Vec<_> =
            (0..2000).map(|index| format!("message M{index} {{ M{} a = 1; }}", index + 1)).collect();
        let chain = proto3(&format!("{} message M2000 {{ {last} a = 1; }}", links.concat()));
        parsed(&proto3("import \"chain\"; message Root { M0 a = 1; }"), &[("chain", &chain)])
    };
    assert_eq!(problems(&schema("float"), &schema("double")), ["FIELD_SCALAR_KIND_CHANGED M2000.a"]);
}

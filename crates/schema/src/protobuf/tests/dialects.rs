//! What `protoc` or Confluent's registry accepts, and the libraries alone do not.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::*;
use crate::protobuf::ProtobufDecoder;

const DECLARED: &str = "import 'google/protobuf/descriptor.proto';
    message Rule { repeated Rule rules = 1; optional string text = 2; extensions 9; }
    extend Rule { optional int32 more = 9; }
    extend google.protobuf.FileOptions { repeated double limit = 5000; optional Rule rule = 5001; }";

fn edition(body: &str) -> String {
    format!("edition = \"2023\";\n{body}")
}

/// Checks that the printed text has `part`, and that it and the descriptor stand for the same schema.
#[track_caller]
fn assert_printed(text: &str, part: &str) {
    let schema = parsed(text, &[]);
    assert!(schema.text().contains(part), "{}", schema.text());
    assert_eq!(parsed(&schema.text(), &[]).text(), schema.text());
    // The descriptor of an edition is stored as proto2.
    if !text.starts_with("edition") {
        assert_eq!(parsed(&schema.serialized(), &[]).text(), schema.text());
    }
}

/// Checks that `json` is encoded as `data`, and that `data` is decoded as `json`.
#[track_caller]
fn assert_data(text: &str, json: &str, data: &[u8]) {
    assert_eq!(parsed(text, &[]).encode(json, None).unwrap()[1..], *data);
    let decoder = ProtobufDecoder::new(text, &References::new()).unwrap();
    assert_eq!(decoder.decode(&[0], Some(data)).unwrap(), json);
}

#[test]
fn names_may_differ_only_in_underscores_and_case() {
    for [one, other] in [["_id", "id"], ["__deleted", "deleted"], ["user_id", "userid"]] {
        let fields =
            format!("  int32 {one} = 1;\n  optional int32 {other} = 2;\n  repeated int32 list = 3;\n");
        let text = proto3(&format!("\nmessage M {{\n{fields}}}\n"));
        assert_printed(&text, &text);
        assert_data(&text, &format!(r#"{{"{one}":0,"{other}":0,"list":[5]}}"#), &[16, 0, 26, 1, 5]);
        assert_data(&text, &format!(r#"{{"{one}":4,"list":[]}}"#), &[8, 4]);
    }
    let similar = "message M { int32 _id = 1; int32 id = 2; }";
    assert_refused(&proto3(&format!("{similar}\nenum E {{ A = 1; }}")), &[], "line 3", "must be 0");
}

#[test]
fn only_proto2_allows_two_fields_with_one_json_name() {
    let body = "message M {\n  optional int32 user_id = 1;\n  optional int32 userId = 2;\n}";
    assert_printed(&proto2(body), body);
    assert_data(&proto2(body), r#"{"user_id":1,"userId":2}"#, &[8, 1, 16, 2]);
    assert_refused(&proto3(body), &[], "line 4", "user_id and userId have the JSON name 'userId'");
    let chosen =
        "message M { optional int32 a = 1 [json_name = 'x']; optional int32 b = 2 [json_name = 'x']; }";
    assert_refused(chosen, &[], "line 1", "the JSON name 'x'");
}

#[test]
fn ranges_and_reserved_names_have_all_forms() {
    assert_printed("message M { extensions 100 [verification = UNVERIFIED]; }", "100 to 100 [verification");
    assert_printed("message M { reserved '_id', 'a, ' \"b\"; }", r#"reserved "_id", "a, b";"#);
    assert_printed(&edition("enum E { A = 0; reserved _B, C; }"), "reserved _B, C;");
}

#[test]
fn options_have_all_values() {
    for (option, part) in [
        ("(limit) = -inf", "(p.limit) = -1e999;"),
        ("(limit) = inf", "(p.limit) = 1e999;"),
        ("(limit) = -nan", "(p.limit) = nan;"),
        ("(limit) = 100000000000000000000", "(p.limit) = 1e20;"),
        ("(limit) = [1, -inf,]", "(p.limit) = 1.0;\noption (p.limit) = -1e999;"),
        ("(rule) = { rules [{ rules [] }, < text: 'a' >] }", r#"{ rules: [{}, { text: "a" }] }"#),
        (r"(rule) = { text: '\ud83d\ude00 [more]' [more]: 1 }", r#"{ text: "😀 [more]", [p.more]: 1 }"#),
    ] {
        assert_printed(&format!("package p; {DECLARED} option {option};"), part);
    }
    assert_printed("enum E { A = 0 [feature_support.removal_error = 'x']; }", "{ removal_error: \"x\" }");
    let long = format!("option ({}) = [{}1];", "a".repeat(500), "1,".repeat(10_000));
    assert_refused(&long, &[], "line 1", "the list is too long");
}

#[test]
fn the_options_of_confluent_take_lists_in_any_package() {
    let text = |package: &str, options: &str| {
        proto3(&format!("package {package}; message M {{ string name = 1 [{options}]; }}"))
    };
    let listed = r#"(confluent.field_meta).tags = ["PII", "X"], deprecated = true"#;
    assert_printed(&text("shop", listed), r#"(confluent.field_meta) = { tags: ["PII", "X"] }"#);
    assert_printed(&text("io.confluent.shop", listed), r#"(.confluent.field_meta) = { tags: ["PII", "X"] }"#);
    let params = r#"(confluent.field_meta).params = [{ key: "a", value: "b" }]"#;
    assert_printed(&text("shop", params), r#"{ params: [{ key: "a", value: "b" }] }"#);
    let empty = parsed(&text("shop", "(confluent.field_meta).tags = []"), &[]).text();
    assert!(empty.contains("[(confluent.field_meta).tags = []]"), "{empty}");
}

#[test]
fn public_imports_are_passed_on_and_namesakes_are_extended() {
    let extended = "message M { extensions 1; } extend M { optional M a = 1; }";
    let last = format!("package p; {extended}");
    let files = [("a", "import public 'b';"), ("b", "import public 'c';"), ("c", &*last)];
    let schema =
        parsed(&format!("package q; import 'a'; {extended} message N {{ optional p.M m = 1; }}"), &files);
    assert_eq!(schema.text().matches("import").count(), 1);
    assert_eq!(parsed(&schema.serialized(), &files).text(), schema.text());
}

#[test]
fn a_file_of_an_edition_keeps_its_words() {
    let text = r#"edition = "2024";
package p;

import option "google/protobuf/cpp_features.proto";

option features = { utf8_validation: NONE, enforce_naming_style: STYLE_LEGACY };

export message M {
  int32 a = 1 [default = 5];
  repeated string b = 2 [features = { [pb.cpp]: { string_type: VIEW } }];
  map<string, M> c = 3;
  oneof o {
    E d = 4;
  }
  local enum E {
    A = 0;
  }
}
"#;
    let schema = parsed(text, &[]);
    assert_eq!(schema.text(), text);
    let descriptor = BASE64_STANDARD.decode(schema.serialized()).unwrap();
    assert!(descriptor.ends_with(b"\x62\x08editions\x70\xe9\x07\x7a\x22google/protobuf/cpp_features.proto"));
}

#[test]
fn features_decide_how_data_is_written_and_compared() {
    let body = "message M {
        int32 explicit = 1; int32 implicit = 2 [features.field_presence = IMPLICIT]; repeated int32 packed = 3;
        repeated int32 expanded = 4 [features.repeated_field_encoding = EXPANDED];
        N delimited = 5 [features.message_encoding = DELIMITED];
    }
    message N { bool must = 1 [features.field_presence = LEGACY_REQUIRED]; }";
    let text = edition(body);
    assert_printed(&text, "  int32 explicit = 1;");
    let json = r#"{"explicit":0,"implicit":0,"packed":[1],"expanded":[2],"delimited":{"must":true}}"#;
    let data = [8, 0, 26, 1, 1, 32, 2, 43, 8, 1, 44];
    assert_data(&text, json, &data);
    let schema = parsed(&text, &[]);
    let stored = parsed(&schema.serialized(), &[]);
    let decoder = ProtobufDecoder::new(&stored.text(), &References::new()).unwrap();
    assert_eq!(decoder.decode(&[0], Some(&data)).unwrap(), json);
    assert_eq!(problems(&stored, &schema), [""; 0]);
    let plain = parsed(&proto3("message M { N delimited = 5; } message N { bool must = 1; }"), &[]);
    assert_eq!(
        problems(&plain, &schema),
        ["FIELD_KIND_CHANGED M.delimited", "REQUIRED_FIELD_REMOVED N.must"]
    );
}

#[test]
fn errors_in_a_rewritten_text_point_into_the_original() {
    for (body, start, part) in [
        ("message M { reserved a; int32 b = 1; int32 c = x; }", "line 2, column 48", "expected"),
        ("message M { int32 b = 1; Other c = 2; }", "line 2, column 26", "'Other' is not defined"),
        ("message M { optional int32 a = 1; }", "line 2, column 13", "features.field_presence"),
        ("message M { group A = 1 {} }", "line 2, column 13", "features.message_encoding"),
        (
            "message M { repeated int32 a = 1 [packed = true]; }",
            "line 2, column 35",
            "repeated_field_encoding",
        ),
        ("message M { reserved 'a'; }", "line 2, column 22", "no quotes"),
        ("message M { M m = 1 [features.field_presence = IMPLICIT]; }", "line 2, column 13", "is a message"),
        ("enum E { A = 1; }", "line 2, column 1", "must be 0"),
    ] {
        assert_refused(&edition(body), &[], start, part);
    }
}

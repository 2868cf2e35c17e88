//! JSON to records.

use super::*;
use crate::protobuf::ProtobufDecoder;

const SCHEMA: &str = r#"syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
    message Order {
        int64 order_id = 1; map<string, Line> by_name = 2; message Line { int32 count = 1; Order next = 2; }
        repeated Line lines = 3; google.protobuf.Timestamp at = 4; State state = 5; bytes data = 6;
        oneof payment { string card = 7; string token = 8; }
    }
    message Other { string name = 1; }
    enum State { NEW = 0; PAID = 1; }"#;

#[test]
fn what_the_decoder_prints_is_encoded() {
    let json = concat!(
        r#"{"order_id":9007199254740993,"by_name":{"Zoë":{"count":-1}},"lines":[{"count":0}],"#,
        r#""at":"2026-01-02T03:04:05Z","state":"PAID","data":"/wA=","card":""}"#
    );
    let bytes = parsed(SCHEMA, &[]).encode(json, None).unwrap();
    let decoder = ProtobufDecoder::new(SCHEMA, &References::new()).unwrap();
    assert_eq!(decoder.decode(&bytes, None).unwrap(), json);
}

#[test]
fn indexes_name_the_message() {
    let schema = parsed(SCHEMA, &[]);
    assert_eq!(schema.encode(r#"{"orderId":1}"#, None).unwrap(), [0, 8, 1]);
    assert_eq!(schema.encode(r#"{"name":"a"}"#, Some("shop.Other")).unwrap(), [2, 2, 10, 1, b'a']);
    assert_eq!(schema.encode(r#"{"count":1}"#, Some("Order.Line")).unwrap(), [4, 0, 2, 8, 1]);
    let imported = schema.encode("{}", Some("google.protobuf.Timestamp")).unwrap_err();
    assert!(imported.0.ends_with("it has Order, Other"), "{imported}");
    // JavaScript's serializer does not count the entry of the map.
    let decoder = ProtobufDecoder::new(SCHEMA, &References::new()).unwrap();
    assert_eq!(decoder.decode(&[4, 0, 0, 8, 1], None).unwrap(), r#"{"count":1}"#);
}

#[test]
fn the_data_decides_between_two_ways_to_count_nested_types() {
    let text = proto3(
        "message M { map<string, int32> m = 1; message A { int32 a = 1; int32 x = 3; }
         message B { string b = 1; int32 c = 2; int32 y = 3; } }",
    );
    let decoder = ProtobufDecoder::new(&text, &References::new()).unwrap();
    let decode = |index: u8, data: &[u8]| decoder.decode(&[4, 0, 2 * index], Some(data)).unwrap();
    // Python's serializer gives A and B the indexes 1 and 2, JavaScript's 0 and 1.
    for index in [1, 0] {
        assert_eq!(decode(index, &[8, 7]), r#"{"a":7,"x":0}"#);
        assert_eq!(decode(index + 1, &[10, 1, b'z']), r#"{"b":"z","c":0,"y":0}"#);
        assert_eq!(decode(index + 1, &[16, 7]), r#"{"b":"","c":7,"y":0}"#);
    }
    assert_eq!(decode(1, &[24, 7]), r#"{"a":0,"x":7}"#, "the data fits both types");
}

#[test]
fn errors_name_the_field() {
    let schema = parsed(SCHEMA, &[]);
    let deep = format!("{}{{\"nope\":1}}{}", r#"{"lines":[{"next":"#.repeat(42), "}]}".repeat(42));
    let cases = [
        (r#"{"order_id":true}"#, "Order.order_id: "),
        (r#"{"lines":[{},{"count":3000000000}]}"#, "Order.lines[1].count: "),
        (r#"{"lines":5}"#, "Order.lines: "),
        (r#"{"by_name":{"a":{"next":{"state":"LOST"}}}}"#, r#"Order.by_name["a"].next.state: "#),
        (r#"{"at":"yesterday"}"#, "Order.at: "),
        (r#"{"colour":1}"#, "Order.colour: "),
        (r#"{"card":"a","token":"b"}"#, "Order: multiple fields provided for oneof 'payment'"),
        (&deep, "Order.lines[0].next.lines[0].next."),
        ("{", "the value is not JSON"),
    ];
    for (json, start) in cases {
        let error = schema.encode(json, None).unwrap_err().0;
        assert!(error.starts_with(start), "{error}");
    }
    let required = parsed("message M { repeated M inner = 1; required int32 id = 2; }", &[]);
    let error = required.encode(r#"{"id":0,"inner":[{}]}"#, None).unwrap_err();
    assert_eq!(error.0, "M.inner.id: the required field is missing");
}

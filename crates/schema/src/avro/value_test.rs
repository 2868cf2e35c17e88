//! Encoding values, and decoding them again.

use crate::{Decoder, Framed, References, Schema, SchemaFormat, SchemaId};

const PRICE: &str = r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#;
const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[
    {"name":"id","type":"int"},
    {"name":"größe","type":{"type":"enum","name":"Size","symbols":["S","Ü"]},"default":"Ü"},
    {"name":"tag","type":{"type":"bytes","logicalType":"decimal","precision":3},"default":"\u00ff"},
    {"name":"parts","type":["null",{"type":"array","items":"Order"}],"default":null}]}"#;

fn encode(schema: &str, json: &str) -> Result<Vec<u8>, String> {
    let schema = Schema::parse(SchemaFormat::Avro, schema, &References::new()).unwrap();
    schema.encode(json, None).map_err(|error| error.0)
}

fn decode(schema: &str, data: &[u8]) -> Result<String, String> {
    let decoder = Decoder::new(SchemaFormat::Avro, schema, &References::new()).unwrap();
    let framed = Framed { schema: SchemaId::Number(1), indexes: data, data: None };
    decoder.decode(&framed).map_err(|error| error.to_string())
}

#[test]
fn encoding_is_the_inverse_of_decoding() {
    let fixed = |size: u8, more: &str| format!(r#"{{"type":"fixed","name":"F","size":{size},{more}}}"#);
    let uuid = r#""01010101-0101-0101-0101-010101010101""#;
    let cases: &[(&str, &str, &[u8])] = &[
        (r#""null""#, "null", &[]),
        (r#""boolean""#, "true", &[1]),
        (r#""int""#, "-65", &[0x81, 1]),
        (r#""long""#, "-9223372036854775808", &[255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
        (r#""float""#, "0.1", &[0xcd, 0xcc, 0xcc, 0x3d]),
        (r#""double""#, r#""-inf""#, &[0, 0, 0, 0, 0, 0, 0xf0, 0xff]),
        (r#""string""#, r#""ë""#, &[4, 0xc3, 0xab]),
        (r#""bytes""#, r#""ok""#, b"ok"),
        (r#""bytes""#, r#""0x00ff""#, &[0, 255]),
        (r#""bytes""#, r#""0x30783030""#, b"0x00"),
        // Its first byte looks like a length.
        (r#"{"type":"bytes"}"#, r#""0x02ff""#, &[2, 255]),
        (r#"{"type":"array","items":"bytes"}"#, r#"["ok"]"#, b"\x02\x04ok\x00"),
        (r#"{"type":"map","values":"int"}"#, r#"{"a":1}"#, &[2, 2, b'a', 2, 0]),
        (r#"{"type":"array","items":"int"}"#, "[]", &[0]),
        (r#"{"type":"long","logicalType":"timestamp-millis"}"#, "1", &[2]),
        (PRICE, r#""12.34""#, &[0x04, 0xd2]),
        (&format!("[{PRICE}]"), r#""0.05""#, &[0, 2, 5]),
        (r#"{"type":"bytes","logicalType":"big-decimal"}"#, r#""1.5""#, &[2, 15, 2]),
        (&fixed(3, r#""logicalType":"decimal","precision":4,"scale":1"#), r#""-0.2""#, &[255, 255, 254]),
        (&fixed(16, r#""logicalType":"uuid""#), uuid, &[1; 16]),
        (
            &fixed(12, r#""logicalType":"duration""#),
            r#"{"months":1,"days":2,"millis":3}"#,
            &[1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0],
        ),
        (r#"["float","long"]"#, "16777217", &[2, 0x82, 0x80, 0x80, 0x10]),
        (r#"["bytes","string"]"#, r#""a""#, &[2, 2, b'a']),
        (r#"["int",{"type":"map","values":"int"}]"#, r#"{"int":1}"#, b"\x02\x02\x06int\x02\x00"),
        (ORDER, r#"{"id":1,"größe":"S","tag":"2","parts":[]}"#, &[2, 0, 2, 2, 2, 0]),
    ];
    for (schema, json, bytes) in cases {
        assert_eq!(encode(schema, json).as_deref(), Ok(*bytes), "{schema} {json}");
        assert_eq!(decode(schema, bytes).as_deref(), Ok(*json), "{schema}");
    }
}

#[test]
fn defaults_and_avros_own_unions_are_accepted() {
    let again = |schema: &str, json| decode(schema, &encode(schema, json).unwrap()).unwrap();
    let expected =
        r#"{"id":1,"größe":"Ü","tag":"-1","parts":[{"id":2,"größe":"Ü","tag":"-1","parts":null}]}"#;
    assert_eq!(again(ORDER, r#"{"parts":{"array":[{"id":2}]},"id":1}"#), expected);
    assert_eq!(again(PRICE, "12.3"), r#""12.30""#);
    assert_eq!(encode(r#"["int","long"]"#, r#"{"long":1}"#), Ok(vec![2, 2]));
    let optional = format!(r#"["null",{ORDER}]"#);
    for json in [r#"{"shop.Order":{"id":1}}"#, r#"{"Order":{"id":1}}"#] {
        assert_eq!(encode(&optional, json), encode(&optional, r#"{"id":1}"#));
    }
}

#[test]
fn errors_name_the_field() {
    for (json, expected) in [
        ("{}", "id: the field is missing, and has no default"),
        (r#"{"id":1,"di":2}"#, "record shop.Order has no field di"),
        (r#"{"id":1,"parts":[{"id":1},{"id":"2"}]}"#, r#"parts[1].id: expected int, found "2""#),
        (r#"{"id":1,"parts":{"array":[{"id":1.5}]}}"#, "parts[0].id: 1.5 does not fit into int"),
        (r#"{"id":2147483648}"#, "id: 2147483648 does not fit into int"),
        (r#"{"id":1,"parts":7}"#, "parts: expected [null, array], found 7"),
        (r#"{"id":1,"größe":"M"}"#, r#"größe: "M" is not a symbol of enum shop.Size"#),
        (r#"{"id":1,"tag":1000}"#, "tag: 1000 is not a decimal of precision 3 and scale 0"),
        ("{id:1}", "line 1, column 2: not JSON: key must be a string"),
    ] {
        assert_eq!(encode(ORDER, json).unwrap_err(), expected);
    }
    assert_eq!(encode(r#""float""#, "1e39").unwrap_err(), "1e39 does not fit into float");
    let uuid = r#"{"type":"string","logicalType":"uuid"}"#;
    assert_eq!(encode(uuid, r#""x""#).unwrap_err(), r#""x" is not a UUID"#);
}

#[test]
fn a_decimal_that_may_begin_with_its_length_is_one_number_and_a_warning() {
    assert_eq!(decode(PRICE, &[4, 0x04, 0xd2]).unwrap(), r#""12.34""#);
    assert_eq!(decode(PRICE, &[2, 5]).unwrap(), r#""5.17""#);
    let warning = |data: &[u8]| {
        let bytes = [&[0, 0, 0, 0, 7], data].concat();
        let framed = crate::Framed::find(crate::RecordPart::Value, &bytes, &[]).unwrap();
        crate::decimal_warning(&framed, &decode(PRICE, data).unwrap())
    };
    assert!(warning(&[2, 5]).unwrap().contains("5.17 is 0.05"));
    for certain in [&[4, 0x04, 0xd2][..], &[3, 5], &[0]] {
        assert_eq!(warning(certain), None);
    }
    assert_eq!(decode(PRICE, &[]).unwrap(), r#""""#);
}

#[test]
fn a_recursive_value_is_shown_up_to_the_limit() {
    let list = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;
    let records = |count: usize| [vec![2; count - 1], vec![0]].concat();
    assert!(decode(list, &records(10_000)).unwrap().contains(r#"{"next":null}"#));
    assert!(decode(list, &records(10_001)).unwrap_err().contains("too deep"));
}

#[test]
fn maps_are_sorted_and_a_repeated_key_has_its_last_value() {
    let maps = r#"{"type":"map","values":{"type":"map","values":"int"}}"#;
    let data = b"\x02\x02b\x00\x01\x00\x02a\x04\x02k\x02\x02k\x04\x00\x00";
    assert_eq!(decode(maps, data).unwrap(), r#"{"a":{"k":2},"b":{}}"#);
}

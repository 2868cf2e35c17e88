//! Dates and times as text in Avro values. The numbers are those of Python's `datetime`.

use crate::{Dates, Decoder, Framed, References, Schema, SchemaFormat, SchemaId};

const DATE: &str = r#"{"type":"int","logicalType":"date"}"#;
const DURATION: &str = r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#;

fn schema(logical: &str) -> String {
    let base = if matches!(logical, "date" | "time-millis") { "int" } else { "long" };
    format!(r#"{{"type":"{base}","logicalType":"{logical}"}}"#)
}

fn encode(schema: &str, json: &str) -> Result<Vec<u8>, String> {
    let schema = Schema::parse(SchemaFormat::Avro, schema, &References::new()).unwrap();
    schema.encode(json, None).map_err(|error| error.0)
}

/// Encodes `json`, and decodes it again.
fn printed(schema: &str, json: &str, dates: Dates) -> String {
    let decoder = Decoder::new(SchemaFormat::Avro, schema, &References::new()).unwrap().with_dates(dates);
    let data = encode(schema, json).unwrap();
    decoder.decode(&Framed { schema: SchemaId::Number(1), indexes: &data, data: None }).unwrap()
}

#[test]
fn every_logical_type_of_time_has_a_text() {
    for (logical, text, number) in [
        ("date", "2026-01-31", 20_484_i64),
        ("date", "0001-01-01", -719_162),
        ("time-millis", "23:59:59.999", 86_399_999),
        ("time-micros", "12:30:00.000001", 45_000_000_001),
        ("timestamp-millis", "2026-01-31T12:30:00Z", 1_769_862_600_000),
        ("timestamp-millis", "1969-12-31T23:59:59.999Z", -1),
        ("timestamp-micros", "9999-12-31T23:59:59.999999Z", 253_402_300_799_999_999),
        ("timestamp-nanos", "2262-04-11T23:47:16.854775807Z", i64::MAX),
        ("local-timestamp-millis", "2026-01-31T12:30:00.250", 1_769_862_600_250),
        ("local-timestamp-micros", "2026-01-31T12:30:00", 1_769_862_600_000_000),
        ("local-timestamp-nanos", "1677-09-21T00:12:43.145224192", i64::MIN),
    ] {
        let json = format!("\"{text}\"");
        assert_eq!(printed(&schema(logical), &json, Dates::Plain), number.to_string());
        assert_eq!(printed(&schema(logical), &number.to_string(), Dates::Iso), json);
    }
    // This text has 12 bytes, like the fixed type.
    let duration = r#""P1M2DT3.004S""#;
    assert_eq!(printed(DURATION, duration, Dates::Plain), r#"{"months":1,"days":2,"millis":3004}"#);
    assert_eq!(printed(DURATION, duration, Dates::Iso), duration);
    assert_eq!(printed(DURATION, r#""0x010000000000000000000000""#, Dates::Iso), r#""P1M""#);
}

#[test]
fn durations_keep_months_and_days_apart() {
    for (text, again) in [
        ("P1Y2M3W4DT5H6M7.5S", "P14M25DT5H6M7.5S"),
        ("P1M", "P1M"),
        ("PT90M", "PT1H30M"),
        ("PT1.5H", "PT1H30M"),
        ("PT10S", "PT10S"),
        ("PT0,001S", "PT0.001S"),
        ("PT4294967.295S", "PT1193H2M47.295S"),
        ("P0D", "PT0S"),
    ] {
        assert_eq!(printed(DURATION, &format!("\"{text}\""), Dates::Iso), format!("\"{again}\""));
    }
    for text in ["P", "PT", "P1DT", "P1S", "PT1D", "P1D1M", "PTS", "1D", "P99999999999D"] {
        assert!(
            encode(DURATION, &format!("\"{text}\"")).unwrap_err().contains("is not a duration"),
            "{text}"
        );
    }
    let aeons = r#"{"months":4294967295,"days":0,"millis":0}"#;
    assert_eq!(printed(DURATION, aeons, Dates::Iso), aeons);
}

#[test]
fn a_number_without_a_text_stays_a_number() {
    for (logical, number) in [
        ("date", "2932897"),
        ("date", "-2147483648"),
        ("time-millis", "-1"),
        ("time-micros", "86400000000"),
        ("timestamp-millis", "9223372036854775807"),
        ("timestamp-seconds", "1"),
    ] {
        assert_eq!(printed(&schema(logical), number, Dates::Iso), number);
    }
}

#[test]
fn a_text_is_a_date_only_if_no_branch_of_a_union_takes_it_as_it_is() {
    let either = format!(r#"[{DATE},"string"]"#);
    let record = |name: &str, of: &str| {
        format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"d","type":{of}}}]}}"#)
    };
    assert_eq!(encode(&either, r#""1970-01-02""#).unwrap(), b"\x02\x141970-01-02");
    let records = format!("[{},{}]", record("A", DATE), record("B", r#""string""#));
    assert_eq!(encode(&records, r#"{"d":"1970-01-02"}"#).unwrap(), b"\x02\x141970-01-02");

    // A date in another field does not change the choice.
    let both = format!(
        r#"["null",{{"type":"record","name":"R","fields":[{{"name":"a","type":{DATE}}},{{"name":"b","type":{either}}}]}}]"#
    );
    let bytes = encode(&both, r#"{"a":"1970-01-02","b":"1970-01-02"}"#).unwrap();
    assert_eq!(bytes, b"\x02\x02\x02\x141970-01-02");

    // The printed date must not turn into a string when it is produced again.
    let named = printed(&either, "1", Dates::Iso);
    assert_eq!(named, r#"{"int":"1970-01-02"}"#);
    assert_eq!(encode(&either, &named), Ok(vec![0, 2]));

    let times = format!(r#"["null",{DATE},{}]"#, schema("timestamp-millis"));
    for json in ["null", r#""2026-01-31""#, r#""2026-01-31T12:30:00Z""#] {
        assert_eq!(printed(&times, json, Dates::Iso), json);
    }
}

#[test]
fn errors_name_the_field_and_the_fix() {
    for (of, json, expected) in [
        (DATE, r#""31.01.2026""#, r#"at: "31.01.2026" is not a date such as 2026-01-31"#),
        (DATE, "true", "at: expected [null, int], found true"),
        (&schema("timestamp-millis"), r#""2026-01-31T12:30""#, "has no time zone; end the time with Z"),
        (&schema("timestamp-millis"), r#""2026-01-31T12:30:00.0001Z""#, "has 3 digits after the seconds"),
        (&schema("timestamp-nanos"), r#""2263-01-01T00:00Z""#, "is outside the range of the type"),
        (&schema("local-timestamp-micros"), r#""2026-01-31T12:30Z""#, "leave the zone out"),
        (DURATION, r#""-P1D""#, "is outside the range of the type"),
        (DURATION, r#""-PT1H""#, "is outside the range of the type"),
        (DURATION, r#""P1M2DT3.004X""#, "is not a duration such as"),
        (DURATION, r#""1 day""#, "is not a duration such as"),
    ] {
        let record =
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"at","type":["null",{of}]}}]}}"#);
        let error = encode(&record, &format!(r#"{{"at":{json}}}"#)).unwrap_err();
        assert!(error.starts_with("at: ") && error.contains(expected), "{error}");
    }
}

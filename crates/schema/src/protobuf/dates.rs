//! Converts between ISO text and Protobuf's JSON for the well-known types of dates, times and durations.
//!
//! Protobuf's JSON has one strict spelling for a `Timestamp`, seconds for a `Duration`, and objects for the
//! messages `Date`, `TimeOfDay` and `DateTime` of `google.type`.

use jiff::SpanRelativeTo;
use jiff::civil::{Date, Time};
use prost_reflect::{Kind, MessageDescriptor};

use crate::error::EncodeError;
use crate::iso::{self, Dates, EPOCH, IsoError};
use crate::json::{Json, Value};

const DATE: &str = "google.type.Date";
const TIME_OF_DAY: &str = "google.type.TimeOfDay";
const DATE_TIME: &str = "google.type.DateTime";
const DATE_FIELDS: [&str; 3] = ["year", "month", "day"];
const TIME_FIELDS: [&str; 4] = ["hours", "minutes", "seconds", "nanos"];

/// Takes the full name of a message type and its JSON, and returns the replacement, if there is one.
type Convert = fn(&str, &Json) -> Result<Option<Value>, IsoError>;

/// Replaces the ISO texts in the JSON of a message with what Protobuf's parser reads.
pub(super) fn from_iso(message: &MessageDescriptor, text: &str) -> Result<String, EncodeError> {
    let mut json = Json::parse(text).map_err(|error| EncodeError(error.to_string()))?;
    replace(message, &mut json, read).map_err(|fault| EncodeError(format!("{}{fault}", message.name())))?;
    Ok(json.compact())
}

/// Returns the JSON of a decoded message with its dates in the wanted form.
pub(super) fn printed(message: &MessageDescriptor, text: String, dates: Dates) -> String {
    let is_imported = |name| message.parent_pool().get_message_by_name(name).is_some();
    if dates == Dates::Plain || ![DATE, TIME_OF_DAY, DATE_TIME].into_iter().any(is_imported) {
        return text;
    }
    // Only a message that is nested too deeply fails to parse.
    let Ok(mut json) = Json::parse(&text) else { return text };
    let result = replace(message, &mut json, |name, json| Ok(print(name, json).map(Value::String)));
    result.map_or(text, |()| json.compact())
}

/// Converts `json` and all messages inside it. An error is the path to the field, followed by the reason.
fn replace(message: &MessageDescriptor, json: &mut Json, convert: Convert) -> Result<(), String> {
    let converted = convert(message.full_name(), json);
    if let Some(value) = converted.map_err(|error| format!(": {} {error}", json.shown()))? {
        json.value = value;
        return Ok(());
    }
    let packed = packed_type(message, json);
    // The fields of a packed message stand beside its `@type`, but a well-known type is under `value`.
    if let Some(packed) = packed.as_ref().filter(|packed| packed.package_name() != "google.protobuf") {
        return replace(packed, json, convert);
    }
    let Value::Object(members) = &mut json.value else { return Ok(()) };
    for (name, member) in members {
        let result = match &packed {
            Some(packed) if name == "value" => replace(packed, member, convert),
            _ => replace_in_field(message, name, member, convert),
        };
        result.map_err(|fault| format!(".{name}{fault}"))?;
    }
    Ok(())
}

fn replace_in_field(
    message: &MessageDescriptor,
    name: &str,
    json: &mut Json,
    convert: Convert,
) -> Result<(), String> {
    let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
    let kind = field.map(|field| field.kind());
    let kind = kind.or_else(|| Some(message.get_extension_by_json_name(name)?.kind()));
    let Some(Kind::Message(inner)) = kind else { return Ok(()) };
    match &mut json.value {
        Value::Array(items) => items.iter_mut().enumerate().try_for_each(|(at, item)| {
            replace(&inner, item, convert).map_err(|fault| format!("[{at}]{fault}"))
        }),
        Value::Object(entries) if inner.is_map_entry() => {
            let Kind::Message(inner) = inner.map_entry_value_field().kind() else { return Ok(()) };
            entries.iter_mut().try_for_each(|(key, item)| {
                replace(&inner, item, convert).map_err(|fault| format!("[{key:?}]{fault}"))
            })
        }
        _ => replace(&inner, json, convert),
    }
}

/// Returns the type of the message in an `Any`.
fn packed_type(message: &MessageDescriptor, json: &Json) -> Option<MessageDescriptor> {
    if message.full_name() != "google.protobuf.Any" {
        return None;
    }
    message.parent_pool().get_message_by_name(json.get("@type")?.as_str()?.rsplit('/').next()?)
}

fn read(name: &str, json: &Json) -> Result<Option<Value>, IsoError> {
    let Some(text) = json.as_str() else { return Ok(None) };
    Ok(Some(match name {
        "google.protobuf.Timestamp" => {
            let in_utc = EPOCH.checked_add(iso::instant(text)?).map_err(|_| IsoError::OutOfRange)?;
            Value::String(iso::date_time_text(in_utc, Some(0)).ok_or(IsoError::OutOfRange)?)
        }
        // Protobuf's own form is `1.5s`.
        "google.protobuf.Duration" if !text.ends_with('s') => {
            let duration = iso::duration(text)?.to_duration(SpanRelativeTo::days_are_24_hours());
            let duration = duration.map_err(|_| IsoError::Months)?;
            let sign = if duration.is_negative() { "-" } else { "" };
            let length = duration.unsigned_abs();
            Value::String(format!("{sign}{}.{:09}s", length.as_secs(), length.subsec_nanos()))
        }
        DATE => Value::Object(date_members(iso::date(text)?)),
        TIME_OF_DAY => Value::Object(time_members(iso::time_of_day(text)?)),
        DATE_TIME => {
            let (time, offset) = iso::date_time(text)?;
            let mut members = [date_members(time.date()), time_members(time.time())].concat();
            let offset = offset.map(|offset| Value::String(format!("{}s", offset.seconds())));
            members.extend(offset.map(|offset| ("utc_offset".to_owned(), offset.into())));
            Value::Object(members)
        }
        _ => return Ok(None),
    }))
}

fn date_members(date: Date) -> Vec<(String, Json)> {
    members(DATE_FIELDS, [date.year().into(), date.month().into(), date.day().into()])
}

fn time_members(time: Time) -> Vec<(String, Json)> {
    members(
        TIME_FIELDS,
        [time.hour().into(), time.minute().into(), time.second().into(), time.subsec_nanosecond()],
    )
}

fn members<const N: usize>(names: [&str; N], numbers: [i32; N]) -> Vec<(String, Json)> {
    let values = numbers.map(|number| Json::from(Value::Number(number.to_string())));
    names.map(str::to_owned).into_iter().zip(values).collect()
}

/// Returns `None` unless a text can hold all of the object. It cannot hold a date without a year, or the name
/// of a time zone.
fn print(name: &str, json: &Json) -> Option<String> {
    let number = |name| json.get(name)?.as_number()?.parse::<i32>().ok();
    let small = |name| i8::try_from(number(name)?).ok();
    let year = || i16::try_from(number("year")?).ok().filter(|year| *year > 0);
    let date = || Date::new(year()?, small("month")?, small("day")?).ok();
    let time = || Time::new(small("hours")?, small("minutes")?, small("seconds")?, number("nanos")?).ok();
    match (name, json.as_object()?.len()) {
        (DATE, 3) => iso::date_text(date()?),
        (TIME_OF_DAY, 4) => Some(iso::time_text(time()?)),
        (DATE_TIME, 7) => iso::date_time_text(date()?.to_datetime(time()?), None),
        (DATE_TIME, 8) => {
            let offset = json.get("utc_offset")?.as_str()?.strip_suffix('s')?.parse().ok()?;
            iso::date_time_text(date()?.to_datetime(time()?), Some(offset))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::{Dates, Decoder, Framed, References, Schema, SchemaFormat, SchemaId};

    const SCHEMA: &str = r#"syntax = "proto2";
        import "google/protobuf/any.proto"; import "google/protobuf/duration.proto";
        import "google/protobuf/timestamp.proto"; import "google/type/date.proto";
        import "google/type/datetime.proto"; import "google/type/timeofday.proto";
        message M {
            optional google.protobuf.Timestamp at = 1; optional google.protobuf.Duration took = 2;
            optional google.type.Date due_day = 3; optional google.type.TimeOfDay time = 4;
            optional google.type.DateTime civil = 5; optional string note = 6;
            optional google.protobuf.Any any = 7; optional Many many = 8;
        }
        message Many { repeated google.type.Date days = 1; map<string, M> by_name = 2; }"#;

    fn printed(json: &str, dates: Dates) -> Result<String, String> {
        let schema = Schema::parse(SchemaFormat::Protobuf, SCHEMA, &References::new()).unwrap();
        let data = schema.encode(json, None).map_err(|error| error.0)?;
        let decoder = Decoder::new(SchemaFormat::Protobuf, SCHEMA, &References::new()).unwrap();
        let framed = Framed { schema: SchemaId::Number(1), indexes: &data, data: None };
        Ok(decoder.with_dates(dates).decode(&framed).unwrap())
    }

    #[test]
    fn iso_text_is_read_for_the_well_known_types() {
        for (json, plain) in [
            (r#"{"at":"2026-01-31 13:30+01"}"#, r#"{"at":"2026-01-31T12:30:00Z"}"#),
            (r#"{"took":"-P1DT0.5S"}"#, r#"{"took":"-86400.500s"}"#),
            (
                r#"{"took":"3s","dueDay":"2026-01-31","note":"2026-01-31"}"#,
                r#"{"took":"3s","due_day":{"year":2026,"month":1,"day":31},"note":"2026-01-31"}"#,
            ),
            (
                r#"{"time":"12:30:01.5"}"#,
                r#"{"time":{"hours":12,"minutes":30,"seconds":1,"nanos":500000000}}"#,
            ),
            (
                r#"{"any":{"@type":"type.googleapis.com/google.protobuf.Duration","value":"PT1M"}}"#,
                r#"{"any":{"@type":"type.googleapis.com/google.protobuf.Duration","value":"60s"}}"#,
            ),
        ] {
            assert_eq!(printed(json, Dates::Plain).as_deref(), Ok(plain));
        }
    }

    #[test]
    fn what_is_printed_as_iso_is_read_again() {
        for json in [
            r#"{"at":"2026-01-31T12:30:00Z","due_day":"2026-01-31","time":"00:00:00"}"#,
            r#"{"civil":"2026-01-31T12:30:00.250"}"#,
            r#"{"civil":"2026-01-31T12:30:00-05:30"}"#,
            r#"{"many":{"days":["2026-01-31"],"by_name":{"a":{"time":"12:30:00"}}}}"#,
            r#"{"any":{"@type":"type.googleapis.com/M","due_day":"2026-01-31"}}"#,
            r#"{"due_day":{"year":0,"month":1,"day":31},"time":{"hours":24,"minutes":0,"seconds":0,"nanos":0}}"#,
            concat!(
                r#"{"civil":{"year":2026,"month":1,"day":31,"hours":0,"minutes":0,"seconds":0,"nanos":0,"#,
                r#""time_zone":{"id":"Europe/Zurich","version":""}}}"#
            ),
        ] {
            assert_eq!(printed(json, Dates::Iso).as_deref(), Ok(json));
        }
    }

    #[test]
    fn errors_name_the_field_and_the_fix() {
        for (json, start) in [
            (r#"{"at":"2026-01-31T12:30:00"}"#, r#"M.at: "2026-01-31T12:30:00" has no time zone"#),
            (r#"{"many":{"days":["2026-01-31","1/2/26"]}}"#, r#"M.many.days[1]: "1/2/26" is not a date"#),
            (r#"{"many":{"byName":{"a":{"took":"P1M"}}}}"#, r#"M.many.byName["a"].took: "P1M" has years"#),
            (r#"{"due_day":"2026-01-31","note":5}"#, "M.note: "),
        ] {
            let error = printed(json, Dates::Plain).unwrap_err();
            assert!(error.starts_with(start), "{error}");
        }
    }
}

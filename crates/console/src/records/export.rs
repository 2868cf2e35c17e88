//! Writes records as the lines of a downloaded file: JSON lines or CSV, with keys and values as displayed.
//!
//! A JSON line also has the bytes wherever they differ from what is displayed, so that `klamm topic produce` can
//! send them again.

use std::sync::LazyLock;

use klamm_client::ConsumedRecord;
use klamm_registry::client::checksum_of_json;
use regex::Regex;
use serde_json::Value;

use crate::html::text::time;
use crate::records::decode::{as_text, fixed_pattern, is_json, one_line, unescaped};
use crate::schemas::{Decoding, Decodings};

/// Finds the start of a formula at each place where a spreadsheet may begin a cell. A spreadsheet that
/// expects semicolons or tabs between cells ignores our quotes, so it also begins a cell after these and
/// after a line end.
static FORMULA: LazyLock<Regex> =
    LazyLock::new(|| fixed_pattern(r#"(^|[;\t\r\n])([\s"&&[^\t\r\n]]*[-+=@－＋＝＠])"#));
static NUMBER: LazyLock<Regex> = LazyLock::new(|| fixed_pattern(r"^-?[0-9]+(\.[0-9]+)?$"));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    JsonLines,
    Csv,
}

/// A key, a value or a part of a header.
enum Content {
    Null,
    /// JSON in one line.
    Json(String),
    Text(String),
    Hex(String),
}

impl Format {
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::JsonLines => "jsonl",
            Self::Csv => "csv",
        }
    }

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::JsonLines => "application/x-ndjson",
            Self::Csv => "text/csv; charset=utf-8",
        }
    }

    /// What precedes the records. Excel reads a file as UTF-8 only if it has a byte-order mark.
    pub(crate) fn start(self) -> &'static str {
        match self {
            Self::JsonLines => "",
            Self::Csv => "\u{feff}time,partition,offset,key,value,headers\r\n",
        }
    }

    /// The function that makes the line of a record.
    pub(crate) fn writer(self) -> fn(&ConsumedRecord, &Decodings) -> String {
        match self {
            Self::JsonLines => json_line,
            Self::Csv => csv_line,
        }
    }

    /// A last line which says that the file lacks records.
    pub(crate) fn note(self, note: &str) -> String {
        match self {
            Self::JsonLines => format!("{{\"incomplete\":{}}}\n", Value::from(note)),
            Self::Csv => format!("{},,,,,\r\n", cell(&format!("Incomplete: {note}"))),
        }
    }
}

impl Content {
    fn of(bytes: Option<&[u8]>, decoding: Option<&Decoding>) -> Self {
        let Some(bytes) = bytes else { return Self::Null };
        match (Decoding::text(decoding), as_text(bytes)) {
            (Some(json), _) => Self::json(json),
            (None, Some(text)) if is_json(text) => Self::json(text),
            (None, _) => Self::plain(Some(bytes)),
        }
    }

    fn json(json: &str) -> Self {
        Self::Json(one_line(&unescaped(json)))
    }

    fn plain(bytes: Option<&[u8]>) -> Self {
        let Some(bytes) = bytes else { return Self::Null };
        as_text(bytes).map_or_else(|| Self::Hex(hex::encode(bytes)), |text| Self::Text(text.to_owned()))
    }

    /// The members of a JSON object, with the names that `klamm topic consume` uses.
    fn members(self, name: &str) -> String {
        match self {
            Self::Null => format!("\"{name}\":null"),
            Self::Json(json) => format!("\"{name}\":{json}"),
            Self::Text(text) => format!("\"{name}\":{}", Value::from(text)),
            Self::Hex(hex) => format!("\"{name}\":\"{hex}\",\"{name}_encoding\":\"hex\""),
        }
    }

    fn text(self) -> String {
        match self {
            Self::Null => String::new(),
            Self::Json(text) | Self::Text(text) => text,
            Self::Hex(hex) => format!("0x{hex}"),
        }
    }
}

fn json_line(record: &ConsumedRecord, decodings: &Decodings) -> String {
    let part = |name: &str, bytes: Option<&[u8]>, decoding: Option<&Decoding>| {
        let content = Content::of(bytes, decoding);
        let is_exact = Decoding::text(decoding).is_none()
            && !matches!(&content, Content::Json(json) if Some(json.as_bytes()) != bytes);
        let mut members = content.members(name);
        if !is_exact {
            members.push_str(&format!(",\"{name}_hex\":\"{}\"", hex::encode(bytes.unwrap_or_default())));
        }
        if let Some(parsed) = Decoding::text(decoding).and_then(|json| json.parse().ok()) {
            members.push_str(&format!(",\"{name}_checksum\":\"{}\"", checksum_of_json(&parsed)));
        }
        if let Some(warning) = decoding.and_then(|decoding| decoding.warning.as_deref()) {
            members.push_str(&format!(",\"{name}_warning\":{}", Value::from(warning)));
        }
        let decoding = decoding.filter(|decoding| decoding.json.is_ok());
        if let Some(guid) = decoding.and_then(|decoding| decoding.guid.as_deref()) {
            members.push_str(&format!(",\"{name}_schema_guid\":{}", Value::from(guid)));
        }
        match decoding.map(|decoding| decoding.schema) {
            Some(id @ klamm_schema::SchemaId::Number(_)) => format!("{members},\"{name}_schema_id\":{id}"),
            Some(guid) => format!("{members},\"{name}_schema_id\":\"{guid}\""),
            None => members,
        }
    };
    let headers = record.headers.iter().map(|(name, value)| {
        let name = Content::plain(Some(name)).members("key");
        format!("{{{name},{}}}", Content::plain(value.as_deref()).members("value"))
    });
    format!(
        "{{\"topic\":\"{}\",\"partition\":{},\"offset\":{},\"timestamp_ms\":{},{},{},\"headers\":[{}]}}\n",
        record.partition.topic,
        record.partition.partition,
        record.offset,
        record.timestamp.0,
        part("key", record.key.as_deref(), decodings.key.as_ref()),
        part("value", record.value.as_deref(), decodings.value.as_ref()),
        headers.collect::<Vec<_>>().join(","),
    )
}

fn csv_line(record: &ConsumedRecord, decodings: &Decodings) -> String {
    let headers = record.headers.iter().map(|(name, value)| {
        format!("{}: {}", Content::plain(Some(name)).text(), Content::plain(value.as_deref()).text())
    });
    format!(
        "{},{},{},{},{},{}\r\n",
        time(record.timestamp),
        record.partition.partition,
        record.offset,
        cell(&Content::of(record.key.as_deref(), decodings.key.as_ref()).text()),
        cell(&Content::of(record.value.as_deref(), decodings.value.as_ref()).text()),
        cell(&headers.collect::<Vec<_>>().join("\n")),
    )
}

/// Quotes a text, and puts an apostrophe before what a spreadsheet would run as a formula.
fn cell(text: &str) -> String {
    let harmless = if NUMBER.is_match(text) { text.into() } else { FORMULA.replace_all(text, "$1'$2") };
    format!("\"{}\"", harmless.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::fixtures::{avro, record};

    #[test]
    fn no_cell_is_a_formula() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("-1+1", "'-1+1"),
            ("  +1", "'  +1"),
            ("\t=1", "\t'=1"),
            ("＝1", "'＝1"),
            ("a;=1\r\n=2", "a;'=1\r\n'=2"),
            ("a;\"=1", "a;'\"\"=1"),
            ("-12.5", "-12.5"),
            ("a=\"b\", -c", "a=\"\"b\"\", -c"),
        ] {
            assert_eq!(cell(text), format!("\"{expected}\""));
        }
    }

    #[test]
    fn a_line_has_the_record_as_displayed() {
        let value = b"{\r\n \"id\": 9007199254740993,\r\"name\": \"M\\u00fcller\"\n}";
        let plain = record(Some(&[0xff, 0]), Some(value), &[("app", b"a\"b"), ("=x", &[0xfe])]);
        assert_eq!(
            json_line(&plain, &Decodings::default()).replace('"', "'").replace(&hex::encode(value), "BYTES"),
            "{'topic':'orders','partition':0,'offset':7,'timestamp_ms':129600000,'key':'ff00','key_encoding':'hex',\
             'value':{ 'id': 9007199254740993, 'name': 'Müller' },'value_hex':'BYTES',\
             'headers':[{'key':'app','value':'a\\'b'},{'key':'=x','value':'fe','value_encoding':'hex'}]}\n"
        );
        let framed = record(None, Some(b"\0\0\0\0\x07\x02"), &[("app", b"shop"), ("=x", &[0xfe])]);
        let decodings = Decodings { key: None, value: avro(r#"{"id":1}"#) };
        let checksum = checksum_of_json(&serde_json::json!({"id": 1}));
        let line = json_line(&framed, &decodings).replace(&checksum, "SUM");
        assert!(
            line.contains(
                r#""key":null,"value":{"id":1},"value_hex":"000000000702","value_checksum":"SUM","#
            ),
            "{line}"
        );
        assert!(line.contains(r#""value_schema_guid":"f7","value_schema_id":7,"#), "{line}");
        assert_eq!(
            csv_line(&framed, &decodings),
            "1970-01-02 12:00:00.000,0,7,\"\",\"{\"\"id\"\":1}\",\"app: shop\n'=x: 0xfe\"\r\n"
        );
    }
}

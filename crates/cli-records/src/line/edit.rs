//! Decides what to send for a key or value that a JSON line has twice: as bytes, and decoded by its schema.
//!
//! A checksum shows whether the JSON was edited; lines of release 0.4.0 have none. Where that leaves a doubt, the
//! bytes are decoded again and compared with the JSON.

use bytes::Bytes;
use klamm_registry::client::checksum_of_json;
use klamm_schema::{Framed, Header, RecordPart};
use serde_json::Value;

use crate::json_text::{members, merge};
use crate::line::LineError;

/// The decoded JSON of a key or value, as a line has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DecodedField {
    pub(crate) part: RecordPart,
    pub(crate) json: Bytes,
    pub(crate) checksum: Option<String>,
    /// The checksum after a tool such as `jq` has rounded its long integers.
    pub(crate) rounded_checksum: Option<String>,
    /// Whether the line calls it `key` or `value`, as a download does. Only there does null mean a null key or value.
    pub(crate) is_content: bool,
    /// Whether `--schema` or `--key-schema` will encode this part.
    pub(crate) is_encoded: bool,
}

/// What is sent.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Choice {
    /// The bytes, as if the line had no decoded JSON.
    Bytes,
    /// This JSON, once it is encoded.
    Json(Bytes),
    Null,
}

/// `json` as a tool writes it that keeps numbers as doubles.
pub(crate) fn rounded(json: Value) -> Value {
    match json {
        Value::Array(items) => items.into_iter().map(rounded).collect(),
        Value::Object(members) => members.into_iter().map(|(name, member)| (name, rounded(member))).collect(),
        Value::Number(number) => number.as_f64().into(),
        other => other,
    }
}

fn checksum(json: &[u8]) -> Option<String> {
    serde_json::from_slice(json).ok().map(|json| checksum_of_json(&json))
}

impl DecodedField {
    pub(crate) fn name(&self) -> &'static str {
        if self.part == RecordPart::Key { "key" } else { "value" }
    }

    fn fails_checksum(&self, json: &[u8]) -> bool {
        self.checksum.is_some() && self.checksum != checksum(json)
    }

    fn is_edited(&self) -> bool {
        self.fails_checksum(&self.json) && self.rounded_checksum != checksum(&self.json)
    }

    fn equals(&self, json: &[u8]) -> bool {
        merge(&self.json, json, &mut false) == json
    }

    /// Whether [`Self::choose`] needs the bytes decoded.
    pub(crate) fn needs_readings(&self) -> bool {
        self.is_encoded || self.checksum != checksum(&self.json)
    }

    /// `readings` has `bytes` decoded in each date format; a reading is empty if they do not fit their schema. They may
    /// be missing or wrong, since the line may come from a cluster with another registry.
    pub(crate) fn choose(
        &self,
        bytes: Option<&[u8]>,
        headers: &[Header],
        readings: &[Bytes],
        warnings: &mut Vec<String>,
    ) -> Result<Choice, LineError> {
        let originals = readings.iter().filter(|json| !self.fails_checksum(json) || self.equals(json));
        let original = originals.filter(|json| !json.is_empty()).min_by_key(|json| !self.equals(json));
        let has_id = |headers| bytes.is_some_and(|bytes| Framed::find(self.part, bytes, headers).is_some());
        // With the schema id in a header, any bytes may be encoded data, even some that are valid JSON.
        let is_new_json = |bytes| {
            let is_other_data = !readings.is_empty() && !readings.iter().any(|json| self.is_original(json));
            members(bytes).is_some() || (is_other_data && checksum(bytes).is_some())
        };
        let edited = match bytes {
            // With JSON Schema, an edited object may follow the schema id.
            Some(bytes) if has_id(&[]) => readings
                .iter()
                .find(|json| json.starts_with(b"{") && bytes.ends_with(json) && self.fails_checksum(json))
                .cloned(),
            Some(bytes) if self.checksum.is_some() && !self.fails_checksum(bytes) => None,
            Some(bytes) if has_id(headers) && !is_new_json(bytes) => None,
            _ => Some(Bytes::copy_from_slice(bytes.unwrap_or(b"null"))),
        };
        match edited {
            None => self.choose_by_json(original, warnings),
            Some(json) if self.is_edited() && !self.equals(&json) => {
                Err(LineError::ConflictingEdits(self.name()))
            }
            Some(json) if has_id(&[]) && self.is_encoded => Ok(Choice::Json(json)),
            Some(_) => Ok(Choice::Bytes),
        }
    }

    /// Whether `reading` is what was printed for `bytes`. An object after the id of a JSON Schema may have been edited.
    pub(crate) fn agrees_with(&self, bytes: &[u8], reading: &[u8]) -> bool {
        self.is_original(reading) || (reading.starts_with(b"{") && bytes.ends_with(reading))
    }

    /// Whether `reading` is known to be what was printed.
    fn is_original(&self, reading: &[u8]) -> bool {
        self.equals(reading) || (self.checksum.is_some() && !self.fails_checksum(reading))
    }

    /// Chooses for bytes that are not known to be edited. `original` is their reading, if it fits the line.
    fn choose_by_json(
        &self,
        original: Option<&Bytes>,
        warnings: &mut Vec<String>,
    ) -> Result<Choice, LineError> {
        let name = self.name();
        let mut rounded = false;
        let merged = original.map(|original| Bytes::from(merge(&self.json, original, &mut rounded)));
        let is_edited = if original.is_some() { merged.as_ref() != original } else { self.is_edited() };
        if is_edited && self.is_content && self.json == "null" {
            return Ok(Choice::Null);
        }
        let is_doubtful = match original {
            Some(_) => is_edited && self.checksum.is_none(),
            None if is_edited && !self.is_encoded => return Err(LineError::DecodedEdited(name)),
            None => self.is_encoded || self.checksum.is_none(),
        };
        let (choice, sent) = match merged {
            // A deliberate edit to exactly the rounded number looks the same as rounding.
            _ if self.is_encoded => (Choice::Json(self.json.clone()), "the JSON is sent as written"),
            Some(merged) if is_edited && !is_doubtful => (
                Choice::Json(merged),
                "its original digits are sent, unless its array has another length now",
            ),
            _ => (Choice::Bytes, "the bytes are sent, unless you add --schema or --key-schema"),
        };
        if is_doubtful {
            warnings.push(format!("has a {name} whose bytes and decoded JSON may differ; {sent}"));
        } else if rounded {
            warnings.push(format!("has a {name} with a long number that jq may have rounded; {sent}"));
        }
        Ok(choice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: &[u8] = b"\0\0\0\0\x07\x06Ulm";
    const ULM: &str = r#"{"city":"Ulm"}"#;
    const GRAZ: &str = r#"{"city":"Graz"}"#;

    /// The field as releases 0.4.0, 0.5.0 and 0.6.0 write it for `original`, with `json` in its place.
    fn of_releases(original: &str, json: &'static str, is_encoded: bool) -> [DecodedField; 3] {
        [4, 5, 6].map(|release| DecodedField {
            part: RecordPart::Value,
            json: json.into(),
            checksum: checksum(original.as_bytes()).filter(|_| release >= 5),
            rounded_checksum: (release >= 6).then(|| checksum_of_json(&rounded(original.parse().unwrap()))),
            is_content: false,
            is_encoded,
        })
    }

    /// The choice, and whether it comes with a warning.
    fn chosen(
        field: &DecodedField,
        bytes: Option<&[u8]>,
        reading: Option<&'static str>,
    ) -> Result<(Choice, bool), LineError> {
        let readings = Vec::from_iter(reading.filter(|_| field.needs_readings()).map(Bytes::from));
        let mut warnings = Vec::new();
        Ok((field.choose(bytes, &[], &readings, &mut warnings)?, !warnings.is_empty()))
    }

    #[test]
    fn an_edit_of_either_field_is_sent() {
        for is_encoded in [false, true] {
            for field in of_releases(ULM, ULM, is_encoded) {
                assert_eq!(chosen(&field, None, None), Ok((Choice::Bytes, false)));
                assert_eq!(chosen(&field, Some(GRAZ.as_bytes()), None), Ok((Choice::Bytes, false)));
            }
            for field in of_releases(ULM, "null", is_encoded) {
                assert_ne!(chosen(&field, Some(BYTES), Some(ULM)).unwrap().0, Choice::Null);
                let of_download = DecodedField { is_content: true, ..field };
                assert_eq!(chosen(&of_download, Some(BYTES), Some(ULM)), Ok((Choice::Null, false)));
            }
            for field in &of_releases(ULM, GRAZ, is_encoded)[1..] {
                assert_eq!(chosen(field, Some(BYTES), Some(ULM)), Ok((Choice::Json(GRAZ.into()), false)));
                assert_eq!(chosen(field, Some(GRAZ.as_bytes()), None), Ok((Choice::Bytes, false)));
                assert_eq!(chosen(field, None, None), Err(LineError::ConflictingEdits("value")));
            }
        }
        let [.., field] = of_releases(ULM, ULM, true);
        let of_json_schema = [&BYTES[..5], GRAZ.as_bytes()].concat();
        assert_eq!(chosen(&field, Some(&of_json_schema), Some(GRAZ)), Ok((Choice::Json(GRAZ.into()), false)));
    }

    #[test]
    fn an_edit_to_a_scalar_is_sent_if_the_schema_id_is_in_a_header() {
        let id = [&[1][..], &[7; 16]].concat();
        let headers = [(Bytes::from("__value_schema_id"), Some(Bytes::from(id)))];
        for field in of_releases("25", "25", true) {
            let choose = |bytes: &[u8], readings: &[Bytes]| {
                field.choose(Some(bytes), &headers, readings, &mut Vec::new()).unwrap()
            };
            // The Avro int 25 is the byte of the JSON text 2.
            assert_eq!(choose(b"2", &["25".into()]), Choice::Json("25".into()));
            assert_eq!(choose(b"2", &[]), Choice::Json("25".into()));
            assert_eq!(choose(b"4", &["26".into()]), Choice::Bytes);
            assert_eq!(choose(b"26", &[Bytes::new()]), Choice::Bytes);
        }
    }

    #[test]
    fn a_long_number_hides_no_edit() {
        let original = r#"{"city":"Ulm","id":1234567890123456789}"#;
        for field in &of_releases(original, r#"{"city":"Graz","id":1234567890123456800}"#, false)[1..] {
            assert_eq!(chosen(field, Some(BYTES), None), Err(LineError::DecodedEdited("value")));
            assert_eq!(chosen(field, None, None), Err(LineError::ConflictingEdits("value")));
        }
    }

    #[test]
    fn another_registry_changes_no_record_and_hides_no_edit() {
        let foreign = Some(r#"{"name":"Ulm"}"#);
        for field in of_releases(ULM, ULM, true) {
            for reading in [foreign, Some(GRAZ)] {
                assert_eq!(chosen(&field, Some(BYTES), reading), Ok((Choice::Json(ULM.into()), true)));
            }
        }
        // The Avro int 25 is the byte of the JSON text 2.
        for field in of_releases("25", "25", true) {
            assert_eq!(
                chosen(&field, Some(b"\0\0\0\0\x072"), Some("2")).unwrap().0,
                Choice::Json("25".into())
            );
        }
        let [oldest, _, newest] = of_releases(ULM, GRAZ, false);
        assert_eq!(chosen(&oldest, Some(BYTES), foreign), Ok((Choice::Bytes, true)));
        assert_eq!(chosen(&newest, Some(BYTES), foreign), Err(LineError::DecodedEdited("value")));
    }

    #[test]
    fn what_jq_rewrites_is_not_an_edit() {
        let original = r#"{"id":1234567890123456789,"a":[1.0,100000000000000000,"\u00e9"]}"#;
        let rewritten = r#"{"a":[1,1e+17,"é"],"id":1234567890123456800}"#;
        for field in of_releases(original, rewritten, false) {
            assert_eq!(chosen(&field, Some(BYTES), Some(original)), Ok((Choice::Bytes, true)));
        }
        let [oldest, _, newest] = of_releases(original, rewritten, false);
        for field in [oldest, newest] {
            assert_eq!(chosen(&field, Some(BYTES), None).unwrap().0, Choice::Bytes);
            assert_eq!(chosen(&field, None, None).unwrap().0, Choice::Bytes);
        }
        let edited = r#"{"id":1234567890123456800,"a":[]}"#;
        for (is_encoded, sent) in [(false, r#"{"id":1234567890123456789,"a":[]}"#), (true, edited)] {
            for field in &of_releases(original, edited, is_encoded)[1..] {
                assert_eq!(chosen(field, Some(BYTES), Some(original)), Ok((Choice::Json(sent.into()), true)));
            }
        }
    }
}

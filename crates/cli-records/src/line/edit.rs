//! Decides what to send for a key or value that a JSON line has twice: as bytes, and decoded by its schema.
//!
//! Checksums show which of the two was edited. Lines of release 0.5.0 have one only for the JSON, and older
//! lines have none. Where they leave a doubt, the bytes are decoded again and compared with the JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_registry::client::checksum_of_json;
use klamm_schema::{Framed, Header, RecordPart};

use crate::json_text::{has_long_number, members, merge};
use crate::line::LineError;

/// The decoded JSON of a key or value, as a line has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DecodedField {
    pub(crate) part: RecordPart,
    pub(crate) json: Bytes,
    pub(crate) checksum: Option<String>,
    pub(crate) bytes_checksum: Option<String>,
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

pub(crate) fn checksum_of_bytes(bytes: Option<&[u8]>) -> String {
    checksum_of_json(&bytes.map(|bytes| STANDARD.encode(bytes)).into())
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

    fn may_be_rounded(&self) -> bool {
        serde_json::from_slice(&self.json).is_ok_and(|json| has_long_number(&json))
    }

    fn equals(&self, json: &[u8]) -> bool {
        merge(&self.json, json, &mut Vec::new()) == json
    }

    /// Whether [`Self::choose`] needs the bytes decoded. A plain copy of records needs no registry.
    pub(crate) fn needs_readings(&self) -> bool {
        self.is_encoded || self.checksum != checksum(&self.json) || self.may_be_rounded()
    }

    /// `readings` has `bytes` decoded in each date format. They may be missing or wrong, since the line may come
    /// from a cluster with another registry.
    pub(crate) fn choose(
        &self,
        bytes: Option<&[u8]>,
        headers: &[Header],
        readings: &[Bytes],
        warnings: &mut Vec<String>,
    ) -> Result<Choice, LineError> {
        // With the schema id in a header, any bytes look framed.
        let is_framed = bytes.is_some_and(|bytes| {
            Framed::find(self.part, bytes, headers).is_some() && members(bytes).is_none()
        });
        let are_bytes_edited = match &self.bytes_checksum {
            Some(original) => *original != checksum_of_bytes(bytes),
            None => !is_framed && (self.checksum.is_none() || bytes.and_then(checksum) != self.checksum),
        };
        if !are_bytes_edited {
            return self.choose_by_json(readings, warnings);
        }
        let name = self.name();
        let do_agree = self.equals(bytes.unwrap_or(b"null")) || readings.iter().any(|json| self.equals(json));
        if self.fails_checksum(&self.json) && !do_agree {
            if !self.may_be_rounded() {
                return Err(LineError::ConflictingEdits(name));
            }
            warnings.push(format!("has an edited {name}, which is sent; its decoded {name} was rounded or edited too, and is ignored"));
        }
        if self.is_encoded && is_framed && bytes.and_then(checksum).is_none() {
            return readings.first().cloned().map(Choice::Json).ok_or(LineError::BytesEdited(name));
        }
        Ok(Choice::Bytes)
    }

    /// Chooses for bytes that are not known to be edited.
    fn choose_by_json(&self, readings: &[Bytes], warnings: &mut Vec<String>) -> Result<Choice, LineError> {
        let name = self.name();
        let originals = readings.iter().filter(|json| !self.fails_checksum(json));
        let original = originals.min_by_key(|json| !self.equals(json));
        let json = original
            .map_or_else(|| self.json.clone(), |original| merge(&self.json, original, warnings).into());
        let is_edited = original.map_or_else(|| self.fails_checksum(&json), |original| *original != json);
        if is_edited && json == "null" {
            warnings.push(format!("has a decoded {name} that was set to null, so a null {name} is sent"));
            return Ok(Choice::Null);
        }
        let is_doubtful = match original {
            Some(_) => is_edited && self.checksum.is_none(),
            None if is_edited && self.may_be_rounded() => true,
            None if is_edited && !self.is_encoded => return Err(LineError::DecodedEdited(name)),
            None if self.is_encoded => self.bytes_checksum.is_none(),
            None => self.checksum.is_none(),
        };
        let sends_json = self.is_encoded || (is_edited && !is_doubtful);
        if is_doubtful {
            let sent = if sends_json {
                "the JSON is sent"
            } else {
                "the bytes are sent, unless you add --schema or --key-schema"
            };
            warnings.push(format!("has a {name} whose bytes and decoded JSON may differ; {sent}"));
        }
        Ok(if sends_json { Choice::Json(json) } else { Choice::Bytes })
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
            bytes_checksum: (release >= 6).then(|| checksum_of_bytes(Some(BYTES))),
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
                assert_eq!(chosen(&field, Some(BYTES), Some(ULM)), Ok((Choice::Null, true)));
            }
            for field in &of_releases(ULM, GRAZ, is_encoded)[1..] {
                assert_eq!(chosen(field, Some(BYTES), Some(ULM)), Ok((Choice::Json(GRAZ.into()), false)));
                assert_eq!(chosen(field, Some(GRAZ.as_bytes()), None), Ok((Choice::Bytes, false)));
                assert_eq!(chosen(field, None, None), Err(LineError::ConflictingEdits("value")));
            }
        }
        let [.., field] = of_releases(ULM, ULM, true);
        assert_eq!(
            chosen(&field, Some(b"\0\0\0\0\x07\x08Graz"), Some(GRAZ)),
            Ok((Choice::Json(GRAZ.into()), false))
        );
    }

    #[test]
    fn another_registry_changes_no_record_and_hides_no_edit() {
        let foreign = Some(r#"{"name":"Ulm"}"#);
        for field in of_releases(ULM, ULM, true) {
            assert_eq!(chosen(&field, Some(BYTES), foreign).unwrap().0, Choice::Json(ULM.into()));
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
            assert_eq!(chosen(&field, Some(BYTES), None), Ok((Choice::Bytes, true)));
            assert_eq!(chosen(&field, None, None).unwrap().0, Choice::Bytes);
        }
        for (json, sent) in [
            (rewritten, original),
            (r#"{"id":1234567890123456800,"a":[]}"#, r#"{"id":1234567890123456789,"a":[]}"#),
            (r#"{"id":1234567890123456790}"#, r#"{"id":1234567890123456790}"#),
        ] {
            for field in of_releases(original, json, true) {
                assert_eq!(chosen(&field, Some(BYTES), Some(original)).unwrap().0, Choice::Json(sent.into()));
            }
        }
    }
}

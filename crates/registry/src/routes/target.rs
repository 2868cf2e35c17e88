//! Splits the path of a request into its context and its decoded segments.

use crate::state::{Name, RegistryError};

/// A decoded path. It is split before it is decoded, so a subject can have `%2F` in its name.
pub(super) struct Target {
    /// The context, if the path starts with `/contexts/NAME/`.
    pub context: Option<Name>,
    /// The segments after the context.
    segments: Vec<String>,
}

impl Target {
    pub(super) fn parse(path: &str) -> Result<Self, RegistryError> {
        let segments = path.trim_matches('/').split_terminator('/').map(decode).collect::<Option<Vec<_>>>();
        let mut segments = segments.ok_or_else(|| RegistryError::new(400, "The path is not UTF-8"))?;
        let mut context = None;
        if segments.len() > 2 && segments[0] == "contexts" {
            context = Some(Name::of_context(&segments[1]));
            segments.drain(..2);
        }
        Ok(Self { context, segments })
    }

    pub(super) fn segments(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }
}

/// Decodes `%XX` escapes. A `%` without two hexadecimal digits after it stands for itself.
fn decode(segment: &str) -> Option<String> {
    let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
    let mut bytes = Vec::with_capacity(segment.len());
    let mut rest = segment.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        if let (b'%', [high, low, after @ ..]) = (*first, tail)
            && let (Some(high), Some(low)) = (digit(*high), digit(*low))
        {
            bytes.push(high * 16 + low);
            rest = after;
        } else {
            bytes.push(*first);
        }
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use axum::http::Method;

    use super::*;
    use crate::routes::is_change;

    #[test]
    fn a_path_is_split_before_it_is_decoded() {
        let target = Target::parse("/contexts/.test/subjects/a%2Fb%25+%C3%A4%zz%/versions/").unwrap();
        assert_eq!(target.segments(), ["subjects", "a/b%+ä%zz%", "versions"]);
        assert_eq!(target.context, Some(Name::new(":.test:")));
        assert!(Target::parse("/").unwrap().segments().is_empty());
        assert!(Target::parse("/subjects/%ff").is_err());
    }

    #[test]
    fn look_ups_and_checks_are_not_changes() {
        for (method, path, expected) in [
            (Method::POST, "/subjects/s/versions", true),
            (Method::POST, "/contexts/c/subjects/s/versions/1/tags", true),
            (Method::PUT, "/config", true),
            (Method::DELETE, "/contexts/c", true),
            (Method::DELETE, "/subjects/s/versions/1", true),
            (Method::POST, "/subjects/versions", false),
            (Method::POST, "/compatibility/subjects/s/versions", false),
            (Method::GET, "/subjects/s/versions", false),
        ] {
            assert_eq!(is_change(&method, path), expected, "{method} {path}");
        }
    }
}

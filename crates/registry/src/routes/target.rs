//! Splits the path of a request into its context and its decoded segments.

use percent_encoding::percent_decode_str;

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
        let decode = |segment| Some(percent_decode_str(segment).decode_utf8().ok()?.into_owned());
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

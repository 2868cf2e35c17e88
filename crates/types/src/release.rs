//! The release that a node runs.
//!
//! A node lists its release among its supported features, as a name without levels. During a rolling upgrade, an
//! older controller stores that list unchanged, while it would drop a field that it does not know.

const FEATURE_PREFIX: &str = "klamm.release.";

/// A version such as 0.6.0. A newer release is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
#[display("{}.{}.{}", _0[0], _0[1], _0[2])]
pub struct Release([u32; 3]);

impl Release {
    pub const V0_6: Self = Self([0, 6, 0]);
    pub const V0_7: Self = Self([0, 7, 0]);

    /// Parses `MAJOR.MINOR.PATCH`, and ignores a suffix such as `-rc.1`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self([numbers.next()??, numbers.next()??, numbers.next()??]))
    }

    /// The release of a Klamm node that supports the features with these names; `None` before 0.6.0.
    pub fn from_features<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        names.into_iter().find_map(|name| Self::parse(name.strip_prefix(FEATURE_PREFIX)?))
    }

    /// The feature name that identifies this binary's release.
    pub fn own_feature_name() -> String {
        format!("{FEATURE_PREFIX}{}", env!("CARGO_PKG_VERSION"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_known_by_its_name() {
        let release =
            |names: &[&str]| Release::from_features(names.iter().copied()).map(|one| one.to_string());
        assert_eq!(release(&["klamm.acl.version", "klamm.deletion.version"]), None);
        assert_eq!(release(&["klamm.acl.version", "klamm.release.0.10.2-rc.1"]).unwrap(), "0.10.2");
        assert_eq!(release(&[&Release::own_feature_name()]).unwrap(), env!("CARGO_PKG_VERSION"));
        assert_eq!(release(&["klamm.release.1.x"]), None);
    }
}

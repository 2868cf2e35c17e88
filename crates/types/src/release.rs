//! The release that a node runs.
//!
//! A node lists its release among its supported features, as a name without levels. During a rolling upgrade, an
//! older controller stores that list unchanged, while it would drop a field that it does not know.

use std::fmt;

const FEATURE_PREFIX: &str = "klamm.release.";

/// Releases up to 0.5.0 do not name themselves, but each one added a feature.
const FIRST_FEATURES: [(&str, Release); 5] = [
    ("metadata.version", Release([0, 1, 0])),
    ("transaction.version", Release([0, 2, 0])),
    ("share.version", Release([0, 3, 0])),
    ("klamm.deletion.version", Release([0, 4, 0])),
    ("klamm.acl.version", Release([0, 5, 0])),
];

/// A version such as 0.6.0. A newer release is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Release([u32; 3]);

impl Release {
    pub const V0_6: Self = Self([0, 6, 0]);
    pub const V0_7: Self = Self([0, 7, 0]);

    /// Parses `MAJOR.MINOR.PATCH`, and ignores a suffix such as `-rc.1`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self([numbers.next()??, numbers.next()??, numbers.next()??]))
    }

    /// The release of a Klamm node that supports the features with these names.
    pub fn from_features<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let release = |name: &str| match name.strip_prefix(FEATURE_PREFIX) {
            Some(version) => Self::parse(version),
            None => FIRST_FEATURES.iter().find(|(first, _)| *first == name).map(|(_, release)| *release),
        };
        names.into_iter().filter_map(release).max()
    }

    /// The feature name that identifies this binary's release.
    pub fn own_feature_name() -> String {
        format!("{FEATURE_PREFIX}{}", env!("CARGO_PKG_VERSION"))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_known_by_its_name_or_by_its_newest_feature() {
        let release =
            |names: &[&str]| Release::from_features(names.iter().copied()).map(|one| one.to_string());
        assert_eq!(release(&["klamm.deletion.version", "share.version"]).unwrap(), "0.4.0");
        assert_eq!(release(&["klamm.acl.version", "klamm.deletion.version"]).unwrap(), "0.5.0");
        assert_eq!(release(&["klamm.acl.version", "klamm.release.0.10.2-rc.1"]).unwrap(), "0.10.2");
        assert_eq!(release(&[&Release::own_feature_name()]).unwrap(), env!("CARGO_PKG_VERSION"));
        assert_eq!(release(&["klamm.release.1.x"]), None);
    }
}

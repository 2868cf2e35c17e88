//! The policy and the result of a compatibility check, shared by all formats. The *writer* is the schema with
//! which data was written, and the *reader* is the one with which it is to be read.

use std::fmt;

use crate::limits::COMPARISONS_MAX;

/// The `compatibilityPolicy` of a registry. It affects only JSON Schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    /// Optional properties may be added to and removed from open objects.
    Lenient,
}

/// One reason why a reader's schema cannot read all data of a writer's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The kind of difference, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// The path to the field. It is empty if the schemas differ as a whole.
    pub path: String,
    /// An explanation for people, which calls the two schemas "reader" and "writer".
    pub description: String,
}

impl Incompatibility {
    /// The result of a check that reached [`COMPARISONS_MAX`].
    pub(crate) fn too_complex() -> Self {
        let description = format!(
            "comparing the reader's schema with the writer's takes more than {COMPARISONS_MAX} steps"
        );
        Self { kind: "TOO_COMPLEX", path: String::new(), description }
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        write!(f, "{} ({})", self.description, self.kind)
    }
}

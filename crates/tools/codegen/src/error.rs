//! Errors between a published schema and the generated code.

use std::path::PathBuf;

/// A schema that is not understood, or a file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// A version range that is none of `N`, `N-M`, `N+`, `none`.
    #[error("bad version range `{text}`")]
    BadVersions {
        /// The range as written.
        text: String,
    },
    /// A type that is neither a known scalar nor a structure's name.
    #[error("unknown type `{text}`")]
    UnknownType {
        /// The type as written.
        text: String,
    },
    /// A field of a structure type without a definition.
    #[error("{message}: no structure {name}")]
    UnknownStruct {
        message: String,
        /// The missing structure.
        name: String,
    },
    /// A line of a listing that is not understood.
    #[error("{file}:{line}: {problem}: `{text}`")]
    BadLine {
        /// The listing.
        file: String,
        /// The line, counted from 1.
        line: usize,
        problem: &'static str,
        /// The line itself.
        text: String,
    },
    /// A property of a message in the published JSON that is missing or of another type than expected.
    #[error("{message}: property `{property}` is missing or unexpected")]
    BadProperty {
        /// The message or its file.
        message: String,
        property: &'static str,
    },
    /// A field that no Rust code is generated for.
    #[error("{message}.{field}: {problem}")]
    Unsupported {
        message: String,
        field: String,
        /// The unsupported property.
        problem: &'static str,
    },
    /// `unzip` is missing, or cannot read the schemas in the archive.
    #[error("unzip {}: {problem}", jar.display())]
    Unzip { jar: PathBuf, problem: String },
    /// JSON that does not parse.
    #[error("{file}: {source}")]
    BadJson { file: String, source: serde_json::Error },
    /// A file that cannot be read or written.
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// rustfmt is missing or failed.
    #[error("rustfmt: {problem}")]
    Rustfmt {
        /// Its error output.
        problem: String,
    },
    /// Committed code that differs from a fresh generation.
    #[error("not as generated: {}; run `cargo xtask codegen`", files.join(", "))]
    Stale {
        /// The names of the files.
        files: Vec<String>,
    },
}

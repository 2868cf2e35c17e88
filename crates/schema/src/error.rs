//! Errors of schemas, and of the data that they describe.

use std::fmt;

use crate::budget::Limit;

/// A place in a text. Lines and columns count from 1; columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("line {line}, column {column}")]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    pub(crate) const START: Self = Self { line: 1, column: 1 };

    /// The position of the byte `offset` of `text`.
    pub(crate) fn at(text: &str, offset: usize) -> Self {
        Self::START.after(&text.as_bytes()[..offset.min(text.len())])
    }

    /// The position that follows `bytes` of UTF-8, if they begin here.
    pub(crate) fn after(mut self, bytes: &[u8]) -> Self {
        for byte in bytes {
            match byte {
                b'\n' => self = Self { line: self.line + 1, column: 1 },
                0x80..0xc0 => {}
                _ => self.column += 1,
            }
        }
        self
    }
}

/// Why a text is not accepted as a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSchema {
    pub message: String,
    pub position: Option<Position>,
    /// Whether the text, or the texts of its references, exceed the limit on size.
    pub is_too_large: bool,
}

impl InvalidSchema {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), position: None, is_too_large: false }
    }

    pub(crate) fn at(position: Position, message: impl Into<String>) -> Self {
        Self { position: Some(position), ..Self::new(message) }
    }

    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self { is_too_large: true, ..Self::new(message) }
    }

    /// Marks the error as one in the reference `name`. The position moves into the message, since it does not
    /// refer to the caller's text.
    pub(crate) fn in_reference(self, name: &str) -> Self {
        Self { message: format!("in the reference {name}: {self}"), position: None, ..self }
    }
}

impl fmt::Display for InvalidSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(position) = self.position {
            write!(f, "{position}: ")?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidSchema {}

/// Why JSON text is not a value of a schema. The message names the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EncodeError(pub String);

/// Why a schema cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("schemas of the type {name} are not known")]
    UnknownFormat { name: String },
    #[error(transparent)]
    Invalid(#[from] InvalidSchema),
}

/// Why data is not accepted for its schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The text may name the schema's fields and values.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// Why data cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Unreadable(Problem),
    #[error("the value is too large or too deep to be shown")]
    TooLarge,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Utf8(#[from] std::str::Utf8Error),
}

impl From<Problem> for DecodeError {
    fn from(problem: Problem) -> Self {
        if let Problem::Limit(_) = problem { Self::TooLarge } else { Self::Unreadable(problem) }
    }
}

/// Joins steps such as `.name` and `[2]` to the beginning of a message. Of a long path only the end is built.
pub(crate) fn path_text(mut steps: impl DoubleEndedIterator<Item = String>) -> String {
    const STEPS_MAX: usize = 12;
    let path = steps.by_ref().rev().take(STEPS_MAX).fold(String::new(), |path, step| step + &path);
    match path.strip_prefix('.').unwrap_or(&path) {
        "" => String::new(),
        path => format!("{}{path}: ", if steps.next().is_some() { "..." } else { "" }),
    }
}

//! The output formats of commands.

pub(crate) mod columns;
pub(crate) mod json;
pub(crate) mod progress;
pub(crate) mod rows;
pub(crate) mod table;

pub(crate) use klamm_cli_records::say;

/// Warns of redundant input. It is never an error, because scripts contain such input.
pub(crate) fn warn_unused(input: &str, reason: &str) {
    say(&format!("warning: {input} has no effect, since {reason}"));
}

/// A form of output.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub(crate) enum Format {
    /// For people; may change from version to version.
    #[default]
    Table,
    /// For programs; field names are stable.
    Json,
}

impl Format {
    /// JSON if `--json` was given.
    pub(crate) fn or_json(self, is_json: bool) -> Self {
        if is_json { Self::Json } else { self }
    }
}

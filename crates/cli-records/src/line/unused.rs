//! Finds the options of a line that have no effect beside the others.

use super::{Encoding, Field, LineArgs};

/// What a command does with its lines.
#[derive(Clone, Copy, Debug)]
pub enum LineUse {
    Print,
    /// The flags say which parts of the records are also given as arguments. With a value, no line is read.
    Read {
        has_key: bool,
        has_value: bool,
        has_partition: bool,
    },
}

impl LineArgs {
    /// The options that have no effect, and why.
    pub fn unused(&self, usage: LineUse) -> Vec<(&'static str, &'static str)> {
        let (has_key, has_value, has_partition) = match usage {
            LineUse::Print => (false, false, false),
            LineUse::Read { has_key, has_value, has_partition } => (has_key, has_value, has_partition),
        };
        let has_fields = !has_value && !self.is_json();
        let has = |field| has_fields && self.fields.contains(&field);
        let has_keys = has_key || has(Field::Key);
        let has_values = has_value || has(Field::Value);
        let or_else = |reason| match (has_value, self.is_json()) {
            (true, _) => "--value gives one value, and no line with fields",
            (_, true) => "a line of JSON always has the whole record",
            _ => reason,
        };
        let rules = [
            ("--format json", self.is_json() && has_value, ""),
            ("--fields", self.fields != [Field::Value] && !has_fields, ""),
            ("--record-separator", self.record_separator != "\n" && !has_fields, ""),
            (
                "--separator",
                self.separator != "\t" && (!has_fields || self.fields.len() < 2),
                "a line has only one field unless --fields names more",
            ),
            ("--key-encoding", self.key_encoding != Encoding::Text && !has_keys, "--fields names no key"),
            (
                "--value-encoding",
                self.value_encoding != Encoding::Text && !has_values,
                "--fields names no value",
            ),
            ("--null", self.null.is_some() && !has_keys && !has_values, "--fields names no key and no value"),
            ("--key", has_key && has(Field::Key) && self.null.is_none(), "every line has its own key"),
            ("--partition", has_partition && has(Field::Partition), "every line has its own partition"),
        ];
        rules
            .into_iter()
            .filter(|(_, is_unused, _)| *is_unused)
            .map(|(option, _, reason)| (option, or_else(reason)))
            .collect()
    }
}

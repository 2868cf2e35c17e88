//! What a change would do, as its page shows it before the confirmation.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::ops::Range;
use std::sync::LazyLock;

use klamm_client::Operation;

use super::command::Command;
use super::fields::Fields;
use super::form::Field;

/// The rows that a table shows.
const ROWS_MAX: usize = 50;

#[derive(Default)]
pub(crate) struct Preview {
    /// What the change will do, in whole sentences.
    pub(crate) effects: Vec<String>,
    pub(crate) table: Option<Table>,
    /// Warnings in whole sentences. Their figures may change before the confirmation, but if the number of
    /// warnings changes, the user must confirm again.
    pub(crate) warnings: Vec<String>,
    pub(crate) commands: Vec<Command>,
    /// The text of the button that confirms. Without one, there is nothing to change.
    pub(crate) button: &'static str,
    pub(crate) is_destructive: bool,
    /// Why the cluster would refuse. This greys the button; the decision stays with the cluster.
    pub(crate) blocked: Option<String>,
    /// The fields of the confirmation, such as a password. Their values are never sent back to the browser.
    pub(crate) asks: Vec<Field>,
    /// A name that the user must type to confirm.
    pub(crate) typed_name: Option<String>,
    /// The state of the cluster on which the effect depends, such as the id of a topic or an old value.
    pub(crate) basis: String,
    /// Values that change all the time, such as end offsets. The confirmation sends them back, and the
    /// preview that is made then must use them again, so that the change applies what was shown.
    pub(crate) pinned: String,
}

impl Preview {
    /// A short [`Self::basis`] for a large state.
    pub(crate) fn basis_of(state: &impl Hash) -> String {
        // Pages have the hash. Its key never leaves the process, so it does not help to guess a secret.
        static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        format!("{:016x}", KEY.hash_one(state))
    }

    /// Returns a hash that is the same for two previews only if they describe the same change of the same fields.
    pub(super) fn seal(&self, fields: &Fields) -> String {
        let Self { commands, basis, pinned, blocked, button, warnings, asks, .. } = self;
        let asked = Vec::from_iter(asks.iter().map(|field| field.name.as_str()));
        Self::basis_of(&(fields.digest(&asked), commands, basis, pinned, blocked, button, warnings.len()))
    }
}

/// The first rows of a list of any length.
pub(crate) struct Table {
    pub(super) head: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
    /// The number of rows that are left out.
    pub(super) more: usize,
    numbers: Range<usize>,
}

impl Table {
    pub(crate) fn new(
        head: &'static [&'static str],
        rows: impl ExactSizeIterator<Item = Vec<String>>,
    ) -> Self {
        let more = rows.len().saturating_sub(ROWS_MAX);
        Self { head, rows: rows.take(ROWS_MAX).collect(), more, numbers: 0..0 }
    }

    /// Aligns these columns to the right.
    pub(crate) fn numbers(self, numbers: Range<usize>) -> Self {
        Self { numbers, ..self }
    }

    pub(super) fn class(&self, column: &usize) -> &'static str {
        if self.numbers.contains(column) { "number" } else { "words" }
    }
}

/// The text for [`Preview::blocked`], if the user lacks a right.
pub(crate) fn needs(is_allowed: bool, operation: Operation, resource: &str) -> Option<String> {
    (!is_allowed).then(|| format!("Your user needs the ACL operation {operation:?} on {resource}."))
}

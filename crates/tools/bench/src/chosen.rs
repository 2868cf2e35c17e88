//! Tools and clusters that exist only if the options ask for them.

use std::any::type_name;
use std::ops::{Deref, DerefMut};

/// A tool or cluster that may have been left out. Rows are checked against the options before they start, so using one
/// that was left out is a bug, and panics.
pub(crate) struct IfChosen<T>(pub(crate) Option<T>);

impl<T> IfChosen<T> {
    pub(crate) fn is_chosen(&self) -> bool {
        self.0.is_some()
    }
}

impl<T> Deref for IfChosen<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().unwrap_or_else(|| panic!("{} was not chosen", type_name::<T>()))
    }
}

impl<T> DerefMut for IfChosen<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().unwrap_or_else(|| panic!("{} was not chosen", type_name::<T>()))
    }
}

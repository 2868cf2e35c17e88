//! `directory-siblings`: the log directories that a broker has had, recorded in each of them.

use std::collections::BTreeSet;
use std::path::Path;

use uuid::Uuid;

use super::meta_properties::{id_text, parse_id};
use super::table::{read, render};
use crate::disk::fs::{LogFs, replace_file};
use crate::error::{Describe as _, LogError};

/// The ids of all log directories that a broker had when it last registered, stored in each of them.
///
/// A replaced disk is empty and gets a new id, just like an added one. Only the records in the other
/// directories distinguish the two, and so lost logs from logs that never existed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Siblings(pub(crate) BTreeSet<Uuid>);

impl Siblings {
    /// The name of the file in a log directory. Kafka ignores it.
    const FILE: &str = "directory-siblings";

    /// Reads the file of `dir`; empty if there is none. An unreadable file yields the id of a directory that
    /// does not exist, because it is then unknown whether one is missing.
    pub(crate) fn read(fs: &dyn LogFs, dir: &Path) -> Result<Self, LogError> {
        let path = dir.join(Self::FILE);
        match read(fs, &path, parse_id) {
            Ok(rows) => Ok(Self(rows.into_iter().flatten().collect())),
            Err(LogError::Damaged { .. }) => Ok(Self([Uuid::nil()].into())),
            Err(error) => Err(error),
        }
    }

    /// Records that logs are lost, by the id of a directory that does not exist. A full disk is no error: the
    /// loss is then known to this process only.
    pub(crate) fn note_loss(&mut self, fs: &dyn LogFs, dir: &Path) -> Result<(), LogError> {
        self.0.insert(Uuid::nil());
        match self.write(fs, dir) {
            Err(LogError::Storage(error)) if error.is_full() => Ok(()),
            written => written,
        }
    }

    /// Replaces the file of `dir`. Durable on return.
    pub(crate) fn write(&self, fs: &dyn LogFs, dir: &Path) -> Result<(), LogError> {
        let path = dir.join(Self::FILE);
        let text = render(self.0.iter().map(|id| id_text(*id)));
        Ok(replace_file(fs, &path, text.as_bytes()).describe("replace", &path)?)
    }
}

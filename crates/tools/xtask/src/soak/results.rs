//! The last result of each campaign, and the revision on which it last passed, kept in a file.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::campaigns::Campaign;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Status {
    NotRun,
    /// Its last run has failed or has not ended, on any revision.
    Failed,
    /// Its last run has passed, but not on the current revision.
    Outdated,
    /// Its last run has passed, but on a revision on which it has also failed.
    Flaky,
    Passed,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// Whether the last run has failed or has not ended.
    failed: bool,
    /// How long the last run took.
    seconds: u64,
    last_passed_on: Option<String>,
    last_failed_on: Option<String>,
}

pub(super) struct Results {
    file: PathBuf,
    records: BTreeMap<String, Record>,
}

impl Results {
    /// The results in `file`, or none if it is missing or has another format.
    pub(super) fn load(file: PathBuf) -> Self {
        let records = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, records: records.unwrap_or_default() }
    }

    pub(super) fn status(&self, name: &str, revision: &str) -> Status {
        match self.records.get(name) {
            None => Status::NotRun,
            Some(record) if record.failed => Status::Failed,
            Some(record) if record.last_passed_on == record.last_failed_on => Status::Flaky,
            Some(record) if record.last_passed_on.as_deref() == Some(revision) => Status::Passed,
            Some(_) => Status::Outdated,
        }
    }

    /// Counts a run as failed until it ends, so that an interrupted hang does not leave an earlier pass standing.
    pub(super) fn begin(&mut self, name: &str) -> anyhow::Result<()> {
        self.update(name, |record| {
            record.failed = true;
            record.seconds = 0;
        })
    }

    pub(super) fn end(
        &mut self,
        name: &str,
        revision: &str,
        passed: bool,
        seconds: u64,
    ) -> anyhow::Result<()> {
        self.update(name, |record| {
            record.failed = !passed;
            record.seconds = seconds;
            let last = if passed { &mut record.last_passed_on } else { &mut record.last_failed_on };
            *last = Some(revision.to_owned());
        })
    }

    fn update(&mut self, name: &str, change: impl FnOnce(&mut Record)) -> anyhow::Result<()> {
        // Another soak in this checkout may have stored results meanwhile.
        *self = Self::load(self.file.clone());
        change(self.records.entry(name.to_owned()).or_default());
        let new = self.file.with_extension("new");
        fs::write(&new, serde_json::to_vec_pretty(&self.records)?)
            .with_context(|| new.display().to_string())?;
        fs::rename(&new, &self.file).with_context(|| self.file.display().to_string())
    }

    /// One line for each campaign, with the time that it took or is expected to take.
    pub(super) fn table(&self, campaigns: &[Campaign], revision: &str) -> String {
        let line = |[name, result, passed_on, minutes, what]: [&str; 5]| {
            format!("{name:<16} {result:<8} {passed_on:<17} {minutes:>7}  {what}\n")
        };
        let mut text = line(["campaign", "result", "last passed on", "minutes", "what"]);
        for Campaign { name, what, minutes, .. } in campaigns {
            let result = match self.status(name, revision) {
                Status::NotRun => "not run",
                Status::Failed => "FAILED",
                Status::Outdated => "outdated",
                Status::Flaky => "FLAKY",
                Status::Passed => "passed",
            };
            let record = self.records.get(*name);
            let passed_on = record.and_then(|record| record.last_passed_on.as_deref()).unwrap_or("-");
            let taken = record.map(|record| format!("{:.1}", record.seconds as f64 / 60.0));
            text += &line([name, result, passed_on, &taken.unwrap_or(format!("~{minutes}")), what]);
        }
        let passed = campaigns.iter().filter(|one| self.status(one.name, revision) == Status::Passed).count();
        text + &format!("\n{passed} of {} campaigns have passed on {revision}\n", campaigns.len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::campaigns::CAMPAIGNS;
    use super::*;

    #[test]
    fn a_pass_is_remembered_but_counts_only_for_its_revision() {
        let directory = tempfile::tempdir().unwrap();
        let load = || Results::load(directory.path().join("results.json"));
        let row = |revision| {
            let table = load().table(&CAMPAIGNS[..1], revision);
            table.lines().nth(1).unwrap().split_whitespace().skip(1).take(3).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(row("one"), "not run -");
        let name = CAMPAIGNS[0].name;
        load().begin(name).unwrap();
        load().end(name, "one", true, 90).unwrap();
        assert_eq!([row("one"), row("two")], ["passed one 1.5", "outdated one 1.5"]);
        load().begin(name).unwrap();
        assert_eq!(row("one"), "FAILED one 0.0", "an interrupted run");
        load().end(name, "two", false, 30).unwrap();
        assert_eq!([row("one"), row("two")], ["FAILED one 0.5"; 2]);
        load().end(name, "two", true, 90).unwrap();
        assert_eq!([row("two"), row("three")], ["FLAKY two 1.5"; 2]);
        load().end(name, "three", true, 90).unwrap();
        assert_eq!(row("three"), "passed three 1.5");
    }

    #[test]
    fn two_soaks_keep_each_others_results() {
        let directory = tempfile::tempdir().unwrap();
        let load = || Results::load(directory.path().join("results.json"));
        let [mut first, mut second] = [load(), load()];
        first.end("a", "one", false, 1).unwrap();
        second.end("b", "one", true, 1).unwrap();
        assert_eq!(["a", "b"].map(|name| load().status(name, "one")), [Status::Failed, Status::Passed]);
    }
}

//! The results of campaigns on one state of the sources, kept in a file.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::campaigns::Campaign;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) passed: bool,
    pub(super) seconds: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Results {
    #[serde(skip)]
    file: PathBuf,
    /// Identifies the sources and the profile.
    sources: String,
    outcomes: BTreeMap<String, Outcome>,
}

impl Results {
    /// The results in `file` if they are of `sources`, otherwise none.
    pub(super) fn load(file: PathBuf, sources: String) -> Self {
        let stored = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice::<Self>(&bytes).ok());
        let outcomes = stored.filter(|stored| stored.sources == sources).map(|stored| stored.outcomes);
        Self { file, sources, outcomes: outcomes.unwrap_or_default() }
    }

    pub(super) fn of(&self, name: &str) -> Option<Outcome> {
        self.outcomes.get(name).copied()
    }

    pub(super) fn store(&mut self, name: &str, outcome: Outcome) -> anyhow::Result<()> {
        self.outcomes.insert(name.to_owned(), outcome);
        let new = self.file.with_extension("new");
        fs::write(&new, serde_json::to_vec_pretty(self)?).with_context(|| new.display().to_string())?;
        fs::rename(&new, &self.file).with_context(|| self.file.display().to_string())
    }

    /// One line for each campaign, with the time that it took or is expected to take.
    pub(super) fn table(&self, campaigns: &[&Campaign]) -> String {
        let mut text = format!("{:<14} {:<8} {:>7}  what\n", "campaign", "result", "minutes");
        for Campaign { name, what, minutes, .. } in campaigns {
            let (result, minutes) = match self.of(name) {
                None => ("not run", format!("~{minutes}")),
                Some(Outcome { passed, seconds }) => {
                    (if passed { "passed" } else { "FAILED" }, format!("{:.1}", seconds as f64 / 60.0))
                }
            };
            text += &format!("{name:<14} {result:<8} {minutes:>7}  {what}\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::super::campaigns::CAMPAIGNS;
    use super::*;

    #[test]
    fn results_outlast_a_run_but_not_a_change_of_the_sources() {
        let directory = tempfile::tempdir().unwrap();
        let load = |sources: &str| Results::load(directory.path().join("results.json"), sources.to_owned());
        let outcome = Outcome { passed: false, seconds: 90 };
        load("one").store(CAMPAIGNS[0].name, outcome).unwrap();
        assert_eq!(load("one").of(CAMPAIGNS[0].name), Some(outcome));
        assert_eq!(load("two").of(CAMPAIGNS[0].name), None);
        let table = load("one").table(&[&CAMPAIGNS[0], &CAMPAIGNS[1]]);
        let lines: Vec<_> = table.lines().collect();
        assert!(lines[1].contains("FAILED       1.5") && lines[2].contains("not run"), "{table}");
    }
}

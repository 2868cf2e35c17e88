//! `cargo xtask tidy`: the project's rules that the compiler does not check.
//!
//! Each rule is a pure function from texts to [`Finding`]s, in a file of its own. This module gathers the texts
//! (all files that git tracks), runs the rules and prints what they found, one line each.

mod cycles;
mod features;
mod ignored_tests;
mod imports;
mod layers;
mod limits;
mod links;
mod manifests;
mod manual;
mod mutant_names;
mod names;
mod purity;
mod sizes;
mod source;
mod text;
mod top_level;
mod tracked;
mod watch_guards;

use std::fmt;

use anyhow::bail;

use self::source::Sources;
use crate::workspace::Workspace;

/// A violation of a rule: the place, the problem, and how to fix it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Finding {
    path: String,
    /// From 1; 0 if the whole file is meant.
    line: usize,
    what: String,
}

impl Finding {
    fn new(path: &str, line: usize, what: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, what: what.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.what),
            line => write!(f, "{}:{line}: {}", self.path, self.what),
        }
    }
}

/// Checks every rule. Prints each finding; an error if there is any.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let files = tracked::files(&workspace.root)?;
    let (sources, mut findings) = Sources::parse(&files);
    findings.extend(layers::check(workspace));
    findings.extend(purity::check(workspace, &sources));
    findings.extend(cycles::check(&sources));
    findings.extend(watch_guards::check(&sources));
    findings.extend(sizes::check(&sources));
    findings.extend(names::check(&files, &sources));
    findings.extend(text::check(&files));
    findings.extend(links::check(&files));
    findings.extend(manual::check(&files, env!("CARGO_PKG_VERSION")));
    findings.extend(top_level::check(&files));
    findings.extend(manifests::check(workspace, &files));
    findings.extend(mutant_names::check(&files));
    findings.extend(ignored_tests::check(workspace, &files, &sources));
    findings.extend(features::check(&workspace.root)?);
    findings.sort();
    findings.dedup();
    for finding in &findings {
        println!("{finding}");
    }
    if findings.is_empty() {
        println!("tidy: {} files, nothing to mend", files.len());
        return Ok(());
    }
    bail!("{} to mend", findings.len())
}

#[cfg(test)]
fn file(path: &str, text: &str) -> tracked::TrackedFile {
    tracked::TrackedFile { path: path.to_owned(), text: Some(text.to_owned()) }
}

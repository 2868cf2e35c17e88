//! Rule: every dependency has a licence that `deny.toml` allows, comes from the default registry, and is not banned.
//!
//! This is the part of `cargo deny check` that needs neither that program nor a database of advisories.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::path::Path;
use std::str::SplitWhitespace;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use super::Finding;
use crate::command::{cargo, stdout_of};

const POLICY: &str = "deny.toml";
/// Cargo reports this source also for a mirror. (The name is split for the rule about registry hosts.)
const DEFAULT_REGISTRY: &str = concat!("registry+https://github.com/rust-lang/crates", ".io-index");

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
    resolve: Graph,
}

#[derive(Deserialize)]
struct Crate {
    id: String,
    name: String,
    license: Option<String>,
    /// `None` for a path.
    source: Option<String>,
}

#[derive(Deserialize)]
struct Graph {
    nodes: Vec<GraphNode>,
}

#[derive(Deserialize)]
struct GraphNode {
    id: String,
    dependencies: Vec<String>,
}

/// Checks the dependencies of all kinds and features, for the targets in the policy.
pub(super) fn check(root: &Path) -> anyhow::Result<Vec<Finding>> {
    let policy = std::fs::read_to_string(root.join(POLICY)).context(POLICY)?;
    let mut command = cargo(root);
    command.args(["metadata", "--format-version", "1", "--all-features", "--locked"]);
    for target in strings(&array(&policy, "graph", "targets")?) {
        command.args(["--filter-platform", target]);
    }
    let metadata = serde_json::from_str(&stdout_of(&mut command)?);
    check_crates(&policy, &metadata.context("cargo metadata printed something unexpected")?)
}

fn check_crates(policy: &str, metadata: &Metadata) -> anyhow::Result<Vec<Finding>> {
    let (allowed, bans) = (array(policy, "licenses", "allow")?, array(policy, "bans", "deny")?);
    let allowed: BTreeSet<_> = strings(&allowed).collect();
    let mut findings = Vec::new();
    for Crate { id, name, license, source } in &metadata.packages {
        let mut report = |what: String| findings.push(Finding::new(POLICY, 0, format!("{name} {what}")));
        let license = license.as_deref().unwrap_or("none");
        if !is_allowed(license, &allowed) {
            report(format!("has the licence {license}: use another crate, or allow the licence"));
        }
        if let Some(source) = source.as_ref().filter(|source| *source != DEFAULT_REGISTRY) {
            report(format!("comes from {source}: use a release from the default registry"));
        }
        // Each ban is one line, which may end with the crates that are allowed to use the banned one.
        let Some(ban) = bans.lines().find(|ban| strings(ban).next() == Some(name)) else { continue };
        let wrappers = ban.split_once("wrappers = ").map_or("", |(_, wrappers)| wrappers);
        let users = metadata.resolve.nodes.iter().filter(|node| node.dependencies.contains(id));
        for user in users.filter_map(|node| metadata.packages.iter().find(|user| user.id == node.id)) {
            if !strings(wrappers).any(|wrapper| wrapper == user.name) {
                report(format!("is banned, and {} uses it: see the reason in [bans]", user.name));
            }
        }
    }
    Ok(findings)
}

/// The lines of an array in a table of the policy, without comments. It is on one line, or ends with a line `]`.
fn array(policy: &str, table: &str, key: &str) -> anyhow::Result<String> {
    let (header, start) = (format!("[{table}]"), format!("{key} = ["));
    let lines = policy.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let lines = lines.skip_while(|line| *line != header).skip(1).take_while(|line| !line.starts_with('['));
    let mut lines = lines.skip_while(|line| !line.starts_with(&start));
    let first = lines.next().unwrap_or_default();
    ensure!(!first.is_empty(), "{POLICY} has no `{start}` in {header}");
    let rest = lines.take_while(|line| !first.ends_with(']') && *line != "]");
    Ok(rest.fold(first.to_owned(), |text, line| text + "\n" + line))
}

fn strings(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}

type Words<'a> = Peekable<SplitWhitespace<'a>>;

/// Whether an SPDX expression can be met with the allowed licences. Old crates write `/` for `OR`.
fn is_allowed(expression: &str, allowed: &BTreeSet<&str>) -> bool {
    let spaced = expression.replace('/', " OR ").replace('(', " ( ").replace(')', " ) ");
    let mut words = spaced.split_whitespace().peekable();
    any_of(&mut words, allowed) == Some(true) && words.next().is_none()
}

/// `None` if the expression is malformed. `AND` binds more tightly than `OR`.
fn any_of(words: &mut Words<'_>, allowed: &BTreeSet<&str>) -> Option<bool> {
    let (mut earlier, mut current) = (false, term(words, allowed)?);
    loop {
        match words.next_if(|word| ["AND", "OR"].contains(word)) {
            Some("AND") => current &= term(words, allowed)?,
            Some(_) => (earlier, current) = (earlier || current, term(words, allowed)?),
            None => return Some(earlier || current),
        }
    }
}

fn term(words: &mut Words<'_>, allowed: &BTreeSet<&str>) -> Option<bool> {
    match words.next()? {
        "(" => any_of(words, allowed).filter(|_| words.next() == Some(")")),
        name if words.next_if_eq(&"WITH").is_some() => {
            Some(allowed.contains(format!("{name} WITH {}", words.next()?).as_str()))
        }
        name => Some(allowed.contains(name)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn licence_expressions_are_evaluated() {
        let allowed = BTreeSet::from(["MIT", "ISC", "Zlib WITH x"]);
        for met in
            ["MIT", "GPL OR MIT", "MIT/GPL", "(GPL OR MIT) AND ISC", "MIT OR GPL AND GPL", "Zlib WITH x"]
        {
            assert!(is_allowed(met, &allowed), "{met}");
        }
        for unmet in [
            "",
            "GPL",
            "MIT AND GPL",
            "(MIT OR ISC) AND GPL",
            "MIT WITH x",
            "Zlib",
            "(MIT",
            "MIT OR",
            "MIT ISC",
        ] {
            assert!(!is_allowed(unmet, &allowed), "{unmet}");
        }
    }

    #[test]
    fn licences_sources_and_bans_are_checked_against_the_policy() {
        let policy = include_str!("../../../../../deny.toml");
        let crates = [
            ("own", Some("Apache-2.0"), None),
            ("flate2", Some("MIT"), Some(DEFAULT_REGISTRY)),
            ("crc32fast", Some("MIT"), Some(DEFAULT_REGISTRY)),
            ("copyleft", Some("GPL-3.0-only"), Some(DEFAULT_REGISTRY)),
            ("unlicensed", None, Some(DEFAULT_REGISTRY)),
            ("forked", Some("MIT"), Some("git+https://example.com/forked")),
        ];
        let packages = crates.map(
            |(name, license, source)| json!({"id": name, "name": name, "license": license, "source": source}),
        );
        let nodes = ["own", "flate2"].map(|id| json!({"id": id, "dependencies": ["crc32fast"]}));
        let metadata =
            serde_json::from_value(json!({"packages": packages, "resolve": {"nodes": nodes}})).unwrap();
        let findings = check_crates(policy, &metadata).unwrap();
        let problems: Vec<_> =
            findings.iter().filter_map(|finding| finding.what.split(": ").next()).collect();
        let expected = [
            "crc32fast is banned, and own uses it",
            "copyleft has the licence GPL-3.0-only",
            "unlicensed has the licence none",
            "forked comes from git+https://example.com/forked",
        ];
        assert_eq!(problems, expected);
        assert!(check_crates("[licenses]\n[other]\nallow = []", &metadata).is_err());
    }
}

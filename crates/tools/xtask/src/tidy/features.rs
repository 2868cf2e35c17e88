//! Rule: tests ask for no feature of a dependency that the program lacks. Cargo would compile that dependency and all
//! crates above it a second time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::Finding;
use crate::command::{cargo, stdout_of};

/// The features of each package.
type Features = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check(root: &Path) -> anyhow::Result<Vec<Finding>> {
    let tree = |choice: &[&str]| {
        let mut command = cargo(root);
        command.args(["tree", "--locked", "--prefix", "none", "--format", "{p}|{f}"]).args(choice);
        stdout_of(&mut command).map(|text| parse(&text))
    };
    let program = tree(&["--package", "klamm", "--edges", "normal,no-proc-macro"])?;
    let all = tree(&["--workspace", "--edges", "normal,dev,no-proc-macro"])?;
    Ok(compare(&program, &all))
}

fn parse(tree: &str) -> Features {
    let lines = tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|'));
    lines
        .map(|(package, list)| (package.to_owned(), list.split_terminator(',').map(str::to_owned).collect()))
        .collect()
}

fn compare(program: &Features, all: &Features) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (package, features) in program {
        for more in all.get(package).into_iter().flat_map(|wanted| wanted.difference(features)) {
            let what = format!(
                "only tests or tools use the feature {more} of {package}: give it to the program too"
            );
            findings.push(Finding::new("Cargo.toml", 0, what));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_tests_use_is_found() {
        let program = parse("tokio v1|net,time\nbytes v1|\n");
        assert_eq!(compare(&program, &parse("tokio v1|net,time (*)\nbytes v1|\ndivan v1|help\n")), []);
        let found = compare(&program, &parse("tokio v1|net,test-util,time\nbytes v1|\n"));
        assert_eq!(found.len(), 1);
        assert!(found[0].what.contains("test-util of tokio v1"), "{}", found[0]);
    }
}

//! Rule: no cycle of imports crosses a folder. A file `a.rs` may count to the folder that it is in, or to its own `a/`.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::imports::{Modules, Path};
use super::source::Sources;

type Graph<'a> = BTreeMap<&'a Path, BTreeSet<&'a Path>>;

pub(super) fn check(sources: &Sources<'_>) -> Vec<Finding> {
    let mut crates: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for source in sources.files.iter().filter(|source| !source.is_test) {
        if let Some((directory, inner)) = source.path.split_once("/src/") {
            crates.entry(directory).or_default().add(inner, source);
        }
    }
    let mut findings = Vec::new();
    for modules in crates.values() {
        for cycle in cycles(&modules.imports()).iter().filter(|cycle| crosses_a_folder(modules, cycle)) {
            let names: Vec<_> = cycle.iter().map(|module| module.join("::")).collect();
            let what =
                format!("{} import each other across folders: move what they share down", names.join(", "));
            findings.extend(cycle.first().map(|first| Finding::new(modules.file_name(first), 0, what)));
        }
    }
    findings
}

/// The largest sets of modules that all reach each other.
fn cycles<'a>(graph: &Graph<'a>) -> BTreeSet<BTreeSet<&'a Path>> {
    let reach: Graph<'a> = graph.keys().map(|module| (*module, reachable(graph, module))).collect();
    let cycle_of = |(module, reached): (&&Path, &BTreeSet<&'a Path>)| -> BTreeSet<_> {
        reached.iter().copied().filter(|other| reach[other].contains(module)).collect()
    };
    reach.iter().map(cycle_of).filter(|cycle| !cycle.is_empty()).collect()
}

fn reachable<'a>(graph: &Graph<'a>, start: &'a Path) -> BTreeSet<&'a Path> {
    let mut reached = BTreeSet::new();
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        open.extend(graph[module].iter().filter(|next| reached.insert(**next)));
    }
    reached
}

fn crosses_a_folder(modules: &Modules<'_>, cycle: &BTreeSet<&Path>) -> bool {
    let parent = |module: &Path| module[..module.len().saturating_sub(1)].to_vec();
    let around: BTreeSet<_> = cycle.iter().map(|module| parent(module)).collect();
    let own = |module: &&Path| if modules.has_folder(module) { (*module).clone() } else { parent(module) };
    around.len() > 1 && cycle.iter().map(own).collect::<BTreeSet<_>>().len() > 1
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<_> = files.iter().map(|(name, text)| file(&format!("c/src/{name}"), text)).collect();
        check(&Sources::parse(&files).0).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_cycle_across_folders_is_found_behind_a_name_that_is_handed_on() {
        let found = findings(&[
            ("lib.rs", "pub use a::x::X;"),
            ("a.rs", ""),
            ("a/x.rs", "fn f() { crate::b::g(); }"),
            ("b.rs", "use crate::{X as Y, c::Z};"),
        ]);
        assert_eq!(
            found,
            ["c/src/a/x.rs: a::x, b import each other across folders: move what they share down"]
        );
    }

    #[test]
    fn cycles_inside_a_folder_and_through_tests_pass() {
        let found = findings(&[
            ("lib.rs", ""),
            ("a.rs", "use self::x::X; use crate::b::B; struct A;"),
            ("a/x.rs", "use super::{A, y::Y};"),
            ("a/y.rs", "use super::X;"),
            ("b.rs", "#[cfg(test)]\nmod tests { use crate::a::x::X; }"),
        ]);
        assert_eq!(found, [""; 0]);
    }
}

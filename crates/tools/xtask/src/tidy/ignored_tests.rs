//! Rule: a campaign or a documented benchmark runs every ignored test, and each of their filters selects one.
//!
//! Cargo passes when a filter selects nothing, so a renamed test would otherwise drop out unnoticed.

use syn::ItemFn;
use syn::visit::Visit;

use super::Finding;
use super::source::Sources;
use super::tracked::TrackedFile;
use crate::soak::{CAMPAIGNS, Work};
use crate::workspace::Workspace;
use crate::{deploy_test, system_tests};

const CAMPAIGNS_FILE: &str = "crates/tools/xtask/src/soak/campaigns.rs";
const DEPLOY_TEST_FILE: &str = "crates/tools/xtask/src/deploy_test.rs";
const BENCHMARKS_PAGE: &str = "docs/internals/benchmarking.md";
const BENCHMARKS_HEADING: &str = "## Measurements in tests";

/// Selects the ignored tests of one binary by a part of their functions' names.
struct Filter<'a> {
    /// The file that has the filter.
    origin: &'a str,
    package: &'a str,
    /// `None` for the unit tests of the library.
    binary: Option<&'a str>,
    name: &'a str,
}

impl Filter<'_> {
    /// How the paths of the binary's sources begin, if the package exists.
    fn prefix(&self, workspace: &Workspace) -> Option<String> {
        let directory = workspace.package(self.package)?.directory().strip_prefix(&workspace.root).ok()?;
        let inner = match self.binary {
            None => "src/".to_owned(),
            // Its areas are in several directories.
            Some(system_tests::BINARY) => String::new(),
            Some(binary) => format!("tests/{binary}"),
        };
        Some(format!("{}/{inner}", directory.display()))
    }
}

pub(super) fn check(workspace: &Workspace, files: &[TrackedFile], sources: &Sources<'_>) -> Vec<Finding> {
    let page = files.iter().find(|file| file.path == BENCHMARKS_PAGE).and_then(|file| file.text.as_deref());
    let mut filters = filters_of_campaigns();
    filters.extend(filters_of_benchmarks(page.unwrap_or_default()));
    compare(workspace, &filters, sources)
}

fn filters_of_campaigns() -> Vec<Filter<'static>> {
    let mut filters = Vec::new();
    for campaign in CAMPAIGNS {
        let Work::Tests(tests) = &campaign.work else { continue };
        let filter =
            |name| Filter { origin: CAMPAIGNS_FILE, package: tests.package, binary: tests.binary, name };
        filters.extend(tests.names.iter().copied().map(filter));
    }
    filters.extend(deploy_test::TESTS.map(|test| Filter {
        origin: DEPLOY_TEST_FILE,
        package: system_tests::PACKAGE,
        binary: Some(system_tests::BINARY),
        name: test.rsplit_once("::").map_or(test, |(_, function)| function),
    }));
    filters
}

/// Reads the code spans `-p PACKAGE --test BINARY NAME` and `-p PACKAGE --lib NAME` in the section of measurements.
fn filters_of_benchmarks(page: &str) -> Vec<Filter<'_>> {
    let lines = page.lines().skip_while(|line| *line != BENCHMARKS_HEADING).skip(1);
    let spans = lines.take_while(|line| !line.starts_with("## ")).flat_map(|line| line.split('`'));
    let read = |span| match str::split(span, ' ').collect::<Vec<_>>()[..] {
        ["-p", package, "--test", binary, name] => Some((package, Some(binary), name)),
        ["-p", package, "--lib", name] => Some((package, None, name)),
        _ => None,
    };
    let filter = |(package, binary, name)| Filter { origin: BENCHMARKS_PAGE, package, binary, name };
    spans.filter_map(read).map(filter).collect()
}

fn compare(workspace: &Workspace, filters: &[Filter<'_>], sources: &Sources<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut unused: Vec<_> = filters.iter().collect();
    for source in &sources.files {
        let mut ignored = IgnoredTests::default();
        ignored.visit_file(&source.syntax);
        for (name, line) in ignored.0 {
            let selects = |filter: &Filter<'_>| {
                name.contains(filter.name)
                    && filter.prefix(workspace).is_some_and(|prefix| source.path.starts_with(&prefix))
            };
            unused.retain(|filter| !selects(filter));
            if !filters.iter().any(selects) {
                let what = format!(
                    "nothing runs {name}: add it to {CAMPAIGNS_FILE} or {BENCHMARKS_PAGE}, or delete it"
                );
                findings.push(Finding::new(source.path, line, what));
            }
        }
    }
    for Filter { origin, package, name, .. } in unused {
        let what =
            format!("{name} selects no ignored test in that binary of {package}: correct or remove it");
        findings.push(Finding::new(origin, 0, what));
    }
    findings
}

/// The names and lines of the functions with `#[ignore]`.
#[derive(Default)]
struct IgnoredTests(Vec<(String, usize)>);

impl Visit<'_> for IgnoredTests {
    fn visit_item_fn(&mut self, function: &ItemFn) {
        if function.attrs.iter().any(|attribute| attribute.path().is_ident("ignore")) {
            self.0.push((function.sig.ident.to_string(), function.sig.ident.span().start().line));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    #[test]
    fn tests_without_a_filter_and_filters_without_a_test_are_found() {
        let page = "`-p klamm-log --lib before`\n## Measurements in tests\n\
            | a | `-p klamm-log --test storage kept`, `-p klamm-log --lib slow`, `-p klamm-log --lib short` |\n\
            ## Next\n`-p klamm-log --lib after`\n";
        let files = [
            file(
                "crates/log/tests/storage/a.rs",
                "#[ignore] fn is_kept() {}\nmod b { #[ignore = \"c\"] fn slow() {} }",
            ),
            file("crates/log/src/lib.rs", "#[test] fn short() {}"),
        ];
        let sources = Sources::parse(&files).0;
        let found = compare(&Workspace::load().unwrap(), &filters_of_benchmarks(page), &sources);
        let expected = [
            "crates/log/tests/storage/a.rs:2: nothing runs slow",
            "docs/internals/benchmarking.md: slow selects no",
            "docs/internals/benchmarking.md: short selects no",
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(
            found.iter().zip(expected).all(|(one, start)| one.to_string().starts_with(start)),
            "{found:?}"
        );
    }
}

//! Every finding of `klamm why` has a scenario in `tests/findings`, which causes it and follows its remedy.

use std::collections::BTreeSet;
use std::fs;

use klamm_tests::node_process::binary;
use klamm_tests::tools::{PythonEnvironment, workspace};
use klamm_tests::{disk, skip};
use klamm_types::AlarmCode;

use crate::manual::advice::{messages, sources};
use crate::manual::pages::Page;

/// These look like codes of findings, but are notes, and reasons for a blocked move or a failed mirror.
const NO_FINDINGS: [&str; 5] = ["sync-bound", "volume-bound", "no-target", "no-room", "source-behind"];

fn strings(line: &str) -> Vec<String> {
    line.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The codes of all alarms, and the strings like `disk-full` in the files that make findings.
fn codes_in_sources() -> BTreeSet<String> {
    let files =
        sources(&workspace().join("crates")).into_iter().map(|path| fs::read_to_string(path).unwrap());
    let lines = files.filter(|text| text.contains("Finding::new(")).flat_map(|text| messages(&text));
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let codes = lines
        .flat_map(|line| strings(&line))
        .filter(|text| text.contains('-') && text.split('-').all(is_word));
    codes.chain(AlarmCode::ALL.iter().map(|code| code.name().to_owned())).collect()
}

#[test]
fn every_finding_has_a_section_and_a_scenario() {
    let page = Page::read("docs/operate/findings.md").text;
    let mut sections: BTreeSet<_> =
        page.lines().filter_map(|line| line.strip_prefix("### ")).map(str::to_owned).collect();
    // An alert without a finding has a section of its own.
    sections.retain(|section| !section.starts_with("Klamm"));
    let mut followed = BTreeSet::new();
    for path in
        fs::read_dir(workspace().join("tests/findings/scenarios")).unwrap().map(|entry| entry.unwrap().path())
    {
        if path.extension().is_some_and(|extension| extension == "py") {
            let text = fs::read_to_string(path).unwrap();
            followed.extend(text.lines().filter(|line| line.starts_with("@scenario(")).flat_map(strings));
        }
    }
    let mut codes = &codes_in_sources() | &sections;
    codes.retain(|code| !NO_FINDINGS.contains(&code.as_str()));
    assert_eq!(&codes - &sections, BTreeSet::new(), "these findings have no section in findings.md");
    assert_eq!(&codes - &followed, BTreeSet::new(), "these findings have no scenario in tests/findings");
}

fn run_scenarios(test: &str, tier: &str) {
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let python = PythonEnvironment::confluent_kafka();
    let Some(python) = skip::unless(test, python) else { return };
    let mut runner = python.command();
    if tier == "soak" {
        let files = klamm_tests::tools::debian_files("prometheus", &["prometheus"]);
        let Some(files) = skip::unless(test, files) else { return };
        runner.env("KLAMM_PROMETHEUS", files.join("usr/bin/prometheus"));
    }
    runner.arg(workspace().join("tests/findings/run.py")).arg(tier).env("KLAMM_BIN", binary().unwrap());
    runner.arg(if tier == "soak" { "--jobs=2" } else { "--jobs=1" });
    assert!(runner.status().unwrap().success());
}

#[test]
fn the_remedies_of_the_most_common_findings_work() {
    run_scenarios("the_remedies_of_the_most_common_findings_work", "gate");
}

#[ignore = "a long campaign"]
#[test]
fn the_remedies_of_all_other_findings_work() {
    run_scenarios("the_remedies_of_all_other_findings_work", "soak");
}

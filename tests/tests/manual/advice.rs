//! Following Klamm's advice never deletes a record unawares.
//!
//! These tests read the program's messages and the pages that an operator opens during a fault. Some remedies
//! must not be named at all, since a harmless one exists. A remedy that costs records must say so in the same
//! message or paragraph.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_tests::tools::workspace;
use klamm_types::{AlarmCode, AlarmSeverity};

use crate::manual::pages::Page;

const PAGES: [&str; 5] = [
    "deploy/monitoring/alerts.yml",
    "docs/operate/disk-failures.md",
    "docs/operate/findings.md",
    "docs/operate/monitoring.md",
    "docs/operate/tiered-storage.md",
];
/// Files can be moved away instead of removed, and a setting can be corrected instead of reset.
const FORBIDDEN: [&str; 14] = [
    "off and on",
    "shorten the retention",
    "remove the backups",
    "remove the objects",
    "remove the directory",
    "remove its directory",
    "remove the partition's directory",
    "empty its disk",
    "empty the directories",
    "empty the controllers",
    "empty this broker's",
    "empty the wrong",
    "or delete the topic",
    "delete the records before",
];
const COSTLY: [&str; 10] = [
    "klamm topic trim",
    "klamm topic delete",
    "klamm partition accept-loss",
    "elect --unclean",
    "klamm txn abort",
    "turn tiering off",
    "accept the loss",
    "lower `retention.",
    "lowering `retention.",
    "delete topics",
];
const LOSS: [&str; 7] = ["loses", " lose ", "deletes", "discards", "erases", "gives up", "give up"];

fn is_bad(advice: &str) -> bool {
    let advice = advice.to_lowercase();
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| advice.contains(phrase));
    has_any(&FORBIDDEN) || has_any(&COSTLY) && !has_any(&LOSS)
}

/// The source files of the product below `dir`, without its tools and tests.
pub(crate) fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !["tools", "tests", "benches", "examples"].contains(&name) {
            found.extend(sources(&path));
        } else if name.ends_with(".rs") && !name.ends_with("_test.rs") {
            found.push(path);
        }
    }
    found
}

/// The lines of a source file that have a string. A string that continues on the next line is joined.
pub(crate) fn messages(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let joined: String = code.split("\\\n").map(str::trim_start).collect();
    let lines = Vec::from_iter(joined.lines().map(str::trim).filter(|line| !line.starts_with("//")));
    let message = |at: usize| {
        // The command of a remedy is printed with its cost, which comes before the next remedy or function.
        let rest = lines[at + 1..].iter().take_while(|line| !line.contains("Remedy"));
        let cost =
            rest.skip_while(|line| !line.contains(".costing(")).filter(|_| lines[at].contains(".run("));
        [lines[at]].into_iter().chain(cost.take(3).copied()).collect::<String>()
    };
    (0..lines.len()).filter(|at| lines[*at].contains('"')).map(message).collect()
}

/// The paragraphs of a page. Each row of a table counts as one.
fn paragraphs(page: &str) -> Vec<String> {
    page.split("\n\n").flat_map(|block| block.split("\n|")).map(|text| text.replace('\n', " ")).collect()
}

#[test]
fn advice_that_costs_records_says_so() {
    let of_source = |path: PathBuf| (messages(&fs::read_to_string(&path).unwrap()), path);
    let of_page = |path: &str| (paragraphs(&Page::read(path).text), PathBuf::from(path));
    let texts = sources(&workspace().join("crates")).into_iter().map(of_source).chain(PAGES.map(of_page));
    let mut bad = Vec::new();
    for (advice, path) in texts {
        bad.extend(
            advice.iter().filter(|text| is_bad(text)).map(|text| format!("{}: {text}", path.display())),
        );
    }
    assert!(bad.is_empty(), "name a harmless remedy, or say what this one loses:\n{}", bad.join("\n"));
}

#[test]
fn bad_advice_is_found_across_lines_but_not_in_comments() {
    let source = "// \"off and on\"\nlet a = \"turn it off \\\n    and on\";\nlet b = \"run `klamm topic trim`\";\n\
                  let c = \"`klamm topic trim` deletes them\";\n";
    assert_eq!(messages(source).iter().map(|text| is_bad(text)).collect::<Vec<_>>(), [true, true, false]);
    let page = "Turn tiering\noff.\n\n| a | `klamm txn abort` |\n| b | it discards them |";
    assert_eq!(paragraphs(page).iter().map(|text| is_bad(text)).collect::<Vec<_>>(), [true, true, false]);
}

#[test]
fn each_alarm_has_its_section_page_and_metric() {
    let findings = Page::read("docs/operate/findings.md").text;
    let metrics = Page::read("docs/reference/metrics.md").text;
    for code in AlarmCode::ALL {
        assert!(findings.contains(&format!("\n### {}\n", code.name())), "{code:?} has no section");
        assert!(workspace().join(code.page()).is_file(), "{} does not exist", code.page());
        if let Some(metric) = code.metric() {
            assert!(metrics.contains(&format!("`{metric}`")), "{metric} does not exist");
        }
    }
}

#[test]
fn the_critical_alert_leaves_out_exactly_the_warnings() {
    let warnings = AlarmCode::ALL.iter().filter(|code| code.severity() == AlarmSeverity::Warning);
    let names = Vec::from_iter(warnings.map(|code| code.name())).join("|");
    let rule = format!("klamm_broker_active_alarms{{code!~\"{names}\"}} > 0");
    assert!(Page::read("deploy/monitoring/alerts.yml").text.contains(&rule), "{rule}");
}

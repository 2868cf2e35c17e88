//! Avro schemas are accepted, printed and compared as by `org.apache.avro`.

use std::collections::BTreeMap;
use std::fs;

use klamm_schema::{Policy, References, Schema, SchemaFormat};
use klamm_tests::skip;
use klamm_tests::tools::{Jars, JavaProgram, workspace};

use crate::registry::avro_pairs::pair;

/// Schemas at the edge of what is valid, one on each line.
const UNUSUAL: &str = include_str!("avro_unusual.txt");

#[test]
fn unusual_schemas_and_500_pairs_are_judged_as_by_java() {
    let unusual = UNUSUAL.lines().map(|text| (text.to_owned(), text.to_owned()));
    let pairs: Vec<_> = unusual.chain((0..500).map(pair)).collect();
    compare("unusual_schemas_and_500_pairs_are_judged_as_by_java", &pairs);
}

#[test]
#[ignore = "a long campaign"]
fn ten_thousand_pairs_are_judged_as_by_java() {
    // Java gives no verdict on a few pairs.
    let pairs: Vec<_> = (0..10_500).map(pair).collect();
    let Some(counts) = compare("ten_thousand_pairs_are_judged_as_by_java", &pairs) else { return };
    println!("{counts:#?}");
    assert!(counts["COMPATIBLE"] + counts["INCOMPATIBLE"] >= 10_000);
    assert!(counts["COMPATIBLE"] > 3_000 && counts["INCOMPATIBLE"] > 3_000);
    assert!(!counts.contains_key("invalid"));
    assert_eq!(counts.len(), 3 + 7, "each of the seven kinds of incompatibility occurs");
}

/// Returns how often each verdict and each kind of incompatibility occurred.
fn compare(test: &str, pairs: &[(String, String)]) -> Option<BTreeMap<&'static str, usize>> {
    let sources = workspace().join("tests/clients/avro");
    let jars = Jars::of_pom("avro", &sources.join("pom.xml"));
    let java = jars.and_then(|jars| JavaProgram::compile(jars, &sources.join("AvroVerdicts.java")));
    let java = skip::unless(test, java)?;
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines: Vec<_> = pairs.iter().map(|(reader, writer)| format!("{reader}\t{writer}")).collect();
    fs::write(&file, lines.join("\n")).unwrap();
    let output = java.command().arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.lines().count(), pairs.len());

    let mut counts = BTreeMap::new();
    let mut differences = Vec::new();
    for ((reader, writer), expected) in pairs.iter().zip(output.lines()) {
        let found = judge(reader, writer, !expected.starts_with("NONE"), &mut counts);
        if found != expected {
            differences.push(format!("reader: {reader}\nwriter: {writer}\nJava: {expected}\nKlamm: {found}"));
        }
    }
    let first = differences[..differences.len().min(10)].join("\n\n");
    assert!(differences.is_empty(), "{} differences:\n{first}", differences.len());
    Some(counts)
}

/// The line that `AvroVerdicts.java` prints.
fn judge(
    reader: &str,
    writer: &str,
    has_verdict: bool,
    counts: &mut BTreeMap<&'static str, usize>,
) -> String {
    let parse = |text| Schema::parse(SchemaFormat::Avro, text, &References::new());
    let (Ok(reader), Ok(writer)) = (parse(reader), parse(writer)) else {
        *counts.entry("invalid").or_default() += 1;
        return "invalid".to_owned();
    };
    let problems = reader.problems_reading(&writer, Policy::Strict);
    let verdict = match (has_verdict, problems.is_empty()) {
        (false, _) => "NONE",
        (true, true) => "COMPATIBLE",
        (true, false) => "INCOMPATIBLE",
    };
    for name in problems.iter().map(|problem| problem.kind).chain([verdict]) {
        *counts.entry(name).or_default() += 1;
    }
    format!("{verdict}\t{}\t{}", reader.text(), writer.text())
}

//! The program's own parser reads every `klamm` command of the manual, also those that are not run.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use klamm_tests::node_process::binary;

use crate::manual::pages::Page;

#[test]
fn the_program_knows_every_command_and_option() {
    let mut commands = BTreeMap::new();
    for page in Page::all() {
        for block in page.blocks() {
            for arguments in block.replace("\\\n", " ").lines().flat_map(invocations) {
                let has_placeholders = arguments.iter().any(|word| word.contains('$'));
                commands.insert((arguments, has_placeholders), page.path.clone());
            }
        }
        for mut arguments in page.inline_code().flat_map(invocations) {
            let notation = arguments.iter().position(|word| word.contains('[') || word.contains("..."));
            arguments.truncate(notation.unwrap_or(arguments.len()));
            commands.insert((arguments, true), page.path.clone());
        }
    }
    assert!(commands.len() > 100, "only {} commands were found", commands.len());
    let problems = commands.iter().filter_map(|((arguments, has_placeholders), path)| {
        Some(format!("{path}: klamm {}: {}", arguments.join(" "), problem(arguments, *has_placeholders)?))
    });
    let problems: Vec<_> = problems.collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_wrong_command_option_or_value_is_found() {
    let is_wrong = |line, has_placeholders| problem(&invocations(line)[0], has_placeholders).is_some();
    assert!(is_wrong("klamm topic make orders", true));
    assert!(is_wrong("echo 'a | b' | klamm topic create orders --replicas 3", true));
    assert!(is_wrong("klamm cluster drain ID", false));
    assert!(!is_wrong("klamm cluster drain ID # --not-an-option", true));
}

/// The parser's complaint. It reads arguments in order, and ends the program at `--help`, so nothing is run.
fn problem(arguments: &[String], has_placeholders: bool) -> Option<String> {
    // The first `--help` may be taken as the value of an option.
    let mut command = Command::new(binary().unwrap());
    let output = command.args(arguments).args(["--help", "--help"]).stdin(Stdio::null()).output().unwrap();
    let complaint = String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned();
    let is_about_value = complaint.contains("invalid value") || complaint.contains("a value is required");
    let is_accepted = output.status.success() || (has_placeholders && is_about_value);
    (!is_accepted).then_some(complaint)
}

/// The arguments of each call of `klamm` in a line for a shell.
fn invocations(line: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let mut word = String::new();
    let mut quote = None;
    for character in line.chars().chain([' ']) {
        match (quote, character) {
            (None, '\'' | '"') => quote = Some(character),
            (Some(opening), _) if opening == character => quote = None,
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '\n' | '|' | '&' | ';' | '<' | '>' | '(' | ')') => {
                let finished = std::mem::take(&mut word);
                let is_descriptor = character == '>' && finished == "2";
                if !finished.is_empty() && !is_descriptor {
                    commands.last_mut().unwrap().push(finished);
                }
                if !character.is_whitespace() {
                    commands.push(Vec::new());
                }
            }
            _ => word.push(character),
        }
    }
    let calls = commands.iter().filter_map(|words| words.split_first());
    calls.filter(|(program, _)| *program == "klamm").map(|(_, arguments)| arguments.to_vec()).collect()
}

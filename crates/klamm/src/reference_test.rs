//! Generates the list of commands in `docs/reference/command-line.md` from the command line's definition.

use std::fmt::Write as _;
use std::fs;

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};

use crate::args::Args;

const PAGE: &str = "docs/reference/command-line.md";
/// The page is written by hand up to this line.
const MARKER: &str = "<!-- The rest is generated from the program's help texts; a test compares. -->\n";
/// A command with only the options that most commands have.
const PLAINEST: [&str; 2] = ["cluster", "brokers"];

#[test]
fn the_reference_of_the_command_line_is_up_to_date() {
    let page = fs::read_to_string(format!("{}/../../{PAGE}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (guidance, _) = page.split_once(MARKER).unwrap();
    let wanted = format!("{guidance}{MARKER}{}", reference());
    if page != wanted {
        let copy = std::env::temp_dir().join("klamm-command-line.md");
        fs::write(&copy, wanted).unwrap();
        panic!("the page is out of date; run: cp {} {PAGE}", copy.display());
    }
}

/// The common options with their help, and a line for each command. `--help` explains all other options.
fn reference() -> String {
    let mut program = Args::command().disable_help_subcommand(true);
    program.build();
    let plainest = PLAINEST.iter().fold(&program, |command, name| command.find_subcommand(name).unwrap());
    let mut text = "\n## Common options\n\n| option | meaning |\n| --- | --- |\n".to_owned();
    text.extend(shown_arguments(plainest).map(row));
    let common = option_names(plainest);
    for command in program.get_subcommands() {
        write!(text, "\n## klamm {}\n\n", command.get_name()).unwrap();
        describe(&mut text, "klamm", command, &common);
    }
    text
}

fn describe(text: &mut String, parent: &str, command: &Command, common: &[String]) {
    let path = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        for subcommand in command.get_subcommands() {
            describe(text, &path, subcommand, common);
        }
        return;
    }
    write!(text, "- `{path}").unwrap();
    for positional in shown_arguments(command).filter(|arg| arg.is_positional()) {
        write!(text, " {positional}").unwrap();
    }
    write!(text, "`: {}.", one_line(command.get_long_about().or(command.get_about()))).unwrap();
    let mut options = option_names(command);
    if common.iter().all(|name| options.contains(name)) {
        options.retain(|name| !common.contains(name));
        options.insert(0, "[common](#common-options)".to_owned());
    }
    if !options.is_empty() {
        write!(text, " Options: {}.", options.join(", ")).unwrap();
    }
    text.push('\n');
}

fn shown_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
}

fn option_names(command: &Command) -> Vec<String> {
    let mut names = Vec::new();
    for arg in shown_arguments(command).filter(|arg| !arg.is_positional()) {
        let long = arg.get_long().expect("every option has a long name");
        match arg.get_short() {
            Some(letter) => names.push(format!("`--{long}` (`-{letter}`)")),
            None => names.push(format!("`--{long}`")),
        }
    }
    names
}

fn row(arg: &Arg) -> String {
    let mut meaning = format!("{}.", one_line(arg.get_long_help().or(arg.get_help())));
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()).collect();
        if !values.is_empty() {
            write!(meaning, " One of `{}`.", values.join("`, `")).unwrap();
        }
        let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !defaults.is_empty() {
            write!(meaning, " Default `{}`.", defaults.join(",").escape_debug()).unwrap();
        }
    }
    format!("| `{arg}` | {meaning} |\n")
}

/// A help text without line breaks and without its final stop.
fn one_line(help: Option<&StyledStr>) -> String {
    let help = help.map(ToString::to_string).unwrap_or_default();
    help.split_whitespace().collect::<Vec<_>>().join(" ").trim_end_matches('.').to_owned()
}

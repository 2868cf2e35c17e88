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
const TABLE_HEAD: &str = "| argument | meaning |\n| --- | --- |\n";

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

fn reference() -> String {
    let mut program = Args::command().disable_help_subcommand(true);
    program.build();
    let plainest = PLAINEST.iter().fold(&program, |command, name| command.find_subcommand(name).unwrap());
    let common = rows(plainest);
    let mut text = format!("\n## Common options\n\n{TABLE_HEAD}{}", common.concat());
    for command in program.get_subcommands() {
        describe(&mut text, &["klamm"], command, &common);
    }
    text
}

fn describe(text: &mut String, parents: &[&str], command: &Command, common: &[String]) {
    let path = [parents, &[command.get_name()]].concat();
    let about = one_line(command.get_long_about().or(command.get_about()));
    write!(text, "\n{} {}\n\n{about}.", "#".repeat(path.len()), path.join(" ")).unwrap();
    let mut own = rows(command);
    if common.iter().all(|row| own.contains(row)) {
        own.retain(|row| !common.contains(row));
        text.push_str(" Takes the [common options](#common-options).");
    }
    text.push('\n');
    if !own.is_empty() {
        write!(text, "\n{TABLE_HEAD}{}", own.concat()).unwrap();
    }
    for subcommand in command.get_subcommands() {
        describe(text, &path, subcommand, common);
    }
}

fn rows(command: &Command) -> Vec<String> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != "help").map(row).collect()
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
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
    format!("| `{}` | {} |\n", format!("{short}{arg}").replace('|', "\\|"), meaning.replace('|', "\\|"))
}

/// A help text without line breaks and without its final stop.
fn one_line(help: Option<&StyledStr>) -> String {
    let help = help.map(ToString::to_string).unwrap_or_default();
    help.split_whitespace().collect::<Vec<_>>().join(" ").trim_end_matches('.').to_owned()
}

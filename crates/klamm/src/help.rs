//! The first page of `klamm --help`, with its commands in groups, and the tip for a verb without its noun.

use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _, FromArgMatches as _};

use crate::args::Args;

/// Each command is in one group. The headings begin alike, so that a script can find the commands below them.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Commands to start with", &["dev", "topic", "group", "schema", "config", "why"]),
    ("Commands for applications", &["offset", "txn", "perf", "context"]),
    ("Commands that run a service", &["server", "console", "registry", "mirror"]),
    (
        "Commands for operators",
        &["health", "cluster", "node", "partition", "tier", "user", "acl", "quota", "kubernetes"],
    ),
    ("Commands for recovery", &["log", "metadata", "quorum", "restore"]),
    ("Commands for the shell", &["completion", "man"]),
];

const EXAMPLES: [(&str, &str); 6] = [
    ("dev", "Start a cluster; run the rest in another terminal"),
    ("topic create hello --partitions 3", "Create a topic"),
    ("topic produce hello --value first", "Write a record"),
    ("topic consume hello --group readers", "Read what this group has not read yet"),
    ("group describe readers", "Show the consumer lag"),
    ("why hello", "Find out what is wrong with the topic"),
];

/// Parses the arguments of the process. A wrong command line ends it, with exit code 2.
pub(crate) fn parse() -> Args {
    let mut command = with_groups(Args::command());
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let args = matches.and_then(|matches| Args::from_arg_matches(&matches));
    args.unwrap_or_else(|error| with_nouns(error, &command).exit())
}

/// clap lists all commands under one heading, so the template leaves them out and the text after it has them.
fn with_groups(program: Command) -> Command {
    let heading = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let mut text = StyledStr::new();
    // Writing to a string cannot fail.
    for (title, names) in GROUPS {
        let _ = writeln!(text, "{heading}{title}:{heading:#}");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {literal}{:<10}{literal:#}  {about}", command.get_name());
        }
        text.push_str("\n");
    }
    let _ = writeln!(text, "{heading}Examples:{heading:#}");
    for (arguments, purpose) in EXAMPLES {
        let _ = writeln!(text, "  {literal}klamm {arguments:<36}{literal:#}  {purpose}");
    }
    text.push_str("\n`klamm COMMAND --help` explains a command, and `klamm --version` prints the version.");
    program.help_template("{about}\n\n{usage-heading} {usage}{after-help}").after_help(text)
}

/// Suggests `topic consume` for `klamm consume`, where clap would suggest `console`.
fn with_nouns(mut error: clap::Error, program: &Command) -> clap::Error {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ContextValue::String(verb)) = error.get(ContextKind::InvalidSubcommand)
        && std::env::args_os().nth(1).is_some_and(|first| first == verb.as_str())
    {
        let nouns = program.get_subcommands().filter(|noun| noun.get_name() != "help");
        let nouns = nouns.filter(|noun| noun.find_subcommand(verb).is_some());
        let meant: Vec<_> = nouns.map(|noun| format!("{} {verb}", noun.get_name())).collect();
        if !meant.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant));
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group_and_dev_is_the_first() {
        let program = Args::command();
        let mut all: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
        let help = with_groups(Args::command()).render_help().to_string();
        assert!(help.lines().find(|line| line.starts_with("  ")).unwrap().starts_with("  dev "), "{help}");
    }

    #[test]
    fn the_examples_are_valid_commands() {
        for (arguments, _) in EXAMPLES {
            Args::command().try_get_matches_from(["klamm"].into_iter().chain(arguments.split(' '))).unwrap();
        }
    }
}

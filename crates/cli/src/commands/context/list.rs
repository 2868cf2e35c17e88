//! `klamm context list`.

use std::io::Write;
use std::path::Path;

use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::columns::{Columns, or_hyphen, printable};
use crate::output::{Format, json, say};
use crate::session::FormatArgs;
use crate::session::contexts::Contexts;
use crate::session::target::{CONFIG_VARIABLE, SERVERS_VARIABLE, Source, Target, config_of_variable};

/// How to list them.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    format: FormatArgs,
}

/// A context, in JSON.
#[derive(Serialize)]
struct ContextRow<'a> {
    name: &'a str,
    bootstrap_server: &'a str,
    /// Whether commands go to it. A selected context is not in use while the variable overrides it.
    in_use: bool,
    selected: bool,
    /// For the context in use, this is the file that applies, even if the variable names it.
    command_config: Option<String>,
}

pub(super) fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let contexts = Contexts::load()?;
    let target = Target::of_environment(|| Ok(contexts.clone()))?;
    print(&contexts, &target, args.format.format(), stdout)?;
    warn_of_variables(&contexts, &target);
    Ok(Exit::Done)
}

/// The table has a row for `target` even if it is no context.
pub(super) fn print(
    contexts: &Contexts,
    target: &Target,
    format: Format,
    stdout: &mut impl Write,
) -> Result<(), Failure> {
    let shown = |path: Option<&Path>| path.map(|path| path.display().to_string());
    let rows = contexts.all.iter().map(|(name, context)| {
        let in_use = matches!(&target.source, Source::Context(used) if used == name);
        let command_config = if in_use { &target.command_config } else { &context.command_config };
        ContextRow {
            name,
            bootstrap_server: &context.servers,
            in_use,
            selected: contexts.current.as_ref() == Some(name),
            command_config: shown(command_config.as_deref()),
        }
    });
    if format == Format::Json {
        for row in rows {
            json::line(stdout, &row)?;
        }
        return Ok(stdout.flush()?);
    }
    let source = format!("({})", target.source);
    let unnamed = (!matches!(target.source, Source::Context(_))).then(|| ContextRow {
        name: &source,
        bootstrap_server: &target.servers,
        in_use: true,
        selected: false,
        command_config: shown(target.command_config.as_deref()),
    });
    let mut columns = Columns::new(["IN USE", "NAME", "BROKERS", "COMMAND CONFIG"]);
    for row in unnamed.into_iter().chain(rows) {
        columns.row([
            if row.in_use { "*" } else { "" }.to_owned(),
            row.name.to_owned(),
            printable(row.bootstrap_server),
            or_hyphen(row.command_config.as_deref().map(printable)),
        ]);
    }
    columns.print(stdout)?;
    Ok(stdout.flush()?)
}

/// Says so if a variable overrides the selected context.
pub(super) fn warn_of_variables(contexts: &Contexts, target: &Target) {
    let Some(selected) = &contexts.current else { return };
    if target.source == Source::Variable {
        say(&format!(
            "warning: commands go to {}, since {SERVERS_VARIABLE} overrides the selected context {selected}",
            printable(&target.servers)
        ));
    } else if let Some(file) = config_of_variable() {
        say(&format!("the context {selected} uses {}, since {CONFIG_VARIABLE} names it", file.display()));
    }
}

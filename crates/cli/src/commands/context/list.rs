//! `klamm context list`.

use std::io::Write;

use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::{Format, rows};
use crate::session::FormatArgs;
use crate::session::contexts::Contexts;

/// How to list them.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    format: FormatArgs,
}

/// A context, in JSON.
#[derive(Serialize)]
struct ContextRow {
    name: String,
    bootstrap_server: String,
    in_use: bool,
}

pub(super) fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    print(Contexts::load()?, args.format.format(), stdout)
}

pub(super) fn print(contexts: Contexts, format: Format, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let Contexts { servers, current } = contexts;
    let found = servers.into_iter().map(|(name, bootstrap_server)| {
        let in_use = current.as_ref() == Some(&name);
        ContextRow { name, bootstrap_server, in_use }
    });
    rows::print(
        stdout,
        format,
        found,
        (["IN USE", "NAME", "BROKERS"], |row: &ContextRow| {
            let mark = if row.in_use { "*" } else { "" };
            [mark.to_owned(), row.name.clone(), row.bootstrap_server.clone()]
        }),
    )?;
    Ok(Exit::Done)
}

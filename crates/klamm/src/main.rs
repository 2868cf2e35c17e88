//! The one program of Klamm.
//!
//! It only joins what its libraries offer: a node ([`klamm_node`]), a cluster of nodes on one machine, and the
//! administration of [`klamm_cli`], and the web console of [`klamm_console`].

mod args;
mod connect;
mod console;
mod dev;
mod health;
mod help;
mod kafka_names;
mod manual;
mod memory;
mod mirror;
mod probe;
mod recovery;
#[cfg(test)]
mod reference_test;
mod registry;
mod restore;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use klamm_cli::{AdminCommand, KafkaTool};
use klamm_node::{CheckedSettings, NodeError, ServerOptions, Sources, ToolView};
use klamm_types::NodeAddress;

use crate::args::{Command, ServerArgs};

/// The exit code of a node that failed although its settings are right.
const EXIT_FAILED: u8 = 1;
/// The exit code if settings, directories or addresses must be changed before the node can start.
const EXIT_CONFIGURATION: u8 = 2;
/// The exit code if no node responds.
const EXIT_UNREACHABLE: u8 = 3;

fn main() -> ExitCode {
    // Not only nodes need this: `klamm perf` and the console may open more connections than the 256 that
    // macOS allows by default.
    klamm_os::raise_open_files_limit();
    memory::return_early();
    memory::return_regularly();
    if let Some(exit) = by_name() {
        return exit;
    }
    klamm_cli::find_dev_clusters_with(dev::running::bootstraps);
    match help::parse().command {
        Command::Server(args) => server(args),
        Command::Dev(args) => match dev::run(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                error.to_string().lines().for_each(complain);
                ExitCode::from(if error.is_configuration() { EXIT_CONFIGURATION } else { EXIT_FAILED })
            }
        },
        Command::Health(args) => health::run(&args),
        Command::Console(args) => console::run(&args),
        Command::Registry(args) => registry::run(args),
        Command::Mirror(command) => mirror::run(command),
        Command::Admin(command) => admin(command),
        Command::Metadata(command) => recovery::metadata(command),
        Command::Quorum(command) => recovery::quorum(command),
        Command::Restore(args) => restore::run(args),
        Command::Completion(args) => manual::complete(&args),
        Command::Man(args) => manual::write(&args),
    }
}

/// `klamm kubernetes idle` needs the admin listener of a node, which the command line does not have.
fn admin(command: AdminCommand) -> ExitCode {
    if matches!(&command, AdminCommand::Kubernetes(command) if command.is_idle()) {
        let view = ToolView::new(Vec::new, || Err("this pod runs without its node".to_owned()));
        if let Err(error) = klamm_node::serve_admin(&NodeAddress::new("::", 9190), view) {
            complain(&error.to_string());
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    }
    klamm_cli::run(command).into()
}

/// Does what one of Kafka's scripts does, if the program was called by its name: by a link, for example.
fn by_name() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let program = PathBuf::from(arguments.next()?);
    let name = program.file_name()?.to_str()?.to_owned();
    let arguments: Vec<_> = arguments.collect();
    match KafkaTool::of_program(&name) {
        Some(tool) => Some(tool.run(&arguments)),
        None => kafka_names::run(&name, &arguments),
    }
}

fn server(args: ServerArgs) -> ExitCode {
    let variables = if args.ignore_environment { Ok(Vec::new()) } else { klamm_node::environment() };
    let variables = match variables {
        Ok(variables) => variables,
        Err(error) => {
            complain(&error.to_string());
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    };
    let file = args.file.or(args.config);
    if let Some(file) = file.as_ref().filter(|file| file.try_exists().is_ok_and(|exists| !exists)) {
        complain(&format!(
            "{} does not exist; check the path, or try `klamm dev`, which needs no file",
            file.display()
        ));
        return ExitCode::from(EXIT_CONFIGURATION);
    }
    let sources = Sources {
        file,
        fallback: args.fallback_config,
        variables,
        overrides: args.overrides,
        may_lack_files: args.without_files,
    };
    if let Err((exit, problem)) = console::start_of_node(&sources, args.check) {
        complain(&problem);
        return ExitCode::from(exit);
    }
    let outcome = if args.without_files {
        check_without_files(&sources)
    } else if args.check {
        check(&sources, args.read_only)
    } else {
        klamm_node::run(
            &sources,
            ServerOptions { follow_stdin: args.stop_with_stdin, ..ServerOptions::default() },
        )
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.to_string().lines().for_each(complain);
            ExitCode::from(if error.is_configuration() { EXIT_CONFIGURATION } else { EXIT_FAILED })
        }
    }
}

/// Checks whether a node can start with its settings, and prints those without effect.
fn check(sources: &Sources, is_read_only: bool) -> Result<(), NodeError> {
    let mut checked = CheckedSettings::read(sources)?;
    let warnings = checked.check_security()?;
    checked.check_directories()?;
    checked.notices().iter().chain(&warnings).for_each(|notice| complain(notice));
    if let Some(store) = checked.check_store(is_read_only)? {
        let outcome = if is_read_only { "can be listed" } else { "works" };
        let _ = writeln!(io::stdout().lock(), "the object store {store} {outcome}");
    }
    let (node, dirs) = (checked.config.node_id, &checked.config.log_dirs);
    let dirs: Vec<String> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    // If stdout is closed, the exit code still shows the result.
    let _ = writeln!(io::stdout().lock(), "node {node} can start; its records go to {}", dirs.join(", "));
    Ok(())
}

fn check_without_files(sources: &Sources) -> Result<(), NodeError> {
    let checked = CheckedSettings::read(sources)?;
    checked.check_access()?;
    checked.notices().iter().for_each(|notice| complain(notice));
    let _ =
        writeln!(io::stdout().lock(), "the settings are valid; the files that they name were not checked");
    Ok(())
}

/// Prints one line to standard error. Nothing can be done if that is closed.
fn complain(line: &str) {
    let _ = writeln!(io::stderr().lock(), "klamm: {}", klamm_cli::without_error_numbers(line));
}

//! `cargo xtask codegen`: writes the committed code that is generated: Kafka's messages from their listing, and the
//! messages and stubs of gRPC from `proto/`. It can also rewrite the listing from an archive of Kafka.

use std::path::PathBuf;

use clap::Args;
use klamm_codegen::Paths;

use crate::command;
use crate::workspace::Workspace;

#[derive(Args)]
pub(crate) struct Options {
    /// First rewrite the listing from the message schemas in this `kafka-clients` archive; needs `unzip`
    #[arg(long, value_name = "JAR")]
    import: Option<PathBuf>,
}

/// Imports the schemas if requested, then generates the code.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let paths = Paths::of_workspace(&workspace.root);
    if let Some(archive) = &options.import {
        println!("{} messages imported", klamm_codegen::import(archive, &paths)?);
    }
    println!("{} files generated", klamm_codegen::generate(&paths)?);
    command::run(command::cargo(&workspace.root).args(["run", "--quiet", "--package", "klamm-protogen"]))
}

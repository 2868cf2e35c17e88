//! `klamm schema import`.

use std::io::Write;
use std::path::PathBuf;

use klamm_registry::client::{Import, RegistryAddress, RegistryClient};
use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::output::{Format, json, warn_unused};

/// The registry to copy.
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// The registry to copy: http://[USER:PASSWORD@]HOST:PORT. It is only read.
    #[arg(value_name = "URL")]
    source: String,
    /// The certificates to trust for that registry, instead of the public CAs: PEM, PKCS12 or JKS.
    #[arg(long, value_name = "FILE")]
    source_truststore: Option<PathBuf>,
    /// The password of that file.
    #[arg(long, value_name = "PASSWORD", requires = "source_truststore")]
    source_truststore_password: Option<String>,
    /// Leave out this subject; may be repeated.
    #[arg(long, value_name = "SUBJECT")]
    skip: Vec<String>,
    /// Only count what would be copied, and look for conflicts.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The result, in JSON.
#[derive(Serialize)]
struct ImportRow {
    subjects: usize,
    versions: usize,
    /// The versions that the registry lacked.
    new_versions: usize,
    imported: bool,
}

pub(super) async fn run(args: &ImportArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let password = args.source_truststore_password.as_deref();
    let source =
        RegistryAddress::new(&args.source, args.source_truststore.clone(), password).map_err(|error| {
            Failure::Usage { message: error.to_string(), hint: "name the registry that is to be copied" }
        })?;
    let source = RegistryClient::new(source, args.shared.connect.timeout());
    let target = args.shared.client().await?;
    let warn = |subject: &str| warn_unused(&format!("--skip {subject}"), "the source has no such subject");
    let import = Import::plan(&source, &target, &args.skip, warn).await?;
    if !args.dry_run {
        import.run(&target).await?;
    }
    let row = ImportRow {
        subjects: import.subject_count(),
        versions: import.version_count(),
        new_versions: import.missing_count(),
        imported: !args.dry_run,
    };
    match args.shared.format() {
        Format::Json => json::line(stdout, &row)?,
        Format::Table => {
            let ImportRow { subjects, versions, new_versions, .. } = row;
            let verb = if args.dry_run { "would be imported" } else { "imported" };
            let present = versions - new_versions;
            writeln!(
                stdout,
                "subjects: {subjects}; versions: {new_versions} {verb}, {present} already here"
            )?;
        }
    }
    Ok(Exit::Done)
}

//! `klamm schema config`.

use std::io::Write;

use klamm_registry::client::Setting;
use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::output::say;

/// The settings to show or change.
#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// The subject. Default: the registry, whose settings apply to subjects that have none.
    #[arg(value_name = "SUBJECT")]
    subject: Option<String>,
    /// Set the compatibility level: backward, forward, full, each also with _transitive, or none. default removes the
    /// setting.
    #[arg(long, value_name = "LEVEL", value_parser = |text: &str| Setting::Compatibility.parse(text))]
    compatibility: Option<String>,
    /// Set the mode: readwrite, readonly, readonly_override or import. default removes the setting.
    #[arg(long, value_name = "MODE", value_parser = |text: &str| Setting::Mode.parse(text))]
    mode: Option<String>,
    /// Only show the current values, and what would be changed.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

/// A setting, in JSON.
#[derive(Serialize)]
struct SettingRow {
    name: &'static str,
    value: String,
    /// `subject`, or `registry` for a value of the registry or of the subject's context.
    source: &'static str,
}

pub(super) async fn run(args: &ConfigArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let subject = args.subject.as_deref();
    let registry = args.shared.client().await?;
    let mut changes = [(Setting::Compatibility, &args.compatibility), (Setting::Mode, &args.mode)];
    // The level cannot be changed while the mode is read-only.
    if !args.mode.as_ref().is_some_and(|mode| mode.starts_with("READONLY")) {
        changes.reverse();
    }
    for (setting, value) in changes {
        match value.as_deref() {
            None => {}
            Some(value) if args.dry_run => say(&format!("{} would be set to {value}", setting.name())),
            Some(value) => registry.change(setting, subject, value).await?,
        }
    }
    let mut settings = Vec::new();
    for setting in [Setting::Compatibility, Setting::Mode] {
        let (value, is_own) = registry.setting(setting, subject).await?;
        let source = if is_own && subject.is_some() { "subject" } else { "registry" };
        settings.push(SettingRow { name: setting.name(), value, source });
    }
    let cells = |row: &SettingRow| [row.name.to_owned(), row.value.clone(), row.source.to_owned()];
    rows::print(stdout, args.shared.format(), settings, (["NAME", "VALUE", "SOURCE"], cells))?;
    Ok(Exit::Done)
}

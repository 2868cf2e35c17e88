//! Parses, applies and prints changes of settings.

use std::io::{self, Write};

use klamm_client::{Admin, ClientError, ConfigOperation, ConfigResource, loss};
use klamm_config::units::plain_value;
use klamm_config::{Setting, server_setting};
use serde::Serialize;

use super::resource::rejected;
use crate::clock::now;
use crate::exit::Failure;
use crate::input::ask::ConfirmArgs;
use crate::output::{Format, json, say};
use crate::session::ConnectArgs;

/// A setting, and what to do with it.
pub(crate) type Operation = (String, ConfigOperation);

/// Reads `NAME=VALUE`, and `NAME+=ITEM` and `NAME-=ITEM` for lists.
pub(crate) fn operation(text: &str) -> Result<Operation, &'static str> {
    let (name, value) = text.split_once('=').ok_or("not of the form NAME=VALUE")?;
    let value = value.trim().to_owned();
    let (name, operation) = if let Some(name) = name.strip_suffix('+') {
        (name, ConfigOperation::Append(value))
    } else if let Some(name) = name.strip_suffix('-') {
        (name, ConfigOperation::Subtract(value))
    } else {
        (name, ConfigOperation::Set(plain_value(name.trim(), &value)))
    };
    if name.trim().is_empty() {
        Err("not of the form NAME=VALUE")
    } else {
        Ok((name.trim().to_owned(), operation))
    }
}

/// The options of a command that [`apply`] needs.
#[derive(Clone, Copy)]
pub(crate) struct ApplyOptions<'a> {
    pub(crate) dry_run: bool,
    pub(crate) confirm: ConfirmArgs,
    pub(crate) connect: &'a ConnectArgs,
}

/// Changes settings, or only asks whether that could be done. If the change deletes records, this says how
/// many, and asks on a terminal.
pub(crate) async fn apply(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[Operation],
    options: ApplyOptions<'_>,
) -> Result<(), Failure> {
    let ApplyOptions { dry_run, confirm, connect } = options;
    if warn_of_loss(admin, resource, changes).await? && !dry_run {
        confirm.confirm_on_terminal(connect, "make this change?")?;
    }
    send(admin, resource, changes, dry_run).await
}

/// Like [`apply`], but refuses the change unless it is known to delete no record.
pub(crate) async fn apply_keeping_records(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[Operation],
    dry_run: bool,
) -> Result<(), Failure> {
    if warn_of_loss(admin, resource, changes).await? {
        return Err(Failure::Impossible {
            message: format!("{} was not changed, because it could lose records", subject(resource)),
            hint: "leave out --keep-records only if these records may go",
        });
    }
    send(admin, resource, changes, dry_run).await
}

/// Checks the changes, and prints what they would delete. Returns whether they may delete records.
async fn warn_of_loss(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[Operation],
) -> Result<bool, Failure> {
    warn_of_unknown_removals(admin, resource, changes).await;
    let warnings = loss::before_change(admin, resource, changes, now()).await;
    let warnings = warnings.map_err(|error| refused(resource, error))?;
    for warning in &warnings {
        say(warning);
    }
    Ok(!warnings.is_empty())
}

async fn send(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[Operation],
    dry_run: bool,
) -> Result<(), Failure> {
    let outcome = if dry_run {
        admin.check_configs(resource, changes).await
    } else {
        admin.alter_configs(resource, changes).await
    };
    outcome.map_err(|error| refused(resource, error))
}

/// Warns if a setting that is to be reset does not exist. Brokers accept that, so a typing error would go unnoticed.
async fn warn_of_unknown_removals(admin: &Admin, resource: &ConfigResource, changes: &[Operation]) {
    let removals = changes.iter().filter(|(_, operation)| matches!(operation, ConfigOperation::Delete));
    // Brokers may list throttles and the settings of a single listener only while they are set.
    let is_listed =
        |name: &&String| !name.starts_with("listener.name.") && !name.ends_with(".throttled.rate");
    let mut unknown = Vec::from_iter(removals.map(|(name, _)| name).filter(is_listed));
    let mut listings = vec![resource.clone()];
    // These two resources list only what is set.
    match resource {
        ConfigResource::AllBrokers => {
            listings.extend(admin.cluster().brokers().first().map(|(id, _)| ConfigResource::Broker(*id)));
        }
        ConfigResource::ClientMetrics(_) => return,
        _ => {}
    }
    for listing in listings {
        if unknown.is_empty() {
            break;
        }
        // A user may have the right to change settings without the right to see them.
        let Ok(entries) = admin.describe_configs(&listing).await else { return };
        unknown.retain(|name| entries.iter().all(|entry| entry.name != **name));
    }
    for name in unknown {
        say(&format!("warning: {} has no setting {name}", subject(resource)));
    }
}

fn refused(resource: &ConfigResource, error: ClientError) -> Failure {
    rejected(&subject(resource), error)
}

fn subject(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("topic {name}"),
        ConfigResource::Broker(id) => format!("broker {id}"),
        ConfigResource::BrokerLoggers(id) => format!("loggers of broker {id}"),
        ConfigResource::AllBrokers => "brokers".to_owned(),
        ConfigResource::Group(name) => format!("group {name}"),
        ConfigResource::ClientMetrics(name) => format!("client metrics {name}"),
    }
}

/// A change, in JSON.
#[derive(Serialize)]
pub(crate) struct ChangeRow<'a> {
    resource: &'a str,
    name: &'a str,
    operation: &'static str,
    value: Option<&'a str>,
    done: bool,
}

impl<'a> ChangeRow<'a> {
    fn new(resource: &'a str, (name, operation): &'a Operation, done: bool) -> Self {
        let (operation, value) = match operation {
            ConfigOperation::Set(value) => ("set", Some(value)),
            ConfigOperation::Delete => ("unset", None),
            ConfigOperation::Append(value) => ("append", Some(value)),
            ConfigOperation::Subtract(value) => ("subtract", Some(value)),
        };
        // The output of a script ends up in logs.
        let is_secret = server_setting(name).is_some_and(Setting::is_sensitive);
        Self {
            resource,
            name,
            operation,
            value: value.map(|value| if is_secret { "(hidden)" } else { value }),
            done,
        }
    }

    /// Prints the changes that were made, or would be.
    pub(crate) fn print(
        out: &mut impl Write,
        format: Format,
        resource: &str,
        changes: &[Operation],
        dry_run: bool,
    ) -> io::Result<()> {
        for change in changes {
            let row = ChangeRow::new(resource, change, !dry_run);
            if format == Format::Json {
                json::line(out, &row)?;
                continue;
            }
            let could = if dry_run { "could be " } else { "" };
            match row.value {
                Some(value) => {
                    writeln!(out, "{resource}: {} {could}{}: {value}", row.name, past(row.operation))?;
                }
                None => writeln!(out, "{resource}: {} {could}unset", row.name)?,
            }
        }
        Ok(())
    }
}

fn past(operation: &str) -> &'static str {
    match operation {
        "append" => "appended to",
        "subtract" => "taken from",
        _ => "set",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_not_printed() {
        let changes = ["listener.name.tls.ssl.keystore.key=PEM", "ssl.key.password=PEM", "retention.ms=5"];
        let changes = changes.map(|text| operation(text).unwrap());
        for format in [Format::Json, Format::Table] {
            let mut out = Vec::new();
            ChangeRow::print(&mut out, format, "broker/1", &changes, false).unwrap();
            let out = String::from_utf8(out).unwrap();
            assert!(!out.contains("PEM") && out.contains('5'), "{out}");
        }
    }

    #[test]
    fn operations_are_read() {
        let text = |text: &str| text.to_owned();
        assert_eq!(operation("a.b = c=d"), Ok((text("a.b"), ConfigOperation::Set(text("c=d")))));
        assert_eq!(operation("a.ms=7d"), Ok((text("a.ms"), ConfigOperation::Set(text("604800000")))));
        assert_eq!(operation("l+=x"), Ok((text("l"), ConfigOperation::Append(text("x")))));
        assert_eq!(operation("l-=x"), Ok((text("l"), ConfigOperation::Subtract(text("x")))));
        assert_eq!(operation("a="), Ok((text("a"), ConfigOperation::Set(String::new()))));
        assert!(operation("a").is_err() && operation("=x").is_err() && operation("+=x").is_err());
    }
}

//! The options that say whose settings are meant.

use std::ffi::OsString;

use crate::kafka::Ended;

#[derive(Debug, clap::Args)]
pub(super) struct SelectionArgs {
    /// topics, brokers, broker-loggers, groups, client-metrics, users, clients or ips; users and clients go together.
    #[arg(long)]
    entity_type: Vec<String>,
    /// The name of the topic, the id of the broker and the like; one for each --entity-type.
    #[arg(long)]
    entity_name: Vec<String>,
    /// In place of --entity-name: the defaults of all brokers, users, clients or ips.
    #[arg(long, action = clap::ArgAction::Count)]
    entity_default: u8,
    /// Short for --entity-type topics --entity-name.
    #[arg(long)]
    topic: Option<String>,
    /// Short for --entity-type brokers --entity-name.
    #[arg(long)]
    broker: Option<String>,
    /// Short for --entity-type brokers --entity-default.
    #[arg(long)]
    broker_defaults: bool,
    /// Short for --entity-type broker-loggers --entity-name.
    #[arg(long)]
    broker_logger: Option<String>,
    /// Short for --entity-type groups --entity-name.
    #[arg(long)]
    group: Option<String>,
    /// Short for --entity-type client-metrics --entity-name.
    #[arg(long)]
    client_metrics: Option<String>,
    /// Short for --entity-type users --entity-name.
    #[arg(long)]
    user: Option<String>,
    /// Short for --entity-type users --entity-default.
    #[arg(long)]
    user_defaults: bool,
    /// Short for --entity-type clients --entity-name.
    #[arg(long)]
    client: Option<String>,
    /// Short for --entity-type clients --entity-default.
    #[arg(long)]
    client_defaults: bool,
    /// Short for --entity-type ips --entity-name.
    #[arg(long)]
    ip: Option<String>,
    /// Short for --entity-type ips --entity-default.
    #[arg(long)]
    ip_defaults: bool,
}

/// Which entities of a type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Name<'a> {
    Given(&'a str),
    Default,
    All,
}

/// An entity type, in the plural, and a name.
pub(super) type Part<'a> = (&'a str, Name<'a>);

impl SelectionArgs {
    /// At least one part. Names and defaults belong to the types in the order that they have in `arguments`.
    pub(super) fn parts(&self, arguments: &[OsString]) -> Result<Vec<Part<'_>>, Ended> {
        let mut given = self.entity_name.iter();
        let mut names = arguments.iter().filter_map(|argument| match argument.to_str()? {
            option if option.starts_with("--entity-n") => given.next().map(|name| Name::Given(name)),
            option if option.starts_with("--entity-d") => Some(Name::Default),
            _ => None,
        });
        if self.entity_name.len() + usize::from(self.entity_default) > self.entity_type.len() {
            return Err(Ended::err("Each --entity-name and --entity-default needs an --entity-type"));
        }
        let mut parts: Vec<_> =
            self.entity_type.iter().map(|kind| (kind.as_str(), names.next().unwrap_or(Name::All))).collect();
        for (kind, name, is_default) in [
            ("topics", &self.topic, false),
            ("brokers", &self.broker, self.broker_defaults),
            ("broker-loggers", &self.broker_logger, false),
            ("groups", &self.group, false),
            ("client-metrics", &self.client_metrics, false),
            ("users", &self.user, self.user_defaults),
            ("clients", &self.client, self.client_defaults),
            ("ips", &self.ip, self.ip_defaults),
        ] {
            parts.extend(name.as_deref().map(|name| (kind, Name::Given(name))));
            parts.extend(is_default.then_some((kind, Name::Default)));
        }
        // `--entity-type topics --topic orders` names the type twice.
        if let [(kind, Name::All), (same, _)] = parts[..]
            && kind == same
        {
            parts.remove(0);
        }
        match parts[..] {
            [] => Err(Ended::err("At least one entity type must be specified")),
            [_] | [("users", _), ("clients", _)] | [("clients", _), ("users", _)] => Ok(parts),
            _ => Err(Ended::err("Only 'users' and 'clients' entity types may be specified together")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::parse;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        selection: SelectionArgs,
    }

    #[test]
    fn names_belong_to_types_in_their_order() {
        let (bob, app) = (Name::Given("bob"), Name::Given("app"));
        let both = "--entity-type users --entity-type clients";
        for (line, expected) in [
            (
                format!("{both} --entity-default --entity-name app"),
                Some(vec![("users", Name::Default), ("clients", app)]),
            ),
            (
                format!("{both} --entity-name=bob --entity-default"),
                Some(vec![("users", bob), ("clients", Name::Default)]),
            ),
            (format!("{both} --entity-name bob"), Some(vec![("users", bob), ("clients", Name::All)])),
            ("--client app --user bob".to_owned(), Some(vec![("users", bob), ("clients", app)])),
            ("--entity-type users --user bob".to_owned(), Some(vec![("users", bob)])),
            ("--topic orders --broker 1".to_owned(), None),
            ("--entity-type topics --entity-name a --entity-name b".to_owned(), None),
        ] {
            let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
            let Line { selection } = parse(&arguments).unwrap();
            assert_eq!(selection.parts(&arguments).ok(), expected, "{line}");
        }
    }
}

//! The configuration reference, made from the table.

use std::fmt::Write as _;

use crate::{Scope, Setting, Table, Treatment, server_synonyms, topic_synonyms};

const HEAD: &str = "\
# Settings

<!-- Made from the table in crates/config/settings by
     `cargo run -p klamm-config --example configuration_reference > docs/reference/settings.md`; a test compares. -->

A node reads its settings from a file in the format of Kafka's `server.properties` (`klamm server FILE`), then
from environment variables as the Apache image maps them (`KAFKA_LOG_RETENTION_MS` is `log.retention.ms`: `_` stands
for `.`, `__` for `_`, `___` for `-`; `CLUSTER_ID` is `klamm.cluster.id`), then from `--override NAME=VALUE`. If a setting
is given more than once, the last value applies. `klamm server FILE --check` validates the settings without starting the node.

The file may be in UTF-8, UTF-16 or Latin-1, with any line endings. Values are taken literally: quotes are not removed, and
variables such as `${HOME}` are not expanded, except for the references of
[`config.providers`](../operate/tls-and-logins.md#secrets-in-settings). `KLAMM_DATA_DIR` is the default of `log.dirs`;
the image sets it to `/var/lib/klamm`. Likewise, `KLAMM_OPEN_LISTENERS` is the default of `klamm.open.listeners`. In the
variable of a Kafka setting, a backslash is an escape as in a file.

Klamm recognizes every Kafka 4.4 setting. A node does not start if a setting is misspelt, has an invalid value, or needs a
feature that Klamm lacks; the error has the name, the source and the allowed values. An unknown `KAFKA_*` variable is an error only
if it looks like a misspelt setting; otherwise it gets a warning. Empty variables, and those that Kubernetes creates for
services, are ignored. `klamm.unknown.settings=warn` turns all errors about unknown names into warnings. Settings that
Kafka has removed, and those of clients, get a warning that says what replaced them, or an error if ignoring them would change the behaviour.

The first tables list the settings that have an effect. Those that accept [only their default](#settings-that-accept-only-their-default) and those
[without an effect](#settings-without-an-effect) follow at the end.

The column **Changes** says when a value can change: *start* needs a restart, *broker* is dynamic per broker,
and *cluster* is dynamic per broker or cluster-wide. Some settings that are dynamic in Kafka need a
restart in Klamm, which rejects dynamic changes to them.

";

const UNSUPPORTED: &str = "\
## Settings that accept only their default

Any other value is rejected, because Klamm would not honour it.
";

const IGNORED: &str = "\
## Settings without an effect

They are accepted, with a notice in the log. So are the variables of the Apache image for Java, JMX and Log4j
(`KAFKA_HEAP_OPTS`, `KAFKA_JMX_OPTS`, `KAFKA_LOG4J_...` and the like).
";

/// The reference as Markdown.
pub fn configuration_reference() -> String {
    let mut text = HEAD.to_owned();
    let used = |table| public(table).filter(|setting| matches!(setting.treatment, Treatment::Used));
    let server =
        |own: bool| used(Table::Server).filter(move |setting| setting.name.starts_with("klamm.") == own);
    section(&mut text, "Klamm-only node settings", Table::Server, server(true));
    section(&mut text, "Node settings", Table::Server, server(false));
    section(&mut text, "Topic settings", Table::Topic, used(Table::Topic));
    section(&mut text, "Group settings", Table::Group, used(Table::Group));
    let subscriptions = "Client metrics subscription settings";
    section(&mut text, subscriptions, Table::ClientMetrics, used(Table::ClientMetrics));
    reasons(&mut text, UNSUPPORTED, |setting| match setting.treatment {
        Treatment::Unsupported(reason) => Some(reason),
        Treatment::Used | Treatment::Ignored(_) => None,
    });
    reasons(&mut text, IGNORED, |setting| match setting.treatment {
        Treatment::Ignored(reason) => Some(reason),
        Treatment::Used | Treatment::Unsupported(_) => None,
    });
    text.truncate(text.trim_end().len());
    text.push('\n');
    text
}

fn public(table: Table) -> impl Iterator<Item = &'static Setting> {
    table.settings().iter().filter(|setting| !setting.internal)
}

/// One table of the settings for which `reason` returns why they are not used.
fn reasons(text: &mut String, head: &str, reason: fn(&Setting) -> Option<&'static str>) {
    let _ = writeln!(text, "{head}\n| name | of | default | why |\n|---|---|---|---|");
    let tables = [
        (Table::Server, "node"),
        (Table::Topic, "topic"),
        (Table::Group, "group"),
        (Table::ClientMetrics, "subscription"),
    ];
    for (table, owner) in tables {
        for setting in public(table) {
            let Some(why) = reason(setting) else { continue };
            let _ = writeln!(text, "| `{}` | {owner} | {} | {why} |", setting.name, default_text(setting));
        }
    }
    text.push('\n');
}

fn section<'a>(text: &mut String, title: &str, table: Table, settings: impl Iterator<Item = &'a Setting>) {
    let mut settings = settings.peekable();
    if settings.peek().is_none() {
        return;
    }
    let of_nodes = table == Table::Server;
    // Writing to a string does not fail.
    let _ = writeln!(text, "## {title}\n");
    let _ = writeln!(
        text,
        "| name | type | default | allowed |{} meaning |",
        if of_nodes { " Changes |" } else { "" }
    );
    let _ = writeln!(text, "|---|---|---|---|{}---|", if of_nodes { "---|" } else { "" });
    for setting in settings {
        let _ = writeln!(text, "{}", row(setting, table));
    }
    text.push('\n');
}

fn default_text(setting: &Setting) -> String {
    match setting.default {
        _ if setting.required => "must be given".to_owned(),
        None => "none".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    }
}

fn row(setting: &Setting, table: Table) -> String {
    let default = default_text(setting);
    let changes = match (table, setting.scope) {
        (Table::Server, Scope::ReadOnly) => " start |",
        (Table::Server, Scope::PerBroker) => " broker |",
        (Table::Server, Scope::ClusterWide) => " cluster |",
        (Table::Topic | Table::Group | Table::ClientMetrics, _) => "",
    };
    let synonyms = match table {
        Table::Topic => topic_synonyms(setting.name),
        Table::Server => server_synonyms(setting.name),
        Table::Group | Table::ClientMetrics => &[],
    };
    let names: Vec<String> = synonyms
        .iter()
        .filter(|synonym| table == Table::Topic || synonym.name != setting.name)
        .map(|synonym| format!("`{}`", synonym.name))
        .collect();
    let also = match (table, names.is_empty()) {
        (_, true) => String::new(),
        (Table::Topic, false) => format!(" Default from {}.", names.join(", ")),
        (_, false) => format!(" Also given as {}.", names.join(", ")),
    };
    let (name, kind, allowed) = (setting.name, setting.kind, setting.allowed_text());
    let allowed = allowed.replace('|', "\\|").replace('*', "\\*");
    let doc = setting.doc.replace('*', "\\*");
    format!("| `{name}` | {kind} | {default} | {allowed} |{changes} {doc}{also} |")
}

//! The configuration reference, made from the table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::setting::Allowed;
use crate::{Kind, Scope, Setting, Table, Treatment, topic_synonyms};

const HEAD: &str = "\
# Settings

<!-- Made from the table in crates/config/settings by
     `cargo run -p klamm-config --example configuration_reference > docs/reference/settings.md`; a test compares. -->

A node reads its settings from a file in the format of Kafka's `server.properties` (`klamm server FILE`), then
from environment variables as the Apache image maps them (`KAFKA_LOG_RETENTION_MS` is `log.retention.ms`: `_` stands
for `.`, `__` for `_`, `___` for `-`), then from `--override NAME=VALUE`. If a setting
is given more than once, the last value applies. `klamm server FILE --check` validates the settings without starting the node.

The file is UTF-8, or UTF-16 with a byte-order mark, with any line endings. Comments may be in another encoding, such as Latin-1; a value that cannot be decoded is an error that names its line.
Values are taken literally: quotes are not removed, and variables such as `${HOME}` are not expanded, except for the references of
[`config.providers`](../operate/tls-and-logins.md#secrets-in-settings). `KLAMM_DATA_DIR` is the default of `log.dirs`;
the image sets it to `/var/lib/klamm`. Likewise, `KLAMM_OPEN_LISTENERS` is the default of `klamm.open.listeners`. In the
variable of a Kafka setting, a backslash is an escape as in a file.

A setting whose name ends with `.ms`, `.seconds`, `.minutes` or `.hours` also takes a duration, such as `7d`, `1h30m` or `PT1H`, if that is a whole number of its unit.
So does `share.auto.offset.reset`, as `by_duration:7d`. A setting that counts bytes also takes `KiB`, `MiB`, `GiB` or `TiB`, as in `segment.bytes=1GiB`, but not `G` or `GB`.
Units work in a node's settings, client property files, `klamm` commands and the console, and the value is stored as a plain number. Kafka's API and tools take only plain numbers.

Klamm recognizes every Kafka 4.4 setting, but some accept [only their default](#settings-that-accept-only-their-default) or have
[no effect](#settings-without-an-effect). A node does not start if a setting is misspelt, has an invalid value, or needs a
feature that Klamm lacks. An unknown `KAFKA_*` variable is an error only
if it looks like a misspelt setting; otherwise it gets a warning. Empty variables, and those that Kubernetes creates for
services, are ignored. `klamm.unknown.settings=warn` turns all errors about unknown names into warnings. Settings that
Kafka has removed, and those of clients, get a warning that says what replaced them, or an error if ignoring them would change the behaviour.

A node setting that is marked *dynamic* can be changed at runtime, for one broker or the whole cluster. All others need a restart,
including some that are dynamic in Kafka. As in Kafka, a `short` has 16 bits, an `int` 32 and a `long` 64, and a `list` is separated by commas.

";

const NODES: &str = "\
## Node settings

The brokers' defaults for [topics](#topic-settings) and [groups](#group-settings) are listed with the settings that they apply to.
";

const TOPICS: &str = "\
## Topic settings

A topic that does not set a value uses the *broker default*. Where there are several, the first that is set applies.
";

const GROUPS: &str = "\
## Group settings

A group's own value must be within the brokers' limits, such as `group.share.min.session.timeout.ms` and `group.share.max.session.timeout.ms`.
";

const UNSUPPORTED: &str = "\
## Settings that accept only their default

Any other value is rejected, because Klamm would not honour it. Settings that are shown without a value must stay unset.
";

const IGNORED: &str = "\
## Settings without an effect

They are accepted, with a notice in the log. So are the variables of the Apache image for Java, JMX and Log4j
(`KAFKA_HEAP_OPTS`, `KAFKA_JMX_OPTS`, `KAFKA_LOG4J_...` and the like).
";

const TABLES: [Table; 4] = [Table::Server, Table::Topic, Table::Group, Table::ClientMetrics];

/// The reference as Markdown.
pub fn configuration_reference() -> String {
    let mut text = HEAD.to_owned();
    let (own, of_kafka): (Vec<_>, Vec<_>) =
        node_settings().into_iter().partition(|setting| setting.name.starts_with("klamm."));
    section(&mut text, "## Klamm-only node settings\n", Table::Server, &own);
    section(&mut text, NODES, Table::Server, &of_kafka);
    section(&mut text, TOPICS, Table::Topic, &used(Table::Topic));
    section(&mut text, GROUPS, Table::Group, &used(Table::Group));
    let subscriptions = "## Client metrics subscription settings\n";
    section(&mut text, subscriptions, Table::ClientMetrics, &used(Table::ClientMetrics));
    list_by_reason(&mut text, UNSUPPORTED, |setting| match (setting.treatment, setting.default) {
        (Treatment::Unsupported(reason), Some(value)) => Some((reason, format!("{}={value}", setting.name))),
        (Treatment::Unsupported(reason), None) => Some((reason, setting.name.to_owned())),
        (Treatment::Used | Treatment::Ignored(_), _) => None,
    });
    list_by_reason(&mut text, IGNORED, |setting| match setting.treatment {
        Treatment::Ignored(reason) => Some((reason, setting.name.to_owned())),
        Treatment::Used | Treatment::Unsupported(_) => None,
    });
    text.truncate(text.trim_end().len());
    text.push('\n');
    text
}

fn public(table: Table) -> impl Iterator<Item = &'static Setting> {
    table.settings().iter().filter(|setting| !setting.internal)
}

fn used(table: Table) -> Vec<&'static Setting> {
    public(table).filter(|setting| setting.treatment == Treatment::Used).collect()
}

/// The settings of a node, without those that share the row of a topic's or a group's setting.
fn node_settings() -> Vec<&'static Setting> {
    let mut shared = BTreeSet::new();
    for table in [Table::Topic, Table::Group] {
        for setting in used(table) {
            shared.extend(broker_defaults(setting, table).iter().map(|default| default.name));
        }
    }
    used(Table::Server).into_iter().filter(|setting| !shared.contains(setting.name)).collect()
}

/// The settings of a node that are the default of `setting`, in order of precedence.
fn broker_defaults(setting: &Setting, table: Table) -> Vec<&'static Setting> {
    match table {
        Table::Topic => topic_synonyms(setting.name)
            .iter()
            .filter_map(|synonym| Table::Server.find(synonym.name))
            .collect(),
        Table::Group => Vec::from_iter(Table::Server.find(&format!("group.{}", setting.name))),
        Table::Server | Table::ClientMetrics => Vec::new(),
    }
}

/// Lists the settings that have the same reason together. `entry` returns the reason and the text for a setting.
fn list_by_reason(text: &mut String, head: &str, entry: fn(&Setting) -> Option<(&'static str, String)>) {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for table in TABLES {
        let owner = match table {
            Table::Server => "",
            Table::Topic => " (topic)",
            Table::Group => " (group)",
            Table::ClientMetrics => " (subscription)",
        };
        for (reason, name) in public(table).filter_map(entry) {
            by_reason.entry(reason).or_default().push(format!("`{name}`{owner}"));
        }
    }
    let mut rows = Vec::from_iter(by_reason.iter().map(|(reason, names)| (names.join(", "), reason)));
    rows.sort();
    // Writing to a string does not fail.
    let _ = writeln!(text, "{head}\n| settings | reason |\n|---|---|");
    for (names, reason) in rows {
        let _ = writeln!(text, "| {names} | {reason} |");
    }
    text.push('\n');
}

fn section(text: &mut String, head: &str, table: Table, settings: &[&Setting]) {
    let has_broker_defaults = matches!(table, Table::Topic | Table::Group);
    let columns = if has_broker_defaults {
        "| name | values | default | meaning | broker default |\n|---|---|---|---|---|"
    } else {
        "| name | values | default | meaning |\n|---|---|---|---|"
    };
    let _ = writeln!(text, "{head}\n{columns}");
    for setting in settings {
        let name = match scope_note(setting) {
            Some(note) if table == Table::Server => format!("`{}` ({note})", setting.name),
            _ => format!("`{}`", setting.name),
        };
        let doc = setting.doc.replace('*', "\\*");
        let _ = write!(text, "| {name} | {} | {} | {doc} |", values_text(setting), default_text(setting));
        if has_broker_defaults {
            let _ = write!(text, " {} |", broker_defaults_text(setting, table));
        }
        text.push('\n');
    }
    text.push('\n');
}

fn scope_note(setting: &Setting) -> Option<&'static str> {
    match setting.scope {
        Scope::ReadOnly => None,
        Scope::PerBroker => Some("dynamic, only per broker"),
        Scope::ClusterWide => Some("dynamic"),
    }
}

/// The names of the brokers' defaults, with their values where those differ from the setting's own.
fn broker_defaults_text(setting: &Setting, table: Table) -> String {
    let mut texts = Vec::new();
    for default in broker_defaults(setting, table) {
        let mut notes = Vec::from_iter(scope_note(default).map(str::to_owned));
        if values_text(default) != values_text(setting) {
            notes.push(values_text(default));
        }
        if notes.is_empty() {
            texts.push(format!("`{}`", default.name));
        } else {
            texts.push(format!("`{}` ({})", default.name, notes.join("; ")));
        }
    }
    if texts.is_empty() { "none".to_owned() } else { texts.join(", ") }
}

fn default_text(setting: &Setting) -> String {
    match setting.default {
        _ if setting.required => "required".to_owned(),
        None => "none".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    }
}

/// The type, and the limits that the type does not imply.
fn values_text(setting: &Setting) -> String {
    let kind = setting.kind;
    match &setting.allowed {
        Allowed::Any | Allowed::NonEmpty => kind.to_string(),
        Allowed::Range(least, most) => range_text(kind, *least, *most),
        Allowed::RangeOr(least, most, other) => format!("{}, or {other}", range_text(kind, *least, *most)),
        Allowed::Fraction(least, most) => format!("{least} to {most}"),
        Allowed::OneOf(texts) | Allowed::OneOfAnyCase(texts) | Allowed::StrictList(texts) => {
            let prefix = if kind == Kind::List { "list of " } else { "" };
            format!("{prefix}`{}`", texts.join("`, `"))
        }
        Allowed::ThrottledReplicas | Allowed::OffsetReset | Allowed::HostLimits => {
            setting.allowed_text().replace('*', "\\*")
        }
    }
}

fn range_text(kind: Kind, least: i64, most: i64) -> String {
    let most_of_kind = match kind {
        Kind::Short => i64::from(i16::MAX),
        Kind::Int => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    if most == most_of_kind { format!("{kind} ≥ {least}") } else { format!("{least} to {most}") }
}

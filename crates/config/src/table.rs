//! The table: read once from the listings, one line per setting.
//!
//! A line has eight columns with `|` between them: name, type, default, allowed values, importance, scope, treatment,
//! meaning. The listings are part of the program, so a line that cannot be read is a bug, and a test reads them all.

pub(crate) mod elsewhere;
pub(crate) mod nearest;
pub(crate) mod reference;
pub(crate) mod synonyms;

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::setting::Allowed;
use crate::table::nearest::nearest;
use crate::{Importance, Kind, Scope, Setting, Treatment};

/// The kind of resource that has the settings.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Table {
    /// A node: settings in `server.properties`, and dynamic settings of brokers.
    Server,
    Topic,
    /// A group (resource type GROUP).
    Group,
    /// A subscription to clients' metrics (KIP-714).
    ClientMetrics,
}

struct Listing {
    /// In the order of their names.
    settings: Vec<Setting>,
    by_name: HashMap<&'static str, usize>,
}

static SERVER: LazyLock<Listing> = LazyLock::new(|| {
    Listing::read(&[
        include_str!("../settings/server.table"),
        include_str!("../settings/security.table"),
        include_str!("../settings/klamm.table"),
        include_str!("../settings/remote.table"),
    ])
});
static TOPIC: LazyLock<Listing> = LazyLock::new(|| Listing::read(&[include_str!("../settings/topic.table")]));
static GROUP: LazyLock<Listing> = LazyLock::new(|| Listing::read(&[include_str!("../settings/group.table")]));
static CLIENT_METRICS: LazyLock<Listing> =
    LazyLock::new(|| Listing::read(&[include_str!("../settings/client-metrics.table")]));

impl Table {
    fn listing(self) -> &'static Listing {
        match self {
            Self::Server => &SERVER,
            Self::Topic => &TOPIC,
            Self::Group => &GROUP,
            Self::ClientMetrics => &CLIENT_METRICS,
        }
    }

    /// All of its settings, in the order of their names.
    pub fn settings(self) -> &'static [Setting] {
        &self.listing().settings
    }

    pub fn find(self, name: &str) -> Option<&'static Setting> {
        let listing = self.listing();
        listing.by_name.get(name).and_then(|at| listing.settings.get(*at))
    }

    /// The known name that looks most like `name`: at most a third of it differs. `None` if none does.
    pub fn nearest(self, name: &str) -> Option<&'static str> {
        self.nearest_with_edits(name).map(|(_, name)| name)
    }

    /// Like [`nearest`](Self::nearest), with the number of edits between the two names.
    pub(crate) fn nearest_with_edits(self, name: &str) -> Option<(usize, &'static str)> {
        nearest(name, self.settings().iter().filter(|setting| !setting.internal).map(|setting| setting.name))
    }
}

impl Listing {
    fn read(texts: &[&'static str]) -> Self {
        let lines = texts.iter().flat_map(|text| text.lines());
        let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut settings: Vec<Setting> = rows
            .map(|line| {
                read_row(line).unwrap_or_else(|| panic!("the table of settings has a bad line: {line}"))
            })
            .collect();
        settings.sort_by_key(|setting| setting.name);
        let by_name = settings.iter().enumerate().map(|(at, setting)| (setting.name, at)).collect();
        Self { settings, by_name }
    }
}

fn read_row(line: &'static str) -> Option<Setting> {
    let columns: Vec<&'static str> = line.splitn(8, '|').map(str::trim).collect();
    let &[name, kind, default, allowed, importance, scope, treatment, doc] = columns.as_slice() else {
        return None;
    };
    let kind = read_kind(kind)?;
    let setting = Setting {
        name,
        kind,
        default: if matches!(default, "null" | "required") { None } else { Some(default) },
        required: default == "required",
        importance: read_importance(importance)?,
        scope: read_scope(scope.trim_end_matches("internal").trim())?,
        internal: scope.ends_with("internal"),
        treatment: read_treatment(treatment)?,
        doc: if doc.is_empty() { return None } else { doc },
        allowed: read_allowed(kind, allowed)?,
    };
    let default_fits = setting.default.is_none_or(|text| setting.parse(text).is_ok());
    default_fits.then_some(setting)
}

fn read_kind(text: &str) -> Option<Kind> {
    let kinds = [
        Kind::Boolean,
        Kind::Short,
        Kind::Int,
        Kind::Long,
        Kind::Double,
        Kind::String,
        Kind::List,
        Kind::Class,
        Kind::Password,
    ];
    kinds.into_iter().find(|kind| kind.to_string() == text)
}

fn read_importance(text: &str) -> Option<Importance> {
    Some(match text {
        "high" => Importance::High,
        "medium" => Importance::Medium,
        "low" => Importance::Low,
        _ => return None,
    })
}

fn read_scope(text: &str) -> Option<Scope> {
    Some(match text {
        "static" => Scope::ReadOnly,
        "broker" => Scope::PerBroker,
        "cluster" => Scope::ClusterWide,
        _ => return None,
    })
}

/// The reasons why settings have no effect or cannot be used, by the keyword in the table.
const REASONS: [(&str, &str); 31] = [
    ("threads", "work is spread over the machine's cores; there is no pool of this kind to size"),
    (
        "metrics",
        "metrics are served in Prometheus format; there are no samples, reporters or recording levels",
    ),
    ("purgatory", "parked requests are woken and removed one by one; there is nothing to purge"),
    ("grpc", "nodes speak gRPC to each other on connections of their own, which has its own limits"),
    ("raft", "the quorum replicates by its own Raft timing, which has no such step"),
    (
        "early-start",
        "the controllers' listener always starts first, and the others once the broker has the ACLs",
    ),
    ("metadata-log", "metadata snapshots are taken by number of entries, and the log before them is purged"),
    ("buffers", "the system sizes the buffers of its sockets better"),
    ("groups", "the group coordinator works without it"),
    (
        "transactions",
        "each transaction has a timer, each first write asks its coordinator at once, and none is left unchecked",
    ),
    ("share-state", "the share coordinator works without it"),
    ("streams", "the only assignor is sticky, which assigns no warm-up tasks"),
    ("tests", "Kafka has it for its own tests"),
    ("unbuilt", "this is not built yet"),
    ("security", "this part of security is not built yet"),
    ("kerberos", "Kerberos is not supported"),
    ("oauth", "nodes request no tokens for themselves; they authenticate by klamm.node.secret.file"),
    ("tokens", "an expired token is rejected at once, and removed when another token changes"),
    ("tls", "the TLS library has only safe algorithms, and chooses among them"),
    ("store-type", "the content of the file shows its type"),
    ("node-links", "nodes do not log in to each other as clients"),
    ("key-set", "a failed download of the keys is repeated every ten seconds"),
    ("scopes", "permissions come from ACLs, not from the scopes of a token"),
    ("tiering", "tiered storage is built in, and klamm.remote.url names the object store"),
    ("remote-cache", "indexes share the cache of klamm.remote.cache.bytes with records"),
    ("plugin", "plug-in classes are not supported"),
    ("steady", "leaderships move back continuously, at the rate of klamm.leader.rebalance.moves.per.second"),
    ("checkpoints", "this checkpoint is written at log.flush.offset.checkpoint.interval.ms"),
    ("preallocation", "on ext4, large segments get their disk space in steps ahead of the writes"),
    ("asked", "the timeout of the client's request applies"),
    ("internals", "it configures an internal component of Kafka that Klamm does not have"),
];

fn read_treatment(text: &'static str) -> Option<Treatment> {
    if text == "used" {
        return Some(Treatment::Used);
    }
    let (word, reason) = text.split_once(' ')?;
    let (_, reason) = REASONS.iter().find(|(key, _)| *key == reason)?;
    match word {
        "ignored" => Some(Treatment::Ignored(reason)),
        "refused" => Some(Treatment::Unsupported(reason)),
        _ => None,
    }
}

fn read_allowed(kind: Kind, text: &'static str) -> Option<Allowed> {
    let (least_of_kind, most_of_kind) = match kind {
        Kind::Short => (i64::from(i16::MIN), i64::from(i16::MAX)),
        Kind::Int => (i64::from(i32::MIN), i64::from(i32::MAX)),
        _ => (i64::MIN, i64::MAX),
    };
    let end = |text: &str, otherwise: i64| if text.is_empty() { Some(otherwise) } else { text.parse().ok() };
    if let Some(texts) = text.strip_prefix('{') {
        if let Some(texts) = texts.strip_suffix("}!") {
            return Some(Allowed::StrictList(texts.split(',').collect()));
        }
        return Some(match texts.strip_suffix("}~") {
            Some(texts) => Allowed::OneOfAnyCase(texts.split(',').collect()),
            None => Allowed::OneOf(texts.strip_suffix('}')?.split(',').collect()),
        });
    }
    match text {
        "any" => return Some(Allowed::Any),
        "filled" => return Some(Allowed::NonEmpty),
        "throttled" => return Some(Allowed::ThrottledReplicas),
        "limits" => return Some(Allowed::HostLimits),
        "reset" => return Some(Allowed::OffsetReset),
        _ => {}
    }
    let (range, other) = match text.split_once(" or ") {
        Some((range, other)) => (range, Some(other.parse().ok()?)),
        None => (text, None),
    };
    let (least, most) = range.split_once("..")?;
    if kind == Kind::Double {
        return Some(Allowed::Fraction(least.parse().ok()?, most.parse().ok()?));
    }
    let (least, most) = (end(least, least_of_kind)?, end(most, most_of_kind)?);
    Some(match other {
        Some(other) => Allowed::RangeOr(least, most, other),
        None => Allowed::Range(least, most),
    })
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;

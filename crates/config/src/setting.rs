//! One row of the table, and how a text becomes a value of it.

use crate::OffsetReset;
use crate::text::host_limits::read_host_limits;
use crate::text::units::without_unit;
use crate::value::{Value, ValueError};

/// The type of a setting in `DescribeConfigs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Kind {
    /// `true` or `false`, in any case.
    Boolean,
    /// 16 bits, signed.
    Short,
    /// 32 bits, signed.
    Int,
    /// 64 bits, signed.
    Long,
    /// A floating-point number of 64 bits.
    Double,
    String,
    /// Texts with commas between them.
    List,
    /// The name of a Java class.
    Class,
    /// A secret: never shown.
    Password,
}

/// How much a setting matters, as Kafka ranks it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Importance {
    /// Most operators look at it.
    High,
    /// Some do.
    Medium,
    /// Few do.
    Low,
}

/// When a setting may change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Read when the node starts.
    ReadOnly,
    /// May change while the cluster runs, for one broker at a time.
    PerBroker,
    /// May change while the cluster runs, for one broker or for all.
    ClusterWide,
}

/// How Klamm handles a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Treatment {
    /// It works as in Kafka.
    Used,
    /// It is accepted without effect. The text has the reason.
    Ignored(&'static str),
    /// Only its default is accepted, because users would miss the effect of other values. The text has the reason.
    Unsupported(&'static str),
}

/// The valid values of a setting, in addition to its type.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Allowed {
    /// Every value of the type.
    Any,
    /// Numbers from the first to the second, both included.
    Range(i64, i64),
    /// A range, or this one number outside it.
    RangeOr(i64, i64, i64),
    /// Floating-point numbers from the first to the second.
    Fraction(f64, f64),
    /// One of these texts; of a list, every item is one of them.
    OneOf(Vec<&'static str>),
    /// Like [`Self::OneOf`], ignoring case.
    OneOfAnyCase(Vec<&'static str>),
    /// A list of these texts that has no empty item.
    StrictList(Vec<&'static str>),
    /// A text that is not empty.
    NonEmpty,
    /// Pairs of partition and broker, or `*`.
    ThrottledReplicas,
    /// `latest`, `earliest` or `by_duration:` and an ISO 8601 duration.
    OffsetReset,
    /// Pairs of host and number.
    HostLimits,
}

/// A setting: one row of the table.
#[derive(Clone, PartialEq, Debug)]
pub struct Setting {
    /// Its name in Kafka, or a name that starts with `klamm.`.
    pub name: &'static str,
    pub kind: Kind,
    /// Its default as text. `None` is Kafka's `null`.
    pub default: Option<&'static str>,
    /// Whether a node does not start without it.
    pub required: bool,
    /// How much it matters.
    pub importance: Importance,
    /// When it may change. Settings of topics, groups and subscriptions always may.
    pub scope: Scope,
    /// Whether Kafka keeps it out of its documentation and of `DescribeConfigs`.
    pub internal: bool,
    /// How Klamm handles it.
    pub treatment: Treatment,
    /// Its description in one or two sentences.
    pub doc: &'static str,
    pub(crate) allowed: Allowed,
}

impl Setting {
    /// Whether its value must not be shown.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Parses a value, and checks its type and range.
    pub fn parse(&self, text: &str) -> Result<Value, ValueError> {
        let value = Value::read(self.kind, text).ok_or_else(|| self.invalid(text))?;
        let has_empty_item = || text.contains(',') && text.split(',').any(|item| item.trim().is_empty());
        match &self.allowed {
            _ if !self.allows(&value) => Err(self.invalid(text)),
            Allowed::StrictList(texts) if has_empty_item() => {
                let allowed = format!("a list of {}, or empty", texts.join(" and "));
                Err(ValueError { allowed, ..self.invalid(text) })
            }
            _ => Ok(value),
        }
    }

    /// A value in Kafka's notation, regardless of its case and spaces. An invalid value is returned unchanged.
    pub fn canonical(&self, text: &str) -> String {
        self.parse(text).map_or_else(|_| text.to_owned(), |value| value.text())
    }

    /// The default as a value. `None` if it is `null`.
    pub fn default_value(&self) -> Option<Value> {
        self.default.and_then(|text| Value::read(self.kind, text))
    }

    fn invalid(&self, text: &str) -> ValueError {
        let value = if self.is_sensitive() { "[hidden]".to_owned() } else { ValueError::cut(text) };
        let mut allowed = self.allowed_text();
        let is_number = matches!(self.kind, Kind::Short | Kind::Int | Kind::Long);
        if let Some(unit) = is_number.then(|| without_unit(self.name, text)).flatten() {
            allowed = format!("{allowed}, {unit}");
        }
        ValueError { name: self.name, value, allowed }
    }

    fn allows(&self, value: &Value) -> bool {
        match &self.allowed {
            Allowed::Any => true,
            Allowed::Range(least, most) => value.as_i64().is_some_and(|n| (*least..=*most).contains(&n)),
            Allowed::RangeOr(least, most, other) => {
                value.as_i64().is_some_and(|n| n == *other || (*least..=*most).contains(&n))
            }
            Allowed::Fraction(least, most) => value.as_f64().is_some_and(|n| (*least..=*most).contains(&n)),
            Allowed::OneOf(texts) | Allowed::StrictList(texts) => {
                value.texts().iter().all(|text| texts.contains(text))
            }
            Allowed::OneOfAnyCase(texts) => {
                value.texts().iter().all(|text| texts.iter().any(|known| known.eq_ignore_ascii_case(text)))
            }
            Allowed::NonEmpty => value.texts().iter().any(|text| !text.trim().is_empty()),
            Allowed::ThrottledReplicas => is_throttled_replicas(&value.texts()),
            Allowed::OffsetReset => value.texts().iter().all(|text| OffsetReset::parse(text).is_some()),
            Allowed::HostLimits => value.texts().iter().all(|text| read_host_limits(text).is_some()),
        }
    }

    /// The valid values, as the end of a sentence "must be ...".
    pub fn allowed_text(&self) -> String {
        match &self.allowed {
            Allowed::Any => match self.kind {
                Kind::Boolean => "true or false".to_owned(),
                Kind::Short => format!("an integer from {} to {}", i16::MIN, i16::MAX),
                Kind::Int => format!("an integer from {} to {}", i32::MIN, i32::MAX),
                Kind::Long => "an integer of 64 bits".to_owned(),
                Kind::Double => "a number".to_owned(),
                Kind::List => "a list with commas between its items".to_owned(),
                Kind::String | Kind::Password => "a text".to_owned(),
                Kind::Class => "the name of a class".to_owned(),
            },
            Allowed::Range(least, most) => self.range_text(*least, *most),
            Allowed::RangeOr(least, most, other) => format!("{}, or {other}", self.range_text(*least, *most)),
            Allowed::Fraction(least, most) => format!("a number from {least} to {most}"),
            Allowed::OneOf(texts) | Allowed::OneOfAnyCase(texts) | Allowed::StrictList(texts)
                if self.kind == Kind::List =>
            {
                format!("a list of {}", texts.join(", "))
            }
            Allowed::OneOf(texts) | Allowed::OneOfAnyCase(texts) | Allowed::StrictList(texts) => {
                format!("one of {}", texts.join(", "))
            }
            Allowed::NonEmpty => "a text that is not empty".to_owned(),
            Allowed::ThrottledReplicas => "a list of partition:broker pairs, or *".to_owned(),
            Allowed::OffsetReset => "latest, earliest or by_duration:PnDTnHnMn.nS".to_owned(),
            Allowed::HostLimits => "a list of host:number pairs, with numbers from 0".to_owned(),
        }
    }

    fn range_text(&self, least: i64, most: i64) -> String {
        let no_end = matches!(self.kind, Kind::Long | Kind::Double) && most == i64::MAX;
        if no_end { format!("at least {least}") } else { format!("from {least} to {most}") }
    }
}

fn is_throttled_replicas(items: &[&str]) -> bool {
    let is_number = |text: &str| text.bytes().all(|b| b.is_ascii_digit()) && text.parse::<i32>().is_ok();
    let is_pair = |item: &&str| item.split_once(':').is_some_and(|(p, b)| is_number(p) && is_number(b));
    matches!(items, ["*"]) || items.iter().all(is_pair)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replicas_are_pairs_or_a_star() {
        assert!(is_throttled_replicas(&[]) && is_throttled_replicas(&["*"]));
        assert!(is_throttled_replicas(&["0:1", "12:3"]));
        for bad in
            [vec!["*", "0:1"], vec!["0"], vec!["0:"], vec![":1"], vec!["-1:1"], vec!["0:1:2"], vec!["a:b"]]
        {
            assert!(!is_throttled_replicas(&bad), "{bad:?}");
        }
    }
}

//! A series of a client: its name and labels in Prometheus' syntax, whatever text the client has sent.

use std::collections::BTreeMap;

/// The most bytes in a name or a label's value, before escaping.
const TEXT_BYTES_MAX: usize = 256;
/// Every series has these labels, from the client's connection. A push cannot set them.
const CLIENT_LABELS: [&str; 5] =
    ["client_id", "client_instance_id", "client_software_name", "client_software_version", "principal"];

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Series {
    pub(super) name: Box<str>,
    /// The labels from the push, as [`Labels::text`] writes them.
    pub(super) labels: Box<str>,
    pub(super) is_counter: bool,
    /// Whether the client has sent the change since its previous push, instead of the value.
    pub(super) is_delta: bool,
    pub(super) value: f64,
}

impl Series {
    pub(super) fn key(&self) -> (&str, &str) {
        (&self.name, &self.labels)
    }
}

/// The exported name of a client's metric. `None` if it is empty or too long.
pub(super) fn metric_name(pushed: &str) -> Option<Box<str>> {
    let name = pushed.strip_prefix("org.apache.kafka.").unwrap_or(pushed);
    let is_valid = !name.is_empty() && pushed.len() <= TEXT_BYTES_MAX;
    is_valid.then(|| format!("klamm_client_{}", identifier(name)).into())
}

/// The start of `text` that fits in a label.
pub(super) fn shortened(text: &str) -> &str {
    text.get(..text.floor_char_boundary(TEXT_BYTES_MAX)).unwrap_or_default()
}

fn identifier(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

/// Labels with valid and distinct names.
#[derive(Clone, Debug, Default)]
pub(super) struct Labels(BTreeMap<String, String>);

impl Labels {
    /// The labels with these values for [`CLIENT_LABELS`]. Long values are cut.
    pub(super) fn of_client(values: [&str; CLIENT_LABELS.len()]) -> Self {
        let labels = CLIENT_LABELS.into_iter().zip(values);
        Self(labels.map(|(name, value)| (name.to_owned(), shortened(value).to_owned())).collect())
    }

    /// Adds an attribute of a push. Returns false if it does not fit: cutting it might merge two series.
    #[must_use]
    pub(super) fn add(&mut self, name: &str, value: String) -> bool {
        if name.len() > TEXT_BYTES_MAX || value.len() > TEXT_BYTES_MAX {
            return false;
        }
        // Prometheus allows no digit at the start, and reserves the names that begin with two underscores.
        let name = identifier(name.trim_start_matches(|c: char| !c.is_ascii_alphabetic()));
        if name.is_empty() {
            return false;
        }
        // To Prometheus an empty label is an absent one.
        if !value.is_empty() && !CLIENT_LABELS.contains(&name.as_str()) {
            self.0.insert(name, value);
        }
        true
    }

    /// Writes `a="1",b="2"`.
    pub(super) fn text(&self) -> Box<str> {
        let mut text = String::new();
        for (name, value) in &self.0 {
            text.extend([if text.is_empty() { "" } else { "," }, name, "=\""]);
            for c in value.chars() {
                match c {
                    '\\' | '"' => text.extend(['\\', c]),
                    '\n' => text.push_str("\\n"),
                    // The format has no escapes for these, and a terminal would obey them.
                    _ if c.is_control() => text.push(char::REPLACEMENT_CHARACTER),
                    _ => text.push(c),
                }
            }
            text.push('"');
        }
        text.into()
    }
}

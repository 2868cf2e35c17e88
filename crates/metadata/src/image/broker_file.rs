//! What a broker reports about the [defaults](DeletionDefaults) in its properties file.

use std::fmt;

use klamm_types::BrokerId;

use super::defaults::unset_names;
use crate::{ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage};

/// The defaults of one broker, and which of them no one has written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerFile {
    pub values: DeletionDefaults,
    /// The built-in values among them that the file leaves out.
    pub omitted: DeletionDefaults,
}

impl BrokerFile {
    /// A file with the settings that `given` returns.
    pub fn new<'a>(given: impl Fn(&str) -> Option<&'a str>) -> Self {
        Self { values: DeletionDefaults::BUILT_IN, omitted: DeletionDefaults::BUILT_IN }
            .with(DeletionDefaults::written(given))
    }

    /// The file with more lines, which replace its own.
    #[must_use]
    pub fn with(self, lines: DeletionDefaults) -> Self {
        let omitted = self.omitted.without(self.omitted.only_those_of(lines));
        Self { values: lines.or(self.values), omitted }
    }

    /// Parses the form that `Display` writes.
    pub fn parse(text: &str) -> Self {
        let values = DeletionDefaults::parse(text);
        match unset_names(text) {
            Some(names) => Self { values, omitted: values.named(|name| names.contains(&name)) },
            None => Self::from_values_alone(values),
        }
    }

    /// A report without a list of what is unset, as all are until the upgrade to 0.7.0 is finalized. A built-in value
    /// may then be a missing line, and `min.insync.replicas` defaults to 1.
    fn from_values_alone(values: DeletionDefaults) -> Self {
        let values = values.with_unset_minimum_as_one();
        Self { values, omitted: values.shared_with(DeletionDefaults::BUILT_IN) }
    }
}

impl fmt::Display for BrokerFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needs_list = *self != Self::from_values_alone(self.values);
        self.values.write_stored(f, needs_list.then_some(self.omitted))
    }
}

impl MetadataImage {
    /// The file that `broker` has reported.
    pub fn reported_file(&self, broker: BrokerId) -> Option<BrokerFile> {
        let key = DefaultsOwner::Broker(broker).key();
        self.configs.value(&ConfigResource::Planner, &key).map(BrokerFile::parse)
    }

    /// What `file` means at this cluster's feature level, and how it is stored (`downgrade-until-finalized`).
    pub fn interpret(&self, file: BrokerFile) -> BrokerFile {
        if self.features.is_finalized_for_0_7() { file } else { BrokerFile::from_values_alone(file.values) }
    }

    /// Whether `file` is the one that is stored for `broker`.
    pub fn has_file(&self, broker: BrokerId, file: BrokerFile) -> bool {
        self.reported_file(broker) == Some(self.interpret(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MinIsr;

    fn file(settings: &[(&str, &'static str)]) -> BrokerFile {
        BrokerFile::new(|name| settings.iter().find(|pair| pair.0 == name).map(|pair| pair.1))
    }

    #[test]
    fn a_written_default_differs_from_an_omitted_one_also_when_stored() {
        let files = [
            file(&[]),
            file(&[("log.retention.hours", "168")]),
            file(&[("min.insync.replicas", "1")]),
            file(&[("min.insync.replicas", "2")]),
            file(&[("min.insync.replicas", "2"), ("log.retention.hours", "168")]),
        ];
        for (index, one) in files.iter().enumerate() {
            assert_eq!(BrokerFile::parse(&one.to_string()), *one);
            assert_eq!(DeletionDefaults::parse(&one.values.to_string()), one.values);
            assert!(!files[..index].contains(one), "{one}");
        }
    }

    #[test]
    fn an_upgrade_that_is_not_finalized_stores_only_values() {
        let reported = file(&[("log.retention.hours", "168")]);
        let stored = MetadataImage::empty().interpret(reported);
        assert_eq!(stored.values.min_isr(), Some(MinIsr::Set(1)));
        // A controller of 0.6.0 drops the list, and must arrive at the same.
        let text = reported.to_string();
        assert_eq!(text.split_once(";unset=").map(|(values, _)| values), Some(stored.to_string().as_str()));
    }
}

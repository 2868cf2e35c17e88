//! The settings of the cleaner.

use std::collections::BTreeMap;

use klamm_config::{ServerSettings, keys};

/// The settings `log.cleaner.*` that do not belong to topics. All but the first may change while the broker
/// runs.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanerConfig {
    /// `log.cleaner.enable`: whether logs are compacted at all.
    pub enable: bool,
    /// `log.cleaner.threads`: how many logs are cleaned at once.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`: bytes of memory for the offset maps of all threads.
    pub dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full an offset map may get.
    pub load_factor: f64,
    /// `log.cleaner.io.max.bytes.per.second`: what all threads together may read and write.
    pub io_bytes_per_second_max: f64,
    /// `log.cleaner.backoff.ms`: milliseconds to wait if no log needs cleaning.
    pub backoff_ms: u64,
}

impl CleanerConfig {
    /// Reads the settings from a broker's properties. An invalid value is replaced by the default; it was
    /// rejected when it was set.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Self {
        let mut settings = ServerSettings::default();
        for (name, value) in properties.iter().filter(|(name, _)| name.starts_with("log.cleaner.")) {
            // The properties also include settings of topics, which fail here.
            let _ = settings.set(name, value);
        }
        let number = |key| usize::try_from(settings.unsigned(key)).unwrap_or(usize::MAX);
        Self {
            enable: settings.get(keys::LOG_CLEANER_ENABLE),
            threads: number(keys::LOG_CLEANER_THREADS),
            dedupe_buffer_bytes: number(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE),
            load_factor: settings.get(keys::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
            io_bytes_per_second_max: settings.get(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
            backoff_ms: settings.unsigned(keys::LOG_CLEANER_BACKOFF_MS),
        }
    }

    /// The configured number of threads.
    pub(super) fn threads_wanted(&self) -> usize {
        if self.enable { self.threads } else { 0 }
    }

    /// Bytes of the offset map of one thread.
    pub(super) fn map_bytes(&self) -> usize {
        self.dedupe_buffer_bytes / self.threads.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(properties: &[(&str, &str)]) -> CleanerConfig {
        let owned = properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        CleanerConfig::from_properties(&owned.collect())
    }

    #[test]
    fn the_defaults_are_those_of_kafka() {
        let expected = CleanerConfig {
            enable: true,
            threads: 1,
            dedupe_buffer_bytes: 134_217_728,
            load_factor: 0.9,
            io_bytes_per_second_max: f64::MAX,
            backoff_ms: 15_000,
        };
        assert_eq!(of(&[]), expected);
        assert_eq!(
            of(&[("log.cleaner.threads", "few"), ("log.cleaner.min.cleanable.ratio", "0.1")]),
            expected
        );
    }

    #[test]
    fn settings_are_read_by_their_names() {
        let config = of(&[
            ("log.cleaner.threads", "4"),
            ("log.cleaner.dedupe.buffer.size", "4000000"),
            ("log.cleaner.io.max.bytes.per.second", "1000.5"),
            ("log.cleaner.backoff.ms", "100"),
        ]);
        assert_eq!((config.threads_wanted(), config.map_bytes()), (4, 1_000_000));
        assert_eq!((config.io_bytes_per_second_max, config.backoff_ms), (1000.5, 100));
        assert_eq!(of(&[("log.cleaner.enable", "false")]).threads_wanted(), 0);
    }
}

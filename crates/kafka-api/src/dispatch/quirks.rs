//! The one table of behaviour that depends on the client's software name (KIP-511).

use klamm_types::Release;

/// Something that only some clients do, and that a handler has to know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Quirk {
    SplitsLargeBatches,
    RetriesEndTxn,
    SticksToListedBroker,
    RejoinsWithOldMetadata,
    KeepsPositionsWhenFenced,
    RejoinsInBackground,
    ExpectsSameIdAfterRename,
    KeepsOneNamePerId,
    FailsOnNotices,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Library {
    Java,
    /// Also the clients that are built on it.
    Librdkafka,
    KafkaPython,
    FranzGo,
    /// Our command line and console up to 0.5.0.
    OldKlamm,
    /// aiokafka, kafkajs, and Java before 2.4.
    Unnamed,
    Other,
}

impl Quirk {
    const fn libraries(self) -> &'static [Library] {
        use Library::{FranzGo, Java, KafkaPython, Librdkafka, OldKlamm, Unnamed};
        match self {
            // After MESSAGE_TOO_LARGE they resend the same sequences in smaller batches, so later batches wait for
            // those. librdkafka gives the batch up, and must learn of the gap at once.
            Self::SplitsLargeBatches => &[Java, KafkaPython, Unnamed],
            // They send EndTxn again after CONCURRENT_TRANSACTIONS, so the coordinator can ask them to confirm a
            // request that may be stale. kafkajs would fail.
            Self::RetriesEndTxn => &[Java, Librdkafka, KafkaPython, FranzGo],
            // The share consumer (4.4) keeps to a dead leader for as long as Metadata lists it. Other clients also get
            // recently fenced brokers, which librdkafka needs.
            Self::SticksToListedBroker => &[Java],
            // A Java member without partitions, and aiokafka, do not notice that an undelete has brought more
            // partitions, and would not assign them. A closed connection makes them refresh their metadata.
            Self::RejoinsWithOldMetadata => &[Java, Unnamed],
            // It drops no position if it is fenced while it joins (`_on_join_prepare_async` in 3.0). So its first
            // assignment after an undelete is empty.
            Self::KeepsPositionsWhenFenced => &[KafkaPython],
            // With the consumer protocol it rejoins while the application still processes a batch, and then commits
            // that batch. Its next `poll` fetches the offsets, with the member id.
            Self::RejoinsInBackground => &[Java],
            // `topic undelete --as` waits until the new name has the deleted topic's id, so the topic keeps that id.
            Self::ExpectsSameIdAfterRename => &[OldKlamm],
            // If a rename by 0.5.0 has kept the id, it takes records fetched by that id for those of the old name, and
            // drops them or aborts. So it fetches by name while such a topic exists.
            Self::KeepsOneNamePerId => &[Librdkafka],
            // `why` exits with 1 for any alarm, so it gets none that fails no command of this release.
            Self::FailsOnNotices => &[OldKlamm],
        }
    }

    pub(super) fn applies_to(self, name: Option<&str>, version: Option<&str>) -> bool {
        let library = match name {
            None => Library::Unnamed,
            Some("apache-kafka-java") => Library::Java,
            Some("kafka-python") => Library::KafkaPython,
            Some("kgo") => Library::FranzGo,
            Some("klamm") if version.and_then(Release::parse) < Some(Release::V0_6) => Library::OldKlamm,
            Some(name) if name.contains("rdkafka") || name.starts_with("confluent-kafka-") => {
                Library::Librdkafka
            }
            Some(_) => Library::Other,
        };
        self.libraries().contains(&library)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bindings_count_as_librdkafka() {
        for name in ["librdkafka", "confluent-kafka-python", "confluent-kafka-go", "node-rdkafka"] {
            assert!(Quirk::RetriesEndTxn.applies_to(Some(name), None), "{name}");
            assert!(!Quirk::SplitsLargeBatches.applies_to(Some(name), None), "{name}");
        }
        for name in [Some("kafkajs"), None] {
            assert!(!Quirk::RetriesEndTxn.applies_to(name, None), "{name:?}");
        }
    }

    #[test]
    fn only_our_older_tools_expect_the_same_id() {
        let expects = |version| Quirk::ExpectsSameIdAfterRename.applies_to(Some("klamm"), Some(version));
        assert_eq!(["0.4.0", "0.5.0", env!("CARGO_PKG_VERSION")].map(expects), [true, true, false]);
    }
}

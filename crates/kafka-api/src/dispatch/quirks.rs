//! The one table of behaviour that depends on the client's software name (KIP-511).

/// Something that only some clients do, and that a handler has to know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Quirk {
    SplitsLargeBatches,
    RetriesEndTxn,
    SticksToListedBroker,
    RejoinsWithOldMetadata,
    KeepsPositionsWhenFenced,
    RejoinsInBackground,
    CommitsEpochZero,
    CommitsEpochZeroInTransactions,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Library {
    Java,
    /// Also the clients that are built on it.
    Librdkafka,
    KafkaPython,
    FranzGo,
    /// aiokafka, kafkajs, and Java before 2.4.
    Unnamed,
    Other,
}

impl Quirk {
    const fn libraries(self) -> &'static [Library] {
        use Library::{FranzGo, Java, KafkaPython, Librdkafka, Other, Unnamed};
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
            // They may commit leader epoch 0, Go's zero value, for a record of any epoch. The consumers of the other
            // libraries take the epoch from the record.
            Self::CommitsEpochZero => &[Unnamed, Other],
            // sarama always does so in a transaction, where librdkafka and kafka-python send what the application
            // passes. Kafka Streams and franz-go's sessions send the epoch of the record.
            Self::CommitsEpochZeroInTransactions => &[Librdkafka, KafkaPython, Unnamed, Other],
        }
    }

    pub(super) fn applies_to(self, name: Option<&str>) -> bool {
        let library = match name {
            None => Library::Unnamed,
            Some("apache-kafka-java") => Library::Java,
            Some("kafka-python") => Library::KafkaPython,
            Some("kgo") => Library::FranzGo,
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
    fn epoch_zero_is_believed_only_where_the_library_takes_it_from_a_record() {
        let doubts = |name| {
            [Quirk::CommitsEpochZero, Quirk::CommitsEpochZeroInTransactions]
                .map(|quirk| quirk.applies_to(name))
        };
        assert_eq!([doubts(Some("sarama")), doubts(None)], [[true; 2]; 2]);
        assert_eq!(doubts(Some("librdkafka")), [false, true]);
        assert_eq!(doubts(Some("apache-kafka-java")), [false; 2]);
    }

    #[test]
    fn all_bindings_count_as_librdkafka() {
        for name in ["librdkafka", "confluent-kafka-python", "confluent-kafka-go", "node-rdkafka"] {
            assert!(Quirk::RetriesEndTxn.applies_to(Some(name)), "{name}");
            assert!(!Quirk::SplitsLargeBatches.applies_to(Some(name)), "{name}");
        }
        for name in [Some("kafkajs"), None] {
            assert!(!Quirk::RetriesEndTxn.applies_to(name), "{name:?}");
        }
    }
}

//! Compares the wire codec with Kafka's own serialisers.
//!
//! Samples of every message in every version, whole and damaged, go to a small Java program that decodes them
//! with the classes of `kafka-clients` and encodes the result again.
mod every_version;
mod kafka_serializers;
mod records;
mod round_trip;

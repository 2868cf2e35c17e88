//! Parses partitions and positions from the command line, and resolves positions to offsets.

use std::collections::BTreeMap;
use std::str::FromStr;

use klamm_client::{ClientError, Cluster, Isolation, OffsetSpec, PartitionOffset, TopicView};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};

use crate::clock::time;
use crate::exit::Failure;

/// A topic name that is legal.
#[derive(Clone, Debug)]
pub(crate) struct TopicArg(pub(crate) TopicName);

impl FromStr for TopicArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        TopicName::new(text).map(Self).map_err(|error| error.to_string())
    }
}

/// A partition: `orders-0`, as its directory is called, or `orders:0`.
#[derive(Clone, Debug)]
pub(crate) struct PartitionArg(pub(crate) TopicPartition);

impl FromStr for PartitionArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, number) = text.rsplit_once(['-', ':']).ok_or("not of the form TOPIC-NUMBER")?;
        let number = number.parse().ok().filter(|number| *number >= 0);
        let number = number.ok_or("not of the form TOPIC-NUMBER")?;
        let topic = TopicName::new(topic).map_err(|error| error.to_string())?;
        Ok(Self(TopicPartition::new(topic, PartitionId(number))))
    }
}

/// A position in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    /// The first record that is kept.
    Beginning,
    /// After the last record.
    End,
    Offset(Offset),
    /// This many records before the end.
    Last(i64),
    /// The first record at or after this time; the end if there is none.
    Time(Timestamp),
}

/// Reads a place: `beginning`, `end`, an offset, `-N` for the last N records, or a point in time.
pub(crate) fn place(text: &str) -> Result<Place, String> {
    match text {
        "beginning" | "earliest" | "start" => return Ok(Place::Beginning),
        "end" | "latest" => return Ok(Place::End),
        _ => {}
    }
    match text.parse::<i64>() {
        Ok(number) if number < 0 => Ok(Place::Last(number.saturating_neg())),
        Ok(number) => Ok(Place::Offset(Offset(number))),
        Err(_) => time(text).map(Place::Time).map_err(|_| {
            "one of beginning, end, an offset, -N (the last N), or a time such as 2026-01-31T12:00:00Z or 15m (ago)".to_owned()
        }),
    }
}

/// The metadata of a topic; an error if it does not exist.
pub(crate) async fn known_topic(
    cluster: &Cluster,
    name: &TopicName,
) -> Result<std::sync::Arc<TopicView>, Failure> {
    cluster.topic_with_retries(name.as_str()).await.map_err(|error| Failure::of_topic(name, error))
}

/// The partitions of a topic: all, or those that are named.
pub(crate) async fn partitions_of(
    cluster: &Cluster,
    name: &TopicName,
    wanted: &[i32],
) -> Result<Vec<TopicPartition>, Failure> {
    let view = known_topic(cluster, name).await?;
    let at = |partition| TopicPartition::new(name.clone(), partition);
    if let Some(missing) = wanted.iter().find(|number| view.partition(PartitionId(**number)).is_none()) {
        return Err(ClientError::UnknownPartition { partition: at(PartitionId(*missing)) }.into());
    }
    let is_wanted = |partition: &PartitionId| wanted.is_empty() || wanted.contains(&partition.0);
    Ok(view.partitions.iter().map(|partition| partition.partition).filter(is_wanted).map(at).collect())
}

/// Gets one kind of offset from the leaders of all partitions. Fails if one is missing.
pub(crate) async fn offsets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, PartitionOffset>, Failure> {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), spec)).collect();
    let found = cluster.offsets(&queries, isolation).await;
    found.into_iter().map(|(at, result)| Ok((at, result?))).collect()
}

/// The offsets of a place in each partition.
pub(crate) async fn resolve(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    place: Place,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let spec = match place {
        Place::Offset(offset) => return Ok(partitions.iter().map(|at| (at.clone(), offset)).collect()),
        Place::Beginning => OffsetSpec::Earliest,
        Place::End | Place::Last(_) => OffsetSpec::Latest,
        Place::Time(time) => OffsetSpec::since(time),
    };
    let found = offsets(cluster, partitions, spec, isolation).await?;
    // A time after all records falls back to the end; "the last N" must not start before the log start.
    let other = match place {
        Place::Time(_) => offsets(cluster, partitions, OffsetSpec::Latest, isolation).await?,
        Place::Last(_) => offsets(cluster, partitions, OffsetSpec::Earliest, isolation).await?,
        Place::Beginning | Place::End | Place::Offset(_) => BTreeMap::new(),
    };
    let other = |at: &TopicPartition| other.get(at).and_then(|found| found.offset).unwrap_or(Offset::ZERO);
    let resolved = found.into_iter().map(|(at, found)| {
        let offset = match (place, found.offset) {
            (Place::Last(count), Some(end)) => Offset(end.0.saturating_sub(count)).max(other(&at)),
            (_, Some(offset)) => offset,
            (_, None) => other(&at),
        };
        (at, offset)
    });
    Ok(resolved.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_read() {
        for (text, expected) in [
            ("beginning", Place::Beginning),
            ("latest", Place::End),
            ("12", Place::Offset(Offset(12))),
            ("-3", Place::Last(3)),
            ("@5", Place::Time(Timestamp(5))),
        ] {
            assert_eq!(place(text), Ok(expected));
        }
        assert!(place("soon").is_err());
    }

    #[test]
    fn partitions_are_read_with_a_dash_or_a_colon() {
        for text in ["or-ders-12", "or-ders:12"] {
            assert_eq!(text.parse::<PartitionArg>().unwrap().0.to_string(), "or-ders-12");
        }
        for text in ["orders", "orders-x", "-1", "or/ders-1"] {
            assert!(text.parse::<PartitionArg>().is_err(), "{text}");
        }
    }
}

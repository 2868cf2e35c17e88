//! Compares the logs with the producers' acknowledgements.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use klamm_client::{Consumer, ConsumerOptions, Isolation, OffsetSpec, Position};
use klamm_tests::workload::Verification;
use klamm_types::{Offset, TopicPartition};
use tokio::time::Instant;

use super::producers::{CLIENTS, ProducerResults};
use super::server::Server;
use super::{PARTITIONS, partitions};

/// How long the reader may see nothing new.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);

/// How many producers there may be: the clients, and the restless one.
const WRITERS: usize = CLIENTS.len() + 1;

/// A record in a log: its offset, and its producer's number for it.
type Found = (Offset, u64);

/// The content of each log, by partition and client, in log order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Logs {
    found: [[Vec<Found>; WRITERS]; PARTITIONS],
    /// A hash of all values of each log, with their padding.
    values: [u64; PARTITIONS],
    /// Records that no client wrote: the partition, and the record.
    strange: Vec<(usize, String)>,
    /// The first offset behind each log.
    pub(crate) ends: [i64; PARTITIONS],
}

impl Logs {
    /// Reads all partitions from the beginning to the end that they have now.
    pub(crate) async fn read(server: &Server, isolation: Isolation) -> Self {
        let client = server.client();
        let mut logs = Self::default();
        let mut consumer =
            Consumer::new(&client, ConsumerOptions { isolation, ..ConsumerOptions::default() });
        let queries: Vec<_> = partitions().map(|at| (at, OffsetSpec::Latest)).collect();
        for (at, end) in client.offsets(&queries, Isolation::ReadUncommitted).await {
            logs.ends[place(&at)] = end.unwrap().offset.unwrap_or(Offset::ZERO).0;
            consumer.assign(at, Position::Beginning);
        }
        let mut last_new = Instant::now();
        let is_read = |consumer: &Consumer, ends: &[i64]| {
            partitions().zip(ends).all(|(at, end)| consumer.position(&at).is_some_and(|next| next.0 >= *end))
        };
        while !is_read(&consumer, &logs.ends) {
            assert!(last_new.elapsed() < STANDSTILL_MAX, "the logs cannot be read to {:?}", logs.ends);
            for record in consumer.poll(Duration::from_secs(1)).await.unwrap() {
                last_new = Instant::now();
                logs.note(place(&record.partition), record.offset.0, record.value.as_deref());
            }
        }
        logs
    }

    fn note(&mut self, partition: usize, offset: i64, value: Option<&[u8]>) {
        let mut hasher = DefaultHasher::new();
        (self.values[partition], value).hash(&mut hasher);
        self.values[partition] = hasher.finish();
        let text = String::from_utf8_lossy(value.unwrap_or_default());
        let known = || -> Option<(usize, u64)> {
            let (prefix, number) = text.split(' ').next()?.split_once('.')?;
            let client = prefix.parse().ok().filter(|client| *client < WRITERS)?;
            Some((client, number.parse().ok()?))
        };
        match known() {
            Some((client, number)) => self.found[partition][client].push((Offset(offset), number)),
            None => self.strange.push((partition, format!("{text} at {offset}"))),
        }
    }

    /// How many records there are.
    pub(crate) fn count(&self) -> usize {
        self.found.iter().flatten().map(Vec::len).sum()
    }
}

fn place(at: &TopicPartition) -> usize {
    usize::try_from(at.partition.0).unwrap()
}

/// Compares the results of all producers with the logs.
pub(crate) fn verify(results: &[ProducerResults], logs: &Logs) -> Verification {
    let mut verification = Verification::default();
    for (partition, strange) in &logs.strange {
        verification.find(|| format!("{partition}: {strange} was not written by any producer"));
    }
    for (client, results) in results.iter().enumerate() {
        let name = CLIENTS.get(client).unwrap_or(&"restless");
        check_results(&mut verification, name, results);
        for partition in 0..PARTITIONS {
            let writer = format!("{name}, partition {partition}");
            let log = &logs.found[partition][client];
            let acks = results.acked[partition].iter();
            let acks = acks.map(|ack| (ack.number, (ack.offset >= 0).then_some(Offset(ack.offset))));
            verification.check_acknowledged(&writer, acks, log);
            verification.check_sent(&writer, results.sent.unwrap_or(u64::MAX), log);
        }
    }
    verification
}

/// Every sent number must have one result.
fn check_results(verification: &mut Verification, client: &str, results: &ProducerResults) {
    for line in &results.strange {
        verification.find(|| format!("{client}: unexpected output: {line}"));
    }
    for (number, reason) in &results.rejected {
        verification.find(|| format!("{client}: number {number} was refused: {reason}"));
    }
    let answered: Vec<u64> = results.acked.iter().flatten().map(|ack| ack.number).collect();
    let distinct: BTreeSet<u64> = answered.iter().copied().collect();
    if distinct.len() < answered.len() {
        verification
            .find(|| format!("{client}: {} numbers have two results", answered.len() - distinct.len()));
    }
    let Some(sent) = results.sent else {
        return verification.find(|| format!("{client} did not report how many records it sent"));
    };
    let rejected: BTreeSet<u64> = results.rejected.iter().map(|(number, _)| *number).collect();
    let silent = (0..sent).filter(|number| !distinct.contains(number) && !rejected.contains(number));
    for number in silent {
        verification.find(|| format!("{client}: number {number} of {sent} was never answered"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::producers::Ack;

    fn results_of(acked: &[(u64, i64)], rejected: &[u64], sent: u64) -> ProducerResults {
        let mut results = ProducerResults { sent: Some(sent), ..ProducerResults::default() };
        results.acked[0] =
            acked.iter().map(|(number, offset)| Ack { number: *number, offset: *offset, at: 0.0 }).collect();
        results.rejected = rejected.iter().map(|number| (*number, "why".to_owned())).collect();
        results
    }

    fn findings(results: ProducerResults, log: &[&str]) -> String {
        let mut logs = Logs::default();
        for (offset, value) in (0..).zip(log) {
            logs.note(0, offset, Some(value.as_bytes()));
        }
        let rest =
            (1..CLIENTS.len()).map(|_| ProducerResults { sent: Some(0), ..ProducerResults::default() });
        let results: Vec<_> = std::iter::once(results).chain(rest).collect();
        let verification = verify(&results, &logs);
        assert_eq!(verification.findings.len(), verification.finding_count);
        verification.findings.join("\n")
    }

    #[test]
    fn correct_logs_have_no_findings() {
        assert_eq!(findings(results_of(&[(0, 0), (1, -1), (2, 2)], &[], 3), &["0.0 xx", "0.1", "0.2"]), "");
    }

    #[test]
    fn each_fault_is_found() {
        let two = || results_of(&[(0, 0), (1, 1)], &[], 2);
        for (log, what) in [
            (&["0.0"][..], "number 1, acknowledged at 1, is lost"),
            (&["0.0", "0.1", "0.1"], "number 1 at 2 comes after number 1 at 1"),
            (&["0.1", "0.0"], "number 0 at 1 comes after number 1 at 0"),
            (&["0.0", "0.0", "0.1"], "number 1, acknowledged at 1, is at 2"),
            (&["0.0", "0.1", "0.7"], "number 7 at 2 was never sent"),
            (&["0.0", "0.1", "9.0"], "9.0 at 2 was not written by any producer"),
        ] {
            let found = findings(two(), log);
            assert!(found.contains(what), "{what}: {found}");
        }
        let log = ["0.0", "0.1"];
        assert!(findings(results_of(&[(0, 0)], &[1], 2), &log).contains("number 1 was refused: why"));
        assert!(findings(results_of(&[(0, 0)], &[], 2), &log).contains("number 1 of 2 was never answered"));
        assert!(
            findings(results_of(&[(0, 0), (1, 1), (1, 1)], &[], 2), &log)
                .contains("1 numbers have two results")
        );
    }
}

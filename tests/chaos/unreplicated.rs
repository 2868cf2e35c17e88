//! Producers with `acks=1`, which may lose records only if their leader dies or is cut off.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use klamm_client::{Acks, NewTopic, ProducerOptions};
use klamm_tests::setup;
use klamm_tests::workload::{Fate, Writers, number_of, read_all};
use tokio::time::Instant;

use super::server::Server;

/// A record from this long before a fault may not have been replicated.
const LAG_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Unreplicated {
    writers: Writers,
    excused: Vec<Range<Instant>>,
}

impl Unreplicated {
    pub(crate) async fn start(server: &Server) -> Self {
        // The writers' timestamps are years old.
        let configs = vec![("retention.ms".to_owned(), "-1".to_owned())];
        let topic = NewTopic { partitions: Some(3), configs, ..NewTopic::named("unreplicated") };
        let partitions = setup::create_topic(&server.admin(), topic).await;
        let options = ProducerOptions { acks: Acks::Leader, ..ProducerOptions::default() };
        let writers = Writers::start(&server.client(), &options, &partitions, Duration::from_millis(5));
        Self { writers, excused: Vec::new() }
    }

    /// A leader has been dead or cut off from `since` until now.
    pub(crate) fn excuse(&mut self, since: Instant) {
        self.excused.push(since - LAG_MAX..Instant::now());
    }

    /// Fails if any other acknowledged record is missing.
    pub(crate) async fn verify(self, server: &Server) {
        let ledger = self.writers.stop().await;
        let client = server.client();
        let checked = klamm_tests::cluster::wait_for("all records with acks=1", 30 * LAG_MAX, async || {
            let mut checked = 0;
            for (partition, log) in read_all(&client, ledger.keys().cloned()).await.unwrap() {
                let stored: HashSet<_> = log.iter().map(number_of).collect();
                for (number, fate) in (0..).zip(&ledger[&partition]) {
                    let Fate::Acknowledged { at, .. } = fate else { continue };
                    let is_owed = !self.excused.iter().any(|period| period.contains(at));
                    if is_owed && !stored.contains(&number) {
                        return Err(format!(
                            "{partition} lacks number {number}, acknowledged {:?} ago",
                            at.elapsed()
                        ));
                    }
                    checked += usize::from(is_owed);
                }
            }
            Ok(checked)
        });
        let checked = checked.await.unwrap();
        assert!(checked > 0);
        println!("{checked} records with acks=1 checked, none lost");
    }
}

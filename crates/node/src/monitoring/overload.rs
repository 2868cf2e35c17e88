//! Notices that a broker is at its limit, and reports of what, and which clients and topics take most.

mod detector;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::Broker;
use klamm_kafka_api::SocketServer;
use klamm_types::{Alarm, AlarmCode, TopicName};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, sleep};

pub(crate) use self::detector::Resource;
use self::detector::{Detector, Reading, Verdict};
pub(crate) use self::report::Report;
use crate::settings::derived::available_cores;

const READING_INTERVAL: Duration = Duration::from_secs(1);

/// The report of the current overload, if there is one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overload(Arc<Mutex<Option<Arc<Report>>>>);

impl Overload {
    pub(crate) fn report(&self) -> Option<Arc<Report>> {
        self.0.lock().clone()
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let report = self.report()?;
        let alarm = Alarm::new(AlarmCode::Overloaded, report.to_string());
        Some(match &report.quota {
            Some(command) => alarm.with_command(command),
            None => alarm,
        })
    }

    /// Never completes.
    pub(crate) async fn watch(&self, broker: &Arc<Broker>, server: &SocketServer) {
        let started = Instant::now();
        let read = || Reading {
            time: started.elapsed(),
            processor_time: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default(),
            waits: server.wait_times(),
        };
        let mut detector = Detector::new(read());
        let mut topics_before = BTreeMap::new();
        let mut cores = available_cores();
        loop {
            sleep(READING_INTERVAL).await;
            match detector.on_reading(read(), cores) {
                Verdict::Unchanged => {}
                Verdict::Suspected => {
                    server.take_usage();
                    topics_before = topic_bytes(broker).await;
                }
                Verdict::Overloaded(period) => {
                    let clients = server.take_usage();
                    let earlier = std::mem::replace(&mut topics_before, topic_bytes(broker).await);
                    let growth = topics_before.iter().map(|(topic, bytes)| {
                        (topic.clone(), bytes.saturating_sub(earlier.get(topic).copied().unwrap_or(0)))
                    });
                    // A container's quota can change while it runs.
                    cores = available_cores();
                    let report = Arc::new(Report::new(&period, cores, clients, growth.collect()));
                    if self.0.lock().replace(report.clone()).is_none() {
                        tracing::warn!("this broker {report}");
                    }
                }
                Verdict::Calm => {
                    topics_before.clear();
                    if self.0.lock().take().is_some() {
                        tracing::info!("this broker is below its limits again");
                    }
                }
            }
        }
    }
}

/// The bytes that clients have written to and read from each topic on this broker.
async fn topic_bytes(broker: &Arc<Broker>) -> BTreeMap<TopicName, u64> {
    let broker = broker.clone();
    let count = move || {
        let mut topics = BTreeMap::new();
        for partition in broker.replicas().partitions() {
            let bytes = partition.traffic().bytes_in.get() + partition.traffic().bytes_out.get();
            if bytes > 0 {
                *topics.entry(partition.partition().topic.clone()).or_default() += bytes;
            }
        }
        topics
    };
    // There may be very many partitions, and the caller's thread also sends the heartbeats.
    tokio::task::spawn_blocking(count).await.unwrap_or_default()
}

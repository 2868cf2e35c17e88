//! Records that wait in one partition, each with a due time of its own: their memory, and how late they come.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::distribution::Distribution;
use klamm_types::{SplitMix64, Timestamp};

use crate::bed::nodes::at;
use crate::bed::{Side, System};
use crate::load::share::form_group;
use crate::machine;
use crate::rows::groups::restart;
use crate::rows::{KLAMM, Run};

const RECORDS: u64 = 1_000_000;
/// The time until the first record is due, in which all must be written and read.
const LEAD: Duration = Duration::from_secs(12);
/// The order of the due times, whether it is random, and the seconds over which they are spread. The last load is more
/// than one member can get on a slow core.
const LOADS: [(&str, bool, u64); 3] = [
    ("in the order of their offsets", false, 50),
    ("in random order", true, 100),
    ("in random order", true, 50),
];
const VALUE: Bytes = Bytes::from_static(&[b'.'; 100]);

/// When each offset is due, in milliseconds since 1970.
struct Schedule {
    records: u64,
    first: u64,
    spread: u64,
    is_random: bool,
}

impl Schedule {
    fn due(&self, offset: u64) -> u64 {
        let random = SplitMix64::new(offset).below(self.spread);
        self.first + if self.is_random { random } else { offset * self.spread / self.records }
    }
}

pub(in crate::rows) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    for (order, is_random, seconds) in LOADS {
        if run.skips(order) {
            continue;
        }
        // Memory that was freed before would hide the growth.
        restart(run, System::Klamm, async { Ok(()) }).await?;
        let topic = run.topic_name();
        let side = run.bed.side(System::Klamm);
        side.create(&topic, 1, 1, &[]).await?;
        let spread = run.scaled_time(Duration::from_secs(seconds));
        let schedule = Schedule {
            records: run.scaled(RECORDS),
            first: u64::try_from((wall()? + LEAD).as_millis())?,
            spread: u64::try_from(spread.as_millis())?,
            is_random,
        };
        let load = format!("{} records, due {order} within {} s", schedule.records, spread.as_secs());
        for (what, value) in measure(&side, &topic, &schedule).await? {
            run.report.figure(row, &format!("{what}: {load}"), &[(KLAMM.name, vec![value])])?;
        }
        run.bed.delete(System::Klamm, &topic).await?;
    }
    Ok(())
}

async fn measure(side: &Side, topic: &str, schedule: &Schedule) -> anyhow::Result<[(&'static str, f64); 5]> {
    let settings = [("klamm.share.delivery.delay.max.ms", "3600000")];
    let mut session = form_group(side, topic, topic, 1, &settings).await?.pop().context("no session")?;
    let megabytes = |what| machine::memory_kib(&side.pids, what).map(|kib| kib * 1024.0 / 1e6);
    let before = megabytes("VmRSS")?;
    produce(side, topic, schedule).await?;
    // The last record has no due time. Once it comes, the leader has read all the others.
    while session.held().next().is_none() {
        session.accept_and_fetch().await?;
    }
    let waiting = megabytes("VmRSS")? - before;
    ensure!(wall()? < Duration::from_millis(schedule.first), "records were due before all were read");
    let mut lateness = Distribution::default();
    while (lateness.len() as u64) < schedule.records {
        session.accept_and_fetch().await?;
        let now = wall()?;
        for offset in session.held().flatten() {
            // The broker rounds its clock to milliseconds.
            let due = Duration::from_millis(schedule.due(u64::try_from(offset)?));
            ensure!(now + Duration::from_millis(1) >= due, "offset {offset} came before it was due");
            lateness.add(now.saturating_sub(due));
        }
    }
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    Ok([
        ("MB more resident memory while all wait", waiting),
        ("MB more resident memory at the peak", megabytes("VmHWM")? - before),
        ("ms late, p50", ms(lateness.quantile(0.5))),
        ("ms late, p99", ms(lateness.quantile(0.99))),
        ("ms late at most", ms(lateness.max())),
    ])
}

/// Writes the records of the schedule in batches of 16 KiB, and one without a due time after them.
async fn produce(side: &Side, topic: &str, schedule: &Schedule) -> anyhow::Result<()> {
    let options = ProducerOptions { batch_bytes: 16 << 10, ..ProducerOptions::default() };
    let producer = Producer::new(side.admin.cluster().clone(), options);
    let at = at(topic, 0)?;
    let now = Timestamp(i64::try_from(wall()?.as_millis())?);
    for offset in 0..schedule.records {
        let mut record = OwnedRecord::of_value(now, VALUE);
        record.headers.push(("klamm-deliver-at".into(), Some(schedule.due(offset).to_string().into())));
        drop(producer.send(&at, record).await?);
    }
    let last = producer.send(&at, OwnedRecord::of_value(now, VALUE)).await?.wait().await?;
    ensure!(
        last.offset.is_none_or(|offset| offset.0.unsigned_abs() == schedule.records),
        "records are missing"
    );
    Ok(())
}

fn wall() -> anyhow::Result<Duration> {
    Ok(UNIX_EPOCH.elapsed()?)
}

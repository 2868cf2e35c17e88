//! Consumer groups that read the newest records of a partition while they are written.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use klamm_tests::cluster::wait_for;

use super::produce::BROKERS;
use super::{Entry, Run};
use crate::bed::Side;
use crate::bed::nodes::PATIENCE;
use crate::load::paced::Paced;
use crate::load::{Sample, Tool};
use crate::report::Figures;

/// A rate that each contender can sustain with ten groups.
const RECORDS_PER_SECOND: u64 = 2_000;

/// The groups are librdkafka's. The latency is that of one more reader, in `klamm perf`.
pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let seconds = run.scaled(6).max(2);
    let load = Paced { rate: RECORDS_PER_SECOND as f64, record_size: 1024, batch_size: 16 << 10, seconds };
    for groups in [1, 10] {
        let what = format!(
            "{RECORDS_PER_SECOND} records of 1 KiB per second in batches of 16 KiB, acks=all, {groups} groups, \
             {seconds} s per pass; from when a record is due until a consumer has it"
        );
        if !run.skips(&what) {
            let passes = run.options.passes.min(3);
            let lines =
                run.turns(&BROKERS, passes, async |run, entry| sample(run, entry, groups, &load).await);
            let lines = lines.await?;
            run.add_table(row, what, Tool::Perf, Figures::Latency, lines)?;
        }
    }
    Ok(())
}

async fn sample(run: &mut Run<'_>, entry: &Entry, groups: usize, load: &Paced) -> anyhow::Result<Sample> {
    let topic = run.topic_name();
    let side = run.bed.side(entry.system);
    side.create(&topic, 1, entry.replicas, entry.topic).await?;
    side.settled(&topic, usize::try_from(entry.replicas)?).await?;
    // The load may leave out a last batch that is not full.
    let records = RECORDS_PER_SECOND * load.seconds - (load.batch_size / load.record_size) as u64;
    let start = |number| Member::start(run, &side, &topic, format!("{topic}-{number}"), records);
    let mut members = (0..groups).map(start).collect::<anyhow::Result<Vec<_>>>()?;
    for member in &members {
        member.until_stable(&side).await?;
    }
    let sample = load.run(run.tools, &side, &topic)?.read;
    for member in &mut members {
        member.until_done().await?;
    }
    run.bed.delete(entry.system, &topic).await?;
    Ok(sample)
}

/// The only member of a group. It ends when it has read its records, or when it is dropped.
struct Member {
    group: String,
    process: Child,
}

impl Member {
    fn start(run: &Run<'_>, side: &Side, topic: &str, group: String, records: u64) -> anyhow::Result<Self> {
        let mut command = Command::new(&*run.tools.librdkafka);
        command.args(["-G", &group, "-t", topic, "-b", &side.bootstrap, "-q", "-c", &records.to_string()]);
        let process =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("start a member")?;
        Ok(Self { group, process })
    }

    async fn until_stable(&self, side: &Side) -> anyhow::Result<()> {
        let stable = wait_for("a stable group", PATIENCE, async || {
            let state =
                side.admin.describe_group(&self.group).await.map_err(|error| error.to_string())?.state;
            if state == "Stable" { Ok(()) } else { Err(state) }
        });
        Ok(stable.await?)
    }

    async fn until_done(&mut self) -> anyhow::Result<()> {
        let ended = wait_for("a group has read all records", PATIENCE, async || {
            self.process.try_wait().map_err(|error| error.to_string())?.ok_or_else(|| "it reads".to_owned())
        });
        let status = ended.await?;
        ensure!(status.success(), "the member of {}: {status}", self.group);
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

//! The row that measures the cost of schema validation: the same records go to a topic without the check of
//! ids and to one with it. With `--baseline`, an older build shows what the first kind of topic pays.

use anyhow::{Context, ensure};
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::setup;
use serde_json::json;

use super::produce::{KIB_BATCH, KLAMM};
use super::{Entry, Run};
use crate::bed::nodes::{at, wait_in_sync};
use crate::bed::{Side, System};
use crate::load::{Produce, Sample, Tool};
use crate::report::Figures;

const SCHEMAS_TOPIC: &str = "_schemas";
const SCHEMA_ID: u32 = 1;

const VALIDATED: Entry = Entry {
    name: "Klamm, ids checked",
    topic: &[("min.insync.replicas", "2"), ("confluent.value.schema.validation", "true")],
    ..KLAMM
};

/// The check costs the same for each record, and decompresses a batch once more.
const CASES: [(&str, Produce); 3] = [
    ("records of 1 KiB", KIB_BATCH),
    ("records of 100 bytes", Produce { records: 1_500_000, record_size: 100, ..KIB_BATCH }),
    ("records of 1 KiB, lz4", Produce { codec: "lz4", ..KIB_BATCH }),
];

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let side = run.bed.side(System::Klamm);
    side.create(SCHEMAS_TOPIC, 1, KLAMM.replicas, &[("cleanup.policy", "compact")]).await?;
    for (records, load) in CASES {
        let what = format!("one partition, acks=all, batches of 16 KiB, 5 in flight; {records}");
        if run.skips(&what) {
            continue;
        }
        let load = Produce { records: run.scaled(load.records), ..load };
        let passes = run.options.passes;
        let lines =
            run.turns(&[KLAMM, VALIDATED], passes, async |run, entry| sample(run, entry, &load).await);
        let lines = lines.await.with_context(|| what.clone())?;
        run.add_table(row, what, Tool::Perf, Figures::Throughput, lines)?;
    }
    // Brokers that have validated records poll this topic as long as it exists.
    run.bed.delete(System::Klamm, SCHEMAS_TOPIC).await
}

/// Runs a load once on a new topic.
async fn sample(run: &mut Run<'_>, entry: &Entry, load: &Produce) -> anyhow::Result<Sample> {
    let topic = run.topic_name();
    let side = run.bed.side(entry.system);
    side.create(&topic, 1, entry.replicas, entry.topic).await?;
    wait_in_sync(side.admin.cluster(), &topic, usize::try_from(entry.replicas)?).await?;
    let first = Produce { records: 1, ..*load };
    if entry.name == VALIDATED.name {
        register(&side, &topic).await?;
        let refused = first.run_with_schema_id(run.tools, &side, &topic, SCHEMA_ID + 1);
        ensure!(refused.is_err(), "{topic} has accepted an unknown id");
    }
    first.run_with_schema_id(run.tools, &side, &topic, SCHEMA_ID)?;
    let sample = load.run_with_schema_id(run.tools, &side, &topic, SCHEMA_ID)?;
    run.bed.delete(entry.system, &topic).await?;
    Ok(sample)
}

/// Appends the record that a registry would write. The clusters serve no registry, since other rows share
/// them.
async fn register(side: &Side, topic: &str) -> anyhow::Result<()> {
    let subject = format!("{topic}-value");
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    let value =
        json!({"subject": subject, "version": 1, "id": SCHEMA_ID, "schema": "\"bytes\"", "deleted": false});
    let record = OwnedRecord::of_value(setup::now(), value.to_string().into());
    let record = OwnedRecord { key: Some(key.to_string().into()), ..record };
    let producer = Producer::new(side.admin.cluster().clone(), ProducerOptions::default());
    producer.send(&at(SCHEMAS_TOPIC, 0)?, record).await?.wait().await?;
    Ok(())
}

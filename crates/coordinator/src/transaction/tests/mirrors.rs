//! Tests the transactions of producers that write to a topic which is or was a mirror.

use klamm_metadata::{ConfigResource, MetadataDelta, MetadataRecord};
use klamm_types::{BrokerEpoch, BrokerId, MIRROR_PRODUCER_IDS, MIRROR_SOURCE, MIRROR_STATE, TopicId};

use super::*;

fn learn(bed: &mut Bed, records: &[MetadataRecord]) {
    let mut delta = MetadataDelta::new(MetadataImage::clone(&bed.image));
    records.iter().for_each(|record| delta.replay(record).unwrap());
    bed.image = Arc::new(delta.image().clone());
}

fn setting(key: &str, value: &str) -> MetadataRecord {
    let resource = ConfigResource::Topic(partition(0).topic);
    MetadataRecord::ConfigChanged { resource, key: key.to_owned(), value: Some(value.to_owned()) }
}

#[test]
fn a_mirror_joins_transactions_only_after_its_stop_and_with_a_new_producer_id() {
    let mut bed = Bed::new();
    let old = bed.init(None).unwrap();
    bed.next_producer = MIRROR_PRODUCER_IDS.start;
    let end = ProducerId(MIRROR_PRODUCER_IDS.start + 1_000);
    learn(
        &mut bed,
        &[
            MetadataRecord::ProducerIdsAllocated { broker: BrokerId(0), epoch: BrokerEpoch::NONE, end },
            MetadataRecord::TopicCreated { id: TopicId([1; 16]), name: partition(0).topic },
            setting(MIRROR_SOURCE, "source"),
        ],
    );
    for (state, code) in [
        ("mirroring", ErrorCode::PolicyViolation),
        ("stopping", ConcurrentTransactions),
        ("stopped", ErrorCode::PolicyViolation),
    ] {
        learn(&mut bed, &[setting(MIRROR_STATE, state)]);
        assert_eq!((bed.add(old, true), bed.state()), (code, Empty), "{state}");
    }
    let recovered = bed.init(Some(old)).unwrap();
    assert_eq!(recovered.id, old.id, "a running producer keeps its id");
    let restarted = bed.init(None).unwrap();
    assert!(MIRROR_PRODUCER_IDS.contains(&restarted.id.0), "{restarted:?}");
    assert_eq!(bed.init(Some(recovered)), Err(ProducerFenced));
    assert_eq!(bed.add(restarted, true), ErrorCode::None);
}

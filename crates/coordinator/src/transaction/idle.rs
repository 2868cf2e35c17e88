//! The transactional ids without an open transaction, packed tightly.
//!
//! Flink takes a new id for each subtask and checkpoint, and ids are kept for a week, so nearly all ids are
//! idle, and there may be millions. They are stored in order, in pages of bytes that copies of a shard share.
//! An entry of a page is an id and its packed fields, each preceded by its length.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use klamm_metadata::PersistentMap;
use klamm_types::ProducerId;

use super::{Producer, ProducerClient, TransactionState, TransactionValue, TransactionalId};

/// A larger page is split. Each change copies a page, and each page costs about 150 bytes besides its
/// entries.
const PAGE_BYTES_MAX: usize = 4096;

const BUMPS_EPOCH: u8 = 1;
const HAS_CLIENT: u8 = 2;
/// The client id ends with the transactional id, which is left out. Java's default is `producer-` and that
/// id.
const CLIENT_ENDS_WITH_ID: u8 = 4;
/// The previous producer id is the current one, and is left out.
const SAME_PRODUCER: u8 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct IdleIds {
    /// The key of a page is the last id in it. No page is empty.
    pages: PersistentMap<TransactionalId, Arc<[u8]>>,
}

/// An id in its page.
#[derive(Clone, Copy)]
pub(super) struct IdleId<'a> {
    id: &'a [u8],
    fields: &'a [u8],
}

impl IdleIds {
    /// Whether [`insert`](Self::insert) keeps everything of this value.
    pub(super) fn takes(value: &TransactionValue) -> bool {
        let is_open = value.state == TransactionState::Ongoing || value.state.is_prepared();
        !is_open
            && value.partitions.is_empty()
            && value.postponed.is_empty()
            && value.next_producer == ProducerId::NONE
    }

    pub(super) fn get(&self, id: &str) -> Option<IdleId<'_>> {
        let (_, page) = self.pages.iter_from(id).next()?;
        entries(page).find(|entry| entry.id == id.as_bytes())
    }

    /// All ids, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = IdleId<'_>> {
        self.pages.values().flat_map(|page| entries(page))
    }

    pub(super) fn insert(&mut self, id: &str, value: &TransactionValue) {
        self.replace(id, Some(&pack(id, value)));
    }

    pub(super) fn remove(&mut self, id: &str) {
        if self.get(id).is_some() {
            self.replace(id, None);
        }
    }

    /// Rewrites the page of `id` so that the id has these fields. With `None`, the id is removed.
    fn replace(&mut self, id: &str, fields: Option<&[u8]>) {
        let found = self.pages.iter_from(id).next().or_else(|| self.pages.iter().next_back());
        let found = found.map(|(last, page)| (Arc::clone(last), Arc::clone(page)));
        let old = found.as_ref().map_or(&[][..], |(_, page)| page);
        let mut all: Vec<_> = entries(old).filter(|entry| entry.id != id.as_bytes()).collect();
        if let Some(fields) = fields {
            let id = id.as_bytes();
            all.insert(all.partition_point(|entry| entry.id < id), IdleId { id, fields });
        }
        if let Some((last, _)) = &found {
            self.pages.remove(&**last);
        }
        let middle = if old.len() > PAGE_BYTES_MAX { all.len() / 2 } else { 0 };
        for part in [&all[..middle], &all[middle..]] {
            let Some(last) = part.last() else { continue };
            let mut page = Vec::with_capacity(PAGE_BYTES_MAX);
            for entry in part {
                put_bytes(&mut page, entry.id);
                put_bytes(&mut page, entry.fields);
            }
            self.pages.insert(last.id(), page.into());
        }
    }
}

impl IdleId<'_> {
    pub(super) fn id(&self) -> TransactionalId {
        String::from_utf8_lossy(self.id).into()
    }

    /// [`TransactionValue::update_time`], without unpacking the rest.
    pub(super) fn update_time(&self) -> i64 {
        let mut fields = self.fields;
        fields.get_i64()
    }

    pub(super) fn value(&self) -> TransactionValue {
        let mut fields = self.fields;
        let update_time = fields.get_i64();
        let flags = fields.get_u8();
        let producer = Producer { id: ProducerId(fields.get_i64()), epoch: fields.get_i16() };
        // The fields are read in the order in which they are written here.
        TransactionValue {
            update_time,
            producer,
            previous_producer: match flags & SAME_PRODUCER {
                0 => ProducerId(fields.get_i64()),
                _ => producer.id,
            },
            last_epoch: fields.get_i16(),
            timeout_ms: fields.get_i32(),
            state: TransactionState::from_stored(fields.get_i8()).expect("`pack` has written a state"),
            start_time: fields.get_i64(),
            client: (flags & HAS_CLIENT != 0).then(|| {
                let suffix = if flags & CLIENT_ENDS_WITH_ID != 0 { self.id } else { &[] };
                let id = String::from_utf8_lossy(&[take_bytes(&mut fields), suffix].concat()).into_owned();
                Arc::new(ProducerClient { id, address: String::from_utf8_lossy(fields).into_owned() })
            }),
            bumps_epoch: flags & BUMPS_EPOCH != 0,
            next_producer: ProducerId::NONE,
            partitions: BTreeSet::new(),
            topics: BTreeSet::new(),
            postponed: Vec::new(),
        }
    }
}

fn pack(id: &str, value: &TransactionValue) -> Vec<u8> {
    let client_prefix = value.client.as_ref().and_then(|client| client.id.strip_suffix(id));
    let is_same_producer = value.previous_producer == value.producer.id;
    let flags = [
        (BUMPS_EPOCH, value.bumps_epoch),
        (HAS_CLIENT, value.client.is_some()),
        (CLIENT_ENDS_WITH_ID, client_prefix.is_some()),
        (SAME_PRODUCER, is_same_producer),
    ];
    let mut fields = Vec::with_capacity(128);
    fields.put_i64(value.update_time);
    fields.put_u8(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum());
    fields.put_i64(value.producer.id.0);
    fields.put_i16(value.producer.epoch);
    if !is_same_producer {
        fields.put_i64(value.previous_producer.0);
    }
    fields.put_i16(value.last_epoch);
    fields.put_i32(value.timeout_ms);
    fields.put_i8(value.state as i8);
    fields.put_i64(value.start_time);
    if let Some(client) = &value.client {
        put_bytes(&mut fields, client_prefix.unwrap_or(&client.id).as_bytes());
        fields.put_slice(client.address.as_bytes());
    }
    fields
}

fn entries(mut page: &[u8]) -> impl Iterator<Item = IdleId<'_>> {
    std::iter::from_fn(move || {
        (!page.is_empty()).then(|| IdleId { id: take_bytes(&mut page), fields: take_bytes(&mut page) })
    })
}

/// Appends `bytes` after their length, which takes one byte if it is below 255.
fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    let short = u8::try_from(bytes.len()).unwrap_or(u8::MAX);
    output.push(short);
    if short == u8::MAX {
        output.put_u64(bytes.len() as u64);
    }
    output.extend_from_slice(bytes);
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let short = input[0];
    let mut rest = &input[1..];
    let len = if short == u8::MAX { rest.get_u64() as usize } else { usize::from(short) };
    let (bytes, rest) = rest.split_at(len);
    *input = rest;
    bytes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn value(number: i64, client: Option<String>) -> TransactionValue {
        let address = format!("192.0.2.100:{}", 50_000 + number % 10_000);
        TransactionValue {
            producer: Producer { id: ProducerId(number), epoch: (number % 7) as i16 },
            last_epoch: (number % 7) as i16 - 1,
            previous_producer: ProducerId(number - number % 3),
            next_producer: ProducerId::NONE,
            timeout_ms: 900_000,
            state: [TransactionState::Empty, TransactionState::CompleteAbort][number as usize % 2],
            partitions: BTreeSet::new(),
            topics: BTreeSet::new(),
            postponed: Vec::new(),
            update_time: 1_766_000_000_000 + number,
            start_time: number - 1,
            bumps_epoch: number % 5 == 0,
            client: client.map(|id| Arc::new(ProducerClient { id, address })),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn the_pages_hold_what_a_map_holds(
            steps in prop::collection::vec((0..150_usize, 0..5_u8, 0..1_000_000_i64), 1..400),
        ) {
            let mut idle = IdleIds::default();
            let mut model = BTreeMap::new();
            for (key, kind, number) in steps {
                // Some ids are longer than a page, or have lengths around the limit of the short form.
                let id = format!("{key}{}", "é".repeat(match key { 0 => 3_000, 1..=12 => 120 + key, _ => key % 20 }));
                let before = (idle.clone(), model.get(&id).cloned());
                if kind == 0 {
                    idle.remove(&id);
                    model.remove(&id);
                } else {
                    let clients = [None, Some(String::new()), Some(format!("producer-{id}")), Some("x".repeat(300))];
                    let value = value(number, clients[usize::from(kind) - 1].clone());
                    idle.insert(&id, &value);
                    model.insert(id.clone(), value);
                }
                prop_assert_eq!(idle.get(&id).map(|found| found.value()), model.get(&id).cloned());
                prop_assert_eq!(before.0.get(&id).map(|found| found.value()), before.1, "a copy stays as it was");
            }
            let all: Vec<_> = idle.iter().map(|found| (found.id().to_string(), found.value())).collect();
            prop_assert_eq!(all, model.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn an_id_of_flink_takes_about_a_hundred_bytes() {
        const IDS: usize = 3_000;
        let mut idle = IdleIds::default();
        for number in 0..IDS {
            let id = format!("orders-enrichment-sink-{}-{}", number % 16, 100_000 + number / 16);
            idle.insert(&id, &value(number as i64, Some(format!("producer-{id}"))));
        }
        let bytes: usize = idle.pages.values().map(|page| page.len()).sum();
        assert!(bytes / IDS <= 105, "{} bytes", bytes / IDS);
        assert!(idle.pages.len() <= IDS / 16, "{} pages", idle.pages.len());
    }
}

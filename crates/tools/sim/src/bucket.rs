//! The simulated object store, which is a map, and the lookups of segments in it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_tier::segment::{
    Chunk, Manifest, PageNeeded, Pages, PartitionKey, Retention, SegmentEntry, Trailer,
};
use klamm_types::{SegmentName, SegmentRef, TierPointer};

/// The key of an object that a read needs but the store lacks.
#[derive(Debug)]
pub(crate) struct Missing(pub(crate) String);

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Bytes>,
}

impl Bucket {
    fn bytes(&self, key: PartitionKey, name: SegmentName, bytes: Range<u64>) -> Result<Bytes, Missing> {
        let mut all = Vec::new();
        for range in key.locate(name, bytes) {
            let object = self.objects.get(&range.key).ok_or(Missing(range.key))?;
            all.extend_from_slice(&object[range.bytes.start as usize..range.bytes.end as usize]);
        }
        Ok(all.into())
    }

    pub(crate) fn trailer(&self, key: PartitionKey, segment: SegmentRef) -> Result<Trailer, Missing> {
        let bytes = self.bytes(key, segment.name, Trailer::bytes(segment))?;
        Ok(Trailer::decode(key, segment, &bytes).expect("a stored trailer is sound"))
    }

    pub(crate) fn manifest(&self, key: PartitionKey, pointer: &TierPointer) -> Result<Manifest, Missing> {
        pointer
            .newest
            .map_or_else(|| Ok(Manifest::default()), |newest| Ok(self.trailer(key, newest)?.manifest))
    }

    fn with_pages<T>(
        &self,
        key: PartitionKey,
        pointer: &TierPointer,
        compute: impl Fn(&Manifest, &Pages) -> Result<T, PageNeeded>,
    ) -> Result<T, Missing> {
        let manifest = self.manifest(key, pointer)?;
        let mut pages = Pages::new();
        loop {
            match compute(&manifest, &pages) {
                Ok(result) => return Ok(result),
                Err(PageNeeded(page)) => pages.insert(page.name, Arc::new(self.trailer(key, page)?.manifest)),
            };
        }
    }

    pub(crate) fn segments(
        &self,
        key: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Vec<SegmentEntry>, Missing> {
        self.with_pages(key, pointer, |manifest, pages| manifest.segments(pointer.start, pages))
    }

    pub(crate) fn chunks(&self, key: PartitionKey, segment: SegmentRef) -> Result<Vec<Chunk>, Missing> {
        let index = self.trailer(key, segment)?.index;
        let chunks = index.chunks.iter().enumerate().map(|(number, entry)| {
            let bytes = self.bytes(key, segment.name, entry.bytes())?;
            Ok(Chunk::decode(&index, number, bytes).expect("a stored chunk is sound"))
        });
        chunks.collect()
    }

    pub(crate) fn retain(
        &self,
        key: PartitionKey,
        pointer: &TierPointer,
        retention: Retention,
    ) -> Result<Option<TierPointer>, Missing> {
        self.with_pages(key, pointer, |manifest, pages| manifest.retain(pointer, retention, pages))
    }

    /// The objects of a partition, each with its segment.
    pub(crate) fn list(&self, key: PartitionKey) -> Vec<(String, SegmentName)> {
        let parsed = self.objects.keys().filter_map(|object| Some((object, PartitionKey::parse(object)?)));
        let own = parsed.filter(|(_, (partition, ..))| *partition == key);
        own.map(|(object, (_, name, _))| (object.clone(), name)).collect()
    }

    pub(crate) fn dead_objects(
        &self,
        key: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Vec<String>, Missing> {
        let listed = self.list(key);
        self.with_pages(key, pointer, |manifest, pages| {
            let mut dead = Vec::new();
            for (object, name) in &listed {
                dead.extend(manifest.is_dead(pointer, *name, pages)?.then(|| object.clone()));
            }
            Ok(dead)
        })
    }
}

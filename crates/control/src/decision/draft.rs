//! Collects the records of a decision.

use klamm_metadata::{MetadataDelta, MetadataImage, MetadataRecord};

/// The records decided so far and the image that results from them. Later steps of the decision use that
/// image.
pub(crate) struct Draft {
    delta: MetadataDelta,
    pub(crate) records: Vec<MetadataRecord>,
}

impl Draft {
    pub(crate) fn new(image: &MetadataImage) -> Self {
        Self { delta: MetadataDelta::new(image.clone()), records: Vec::new() }
    }

    pub(crate) fn image(&self) -> &MetadataImage {
        self.delta.image()
    }

    /// # Panics
    ///
    /// If the record does not apply to the image: the decision was wrong and must not reach the log.
    pub(crate) fn push(&mut self, record: MetadataRecord) {
        if let Err(rejection) = self.delta.replay(&record) {
            panic!("decided on {record:?}, which cannot be: {rejection}");
        }
        self.records.push(record);
    }
}

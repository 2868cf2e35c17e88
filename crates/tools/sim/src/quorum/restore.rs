//! Takes the quorum back to an older copy, and lets it recover the lost metadata from the brokers.

use klamm_control::{Adoption, ControlResult, LostLogs, Offer, ReplicationControl, RestoreControl};
use klamm_metadata::{MetadataImage, MetadataRecord};
use klamm_types::{BrokerId, Offset, Timestamp};

use super::Quorum;

impl Quorum {
    fn next_offset(&self) -> Offset {
        Offset(self.images.len() as i64)
    }

    pub(super) fn start_timeline(&mut self) {
        let started =
            RestoreControl::new(&self.latest(), self.next_offset()).start_timeline(&mut self.randomness);
        self.append(started);
    }

    /// Whether the committed metadata has everything in `image`.
    pub(crate) fn includes(&self, image: &MetadataImage) -> bool {
        self.image(self.committed).history.includes(image.history.position())
    }

    /// All controllers are lost. They start again from a copy with this many entries, or, if `is_replaced`,
    /// as the new quorum that `klamm quorum recover` builds from it.
    pub(crate) fn go_back(&mut self, entries: usize, is_replaced: bool) {
        self.images.truncate(entries);
        if is_replaced {
            let image = RestoreControl::new(&self.latest(), self.next_offset()).recover(&mut self.randomness);
            let record = MetadataRecord::ImageRestored(Box::new(image));
            self.append(ControlResult::atomic(vec![record], ()));
        }
        self.committed = self.images.len();
        self.waiting.clear();
        self.active = false;
        self.term += 1;
    }

    /// Handles the newest image of a broker, which may be ahead of the restored metadata.
    pub(crate) fn adopt(&mut self, broker: BrokerId, offered: &MetadataImage, now: Timestamp) {
        loop {
            let image = self.latest();
            let next_offset = self.next_offset();
            let state = (&mut self.liveness, &self.config, now);
            let result = RestoreControl::new(&image, next_offset).adopt(
                Offer { broker, image: offered },
                state,
                &mut self.randomness,
            );
            let result = result.expect("every broker is ahead of the copy, so none serves from it");
            let Adoption::AfterPadding(end) = self.append(result) else { return };
            while self.next_offset() < end {
                self.append_entry(&[]);
            }
        }
    }

    /// Handles a broker's report of its logs of partitions without a possible leader. Errors are ignored,
    /// since the broker reports again.
    pub(crate) fn logs_reported(&mut self, logs: &LostLogs, now: Timestamp) {
        let image = self.latest();
        let control = ReplicationControl::new(&image, &self.config);
        if let Ok(result) = control.logs_reported(&mut self.log_reports, logs, now) {
            self.append(result);
        }
    }
}

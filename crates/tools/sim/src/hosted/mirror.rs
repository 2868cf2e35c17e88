//! Handles the requests of a mirror's copier, in the same steps as the broker's partition does.

use bytes::Bytes;
use klamm_replica::mirror::{MirrorError, MirrorRequest, MirrorWrite, awaited_offsets};
use klamm_replica::{AppendId, Event};
use klamm_types::{LeaderEpoch, MirrorState, Offset, Timestamp};

use super::{Hosted, ProducedBatch, Request};

/// What a leader has decided for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decided {
    pub(crate) state: MirrorState,
    pub(crate) epoch: LeaderEpoch,
    /// The log end that must be committed before the response.
    pub(crate) end: Result<Offset, MirrorError>,
}

/// The request that is being appended, and then the decision about it.
#[derive(Debug, Default)]
pub(super) struct Mirroring {
    pub(super) request: Option<MirrorRequest>,
    decided: Option<Decided>,
}

impl Hosted {
    /// Returns `None` if this replica takes no appends. The commit is reported as that of a producer's batch.
    pub(crate) fn mirror(
        &mut self,
        now: Timestamp,
        attempt: u64,
        (request, records): (MirrorRequest, &Bytes),
        out: &mut Vec<Request>,
    ) -> Option<Decided> {
        self.mirroring.request = Some(request);
        self.produce(
            now,
            Timestamp(i64::MAX),
            ProducedBatch { producer: 0, attempt, acks: klamm_replica::Acks::All, records },
            out,
        );
        std::mem::take(&mut self.mirroring).decided
    }

    pub(super) fn write_mirrored(
        &mut self,
        now: Timestamp,
        (id, epoch): (AppendId, LeaderEpoch),
        (request, records): (MirrorRequest, &[u8]),
    ) -> Event {
        let log = &self.log;
        let state = log.config().mirror.state.expect("the topic is a mirror");
        let before = log.log_end_offset();
        let are_followers_matched = self.replica.are_followers_matched();
        let written =
            match request.decide(state, before, are_followers_matched, || log.open_transaction_count()) {
                Ok(MirrorWrite::Nothing) => Ok(()),
                Ok(MirrorWrite::Records) => log.append_mirrored(records, epoch, now),
                Ok(MirrorWrite::PassGap(end)) => log.pass_gap(end, records, epoch, now),
                Ok(MirrorWrite::AbortMarkers) => log.abort_open_transactions(epoch, now).map(drop),
                Err(error) => {
                    self.mirroring.decided = Some(Decided { state, epoch, end: Err(error) });
                    self.appends.remove(&id);
                    return Event::AppendDropped { id };
                }
            };
        written.unwrap_or_else(|error| panic!("{} cannot write a copier's request: {error}", self.name()));
        let awaited = awaited_offsets(before, log.log_end_offset());
        self.mirroring.decided = Some(Decided { state, epoch, end: Ok(awaited.end) });
        Event::Appended { id, base_offset: awaited.start, end_offset: awaited.end }
    }
}

//! Compares partitions of the source with their copies. It only reads, so `run`, `status` and `stop` all rely
//! on it.

use std::collections::BTreeMap;

use futures_util::future::join;
use klamm_client::{ClientError, Cluster, Isolation, OffsetSpec};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::BatchHeader;
use klamm_types::{Offset, TopicPartition};

use crate::catalog::Subject;
use crate::mirror::{Mirror, MirrorError, api_error};
use crate::problem::Problem;

mod judge;
pub(crate) mod peek;

pub(crate) use judge::{Bounds, Logs};
use judge::{TailSearch, agree_at};
use peek::{Found, Leader, take};

#[derive(Clone, Debug)]
pub(crate) struct Surveyed {
    pub(crate) source_leader: Leader,
    pub(crate) copy_leader: Leader,
    pub(crate) logs: Logs,
    pub(crate) problem: Option<Problem>,
}

type Headers = (Option<BatchHeader>, Option<BatchHeader>);

/// Returns a result for each subject, in their order. It tries only once.
pub(crate) async fn survey(mirror: &Mirror, subjects: &[Subject]) -> Vec<Result<Surveyed, MirrorError>> {
    let mut results = locate(mirror, subjects).await;
    let last_common = |result: &Result<Surveyed, _>| result.as_ref().ok()?.logs.last_common();
    let wanted = subjects
        .iter()
        .zip(&results)
        .filter_map(|((at, _), result)| Some((at.clone(), last_common(result)?)));
    let mut headers = headers_of_both(mirror, &wanted.collect::<Vec<_>>()).await;
    let mut doubted = Vec::new();
    for ((at, pair), result) in subjects.iter().zip(&mut results) {
        let is_compacted = pair.tombstones_kept().is_some();
        let Ok(surveyed) = result else { continue };
        match headers.remove(at).map(|headers| headers.and_then(|both| complete(both, is_compacted))) {
            Some(Ok(both)) => (surveyed.logs.copied, surveyed.logs.original) = both,
            Some(Err(error)) => {
                *result = Err(error);
                continue;
            }
            None => {}
        }
        surveyed.problem = surveyed.logs.problem(is_compacted);
        doubted.extend(surveyed.problem.is_some().then(|| at.clone()));
    }
    // Another copier may have moved the copy while the source was read, which would look like a problem.
    let mut ends = peek::ends(mirror.target.cluster(), &doubted).await;
    for ((at, _), result) in subjects.iter().zip(&mut results) {
        if let (Some(end), Ok(surveyed)) = (ends.remove(at), &result)
            && end.ok() != Some(surveyed.logs.copy.end)
        {
            *result =
                Err(MirrorError::Target(api_error(ErrorCode::OffsetNotAvailable, "the copy is changing")));
        }
    }
    results
}

/// A log has a batch just below its end, unless compaction has removed it. So a missing one is still being
/// loaded.
fn complete((copied, original): Headers, is_compacted: bool) -> Result<Headers, MirrorError> {
    let missing = || api_error(ErrorCode::OffsetNotAvailable, "the last copied batch cannot be read yet");
    match (copied, original) {
        (None, _) if !is_compacted => Err(MirrorError::Target(missing())),
        (_, None) if !is_compacted => Err(MirrorError::Source(missing())),
        both => Ok(both),
    }
}

/// Reads leaders and bounds. The source comes second, so that its end is never older than the copy's.
async fn locate(mirror: &Mirror, subjects: &[Subject]) -> Vec<Result<Surveyed, MirrorError>> {
    let partitions: Vec<_> = subjects.iter().map(|(at, _)| at.clone()).collect();
    let mut copies = bounds(mirror.target.cluster(), &partitions).await;
    let mut sources = bounds(mirror.source.cluster(), &partitions).await;
    let of_topic = |id: Uuid, (leader, bounds): (Leader, Bounds)| {
        let other = || api_error(ErrorCode::InconsistentTopicId, "the topic has been created again");
        if leader.topic_id == id { Ok((leader, bounds)) } else { Err(other()) }
    };
    let surveyed = subjects.iter().map(|(at, pair)| {
        let copy = take(&mut copies, at).and_then(|found| of_topic(pair.copy_id(), found));
        let (copy_leader, copy) = copy.map_err(MirrorError::Target)?;
        let source = take(&mut sources, at).and_then(|found| of_topic(pair.source_id(), found));
        let (source_leader, source) = source.map_err(MirrorError::Source)?;
        Ok(Surveyed {
            source_leader,
            copy_leader,
            logs: Logs { source, copy, ..Logs::default() },
            problem: None,
        })
    });
    surveyed.collect()
}

pub(crate) async fn bounds(cluster: &Cluster, partitions: &[TopicPartition]) -> Found<(Leader, Bounds)> {
    partitions.iter().for_each(|at| cluster.mark_stale(at));
    let mut leaders = peek::leaders(cluster, partitions).await;
    let led: Vec<_> = leaders.iter().filter(|(_, leader)| leader.is_ok()).map(|(at, _)| at.clone()).collect();
    let mut starts = peek::offsets(cluster, &led, OffsetSpec::Earliest, Isolation::ReadUncommitted).await;
    // A leader that does not respond shall delay the others only once.
    let led: Vec<_> = starts.iter().filter(|(_, start)| start.is_ok()).map(|(at, _)| at.clone()).collect();
    let mut ends = peek::ends(cluster, &led).await;
    let mut found = |at: &TopicPartition| -> Result<_, ClientError> {
        Ok((take(&mut leaders, at)?, Bounds { start: take(&mut starts, at)?, end: take(&mut ends, at)? }))
    };
    partitions.iter().map(|at| (at.clone(), found(at))).collect()
}

/// The copy's and the source's first batch from each offset on.
async fn headers_of_both(
    mirror: &Mirror,
    wanted: &[(TopicPartition, Offset)],
) -> BTreeMap<TopicPartition, Result<Headers, MirrorError>> {
    let both =
        join(peek::headers(mirror.target.cluster(), wanted), peek::headers(mirror.source.cluster(), wanted));
    let (mut copied, mut originals) = both.await;
    let mut found = |at: &TopicPartition| {
        let copied = take(&mut copied, at).map_err(MirrorError::Target)?;
        Ok((copied, take(&mut originals, at).map_err(MirrorError::Source)?))
    };
    wanted.iter().map(|(at, _)| (at.clone(), found(at))).collect()
}

/// A partition whose mirror is stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    /// The copy's end. It is `None` if the source has got the partition since the stop.
    pub(crate) end: Option<Offset>,
    /// The offsets at the source's end that are not in the copy.
    pub(crate) missing: Bounds,
}

/// Finds the records that only the source has. Returns a result for each subject, in their order.
pub(crate) async fn tails(mirror: &Mirror, subjects: &[Subject]) -> Vec<Result<Tail, MirrorError>> {
    let has_copy = |(at, pair): &&Subject| (at.partition.0 as usize) < pair.copied_count();
    let copied: Vec<_> = subjects.iter().filter(has_copy).map(|(at, _)| at.clone()).collect();
    let partitions: Vec<_> = subjects.iter().map(|(at, _)| at.clone()).collect();
    let mut copies = bounds(mirror.target.cluster(), &copied).await;
    let mut sources = bounds(mirror.source.cluster(), &partitions).await;
    let mut begin = |at: &TopicPartition| {
        let copy = copies.remove(at).transpose().map_err(MirrorError::Target)?.map(|(_, bounds)| bounds);
        let (_, source) = take(&mut sources, at).map_err(MirrorError::Source)?;
        Ok((copy.map(|copy| copy.end), TailSearch::new(source, copy.unwrap_or_default())))
    };
    let mut searches: Vec<Result<(Option<Offset>, TailSearch), MirrorError>> =
        partitions.iter().map(&mut begin).collect();
    loop {
        let open = partitions.iter().zip(&searches);
        let wanted: Vec<_> =
            open.filter_map(|(at, it)| Some((at.clone(), it.as_ref().ok()?.1.next()?))).collect();
        if wanted.is_empty() {
            let tail = |(end, search): (_, TailSearch)| Tail { end, missing: search.tail() };
            return searches.into_iter().map(|result| result.map(tail)).collect();
        }
        let mut headers = headers_of_both(mirror, &wanted).await;
        for ((at, pair), result) in subjects.iter().zip(&mut searches) {
            let is_compacted = pair.tombstones_kept().is_some();
            let Ok((_, search)) = result else { continue };
            let Some((offset, headers)) = search.next().zip(headers.remove(at)) else { continue };
            match headers.and_then(|both| complete(both, is_compacted)) {
                Ok((copied, original)) => {
                    search.on_compared(offset, agree_at(offset, copied, original, is_compacted));
                }
                Err(error) => *result = Err(error),
            }
        }
    }
}

//! The guarantees of the protocol, checked after every action.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use klamm_replica::{Acknowledged, AppendError, AppendId, Confirmation};
use klamm_types::{LeaderEpoch, Offset};

use super::disk::Log;
use super::{Cluster, Entry, Node};

/// What was acknowledged to clients, and what they may have read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    requested: BTreeMap<AppendId, u32>,
    /// By offset: records that were below some replica's high watermark.
    committed: BTreeMap<usize, Entry>,
    /// By value: the acknowledged offset.
    acknowledged: BTreeMap<u32, usize>,
    /// Values whose append was definitely rejected.
    rejected: Vec<u32>,
    /// By leader epoch: the leader.
    leaders: BTreeMap<LeaderEpoch, klamm_types::BrokerId>,
}

/// Ids only identify what is pending in the replicas.
impl Hash for Oracle {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.committed, &self.acknowledged).hash(state);
    }
}

impl Oracle {
    pub(crate) fn on_requested(&mut self, id: AppendId, value: u32) {
        self.requested.insert(id, value);
    }

    pub(crate) fn on_completed(&mut self, id: AppendId, outcome: Result<Acknowledged, AppendError>) {
        let value = self.requested.remove(&id).expect("an append is completed once");
        match outcome {
            Ok(acknowledged) => {
                let offset = usize::try_from(acknowledged.base_offset.0).expect("offsets are not negative");
                self.acknowledged.insert(value, offset);
            }
            Err(error) if error.is_definite() => self.rejected.push(value),
            Err(_) => {}
        }
    }

    /// Values acknowledged so far.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }
}

impl Cluster {
    /// Records what is visible now and checks every property that spans replicas.
    ///
    /// # Errors
    /// The violated property.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        self.note_visible()?;
        for (value, &offset) in &self.oracle.acknowledged {
            match self.oracle.committed.get(&offset) {
                Some(entry) if entry.value == *value => {}
                other => {
                    return Err(format!(
                        "acknowledged-is-committed: {value} acknowledged at {offset}, where {other:?} is"
                    ));
                }
            }
        }
        let alive: Vec<&Node> = self.nodes.values().filter(|node| node.replica.is_some()).collect();
        for node in &alive {
            self.check_node(node)?;
            self.check_witnesses(node)?;
        }
        for (i, a) in alive.iter().enumerate() {
            for b in &alive[i + 1..] {
                log_matching(&a.log, &b.log)
                    .map_err(|why| format!("log-matching: {} and {}: {why}", a.id, b.id))?;
            }
        }
        self.check_candidates()
    }

    fn note_visible(&mut self) -> Result<(), String> {
        for node in self.nodes.values() {
            let Some(replica) = &node.replica else { continue };
            if replica.is_leader() {
                let first = *self.oracle.leaders.entry(replica.leader_epoch()).or_insert(node.id);
                if first != node.id {
                    return Err(format!(
                        "one-leader-per-epoch: {first} and {} lead epoch {}",
                        node.id,
                        replica.leader_epoch()
                    ));
                }
            }
            let high_watermark = usize::try_from(replica.log().high_watermark().0).unwrap_or(0);
            for offset in node.log.start..high_watermark {
                let Some(entry) = node.log.get(offset) else {
                    return Err(format!(
                        "offsets-in-order: {} holds no {offset} below its high watermark",
                        node.id
                    ));
                };
                let seen = *self.oracle.committed.entry(offset).or_insert(entry);
                if seen != entry {
                    return Err(format!(
                        "visible-on-every-replica: {seen:?} was at {offset}, {} shows {entry:?}",
                        node.id
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_node(&self, node: &Node) -> Result<(), String> {
        let Some(replica) = &node.replica else { return Ok(()) };
        let position = replica.log();
        let id = node.id;
        if position.log_end_offset().0 != node.log.end() as i64
            || position.log_start_offset().0 != node.log.start as i64
        {
            return Err(format!("offsets-in-order: {id} believes {position:?}, its log is {:?}", node.log));
        }
        for offset in node.log.start..node.log.end() {
            let cached = position.epochs().epoch_at(Offset(offset as i64));
            if cached != node.log.get(offset).map(|entry| entry.epoch) {
                return Err(format!(
                    "epoch-history-in-order: {id} takes {offset} for epoch {cached:?}: {:?}",
                    node.log
                ));
            }
        }
        if let Some(&value) = self.oracle.rejected.iter().find(|&&v| holds(&node.log, v)) {
            return Err(format!("{id} holds {value}, whose append was rejected"));
        }
        if self.active_leader() == Some(id) {
            self.holds_committed(&node.log)
                .map_err(|why| format!("leader-has-committed: leader {id} {why}"))?;
            let Some(isr) = replica.isr() else { return Ok(()) };
            let candidates = self.controller.isr.union(&self.controller.elr);
            let missing: Vec<_> = candidates.filter(|member| !isr.maximal().contains(member)).collect();
            let required = self.setup.min_in_sync_replicas.min(self.nodes.len());
            if isr.committed().len() >= required && !missing.is_empty() {
                return Err(format!("maximal-isr-has-candidates: leader {id} does not wait for {missing:?}"));
            }
        }
        Ok(())
    }

    /// `confirmed-leader-is-current`: from the moment when a successor leads, its answer alone keeps the old
    /// leader from being confirmed, even if all other answers are from before.
    fn check_witnesses(&self, node: &Node) -> Result<(), String> {
        let Some(replica) = &node.replica else { return Ok(()) };
        let Some(witnesses) = replica.witnesses() else { return Ok(()) };
        let epoch = replica.leader_epoch();
        let Some((later, &successor)) = self.oracle.leaders.iter().find(|(led, _)| **led > epoch) else {
            return Ok(());
        };
        let answer_of = |broker| {
            let (broker_epoch, leader_epoch) = match broker == successor {
                true => {
                    self.node(broker).replica.as_ref().map(|it| (it.broker_epoch(), it.leader_epoch()))?
                }
                false => (replica.broker_state(broker)?.epoch, epoch),
            };
            // Only members must answer.
            let is_member = replica.isr()?.maximal().contains(&broker);
            is_member.then_some(Confirmation { asked_at: self.now, broker_epoch, leader_epoch })
        };
        match witnesses.confirmed_at(self.now, answer_of) {
            Some(_) => Err(format!(
                "confirmed-leader-is-current: {} is confirmed in {epoch}, and {successor} has led {later}",
                node.id
            )),
            None => Ok(()),
        }
    }

    /// `candidates-complete` and `no-acknowledged-loss`: every replica that may be elected has all records
    /// that were ever committed, now and after a crash.
    fn check_candidates(&self) -> Result<(), String> {
        let candidates = self.controller.isr.union(&self.controller.elr);
        for node in candidates.map(|id| self.node(*id)).filter(|node| !node.disk_lost) {
            let survives = match self.setup.durability {
                klamm_replica::Durability::Flushed => &node.durable,
                klamm_replica::Durability::PageCache => &node.log,
            };
            for log in [survives, &node.log] {
                self.holds_committed(log)
                    .map_err(|why| format!("candidates-complete: candidate {} {why}", node.id))?;
            }
        }
        Ok(())
    }

    fn holds_committed(&self, log: &Log) -> Result<(), String> {
        for (&offset, entry) in self.oracle.committed.range(log.start..) {
            if log.get(offset) != Some(*entry) {
                return Err(format!("lacks {entry:?} at {offset}: {log:?}"));
            }
        }
        Ok(())
    }
}

fn holds(log: &Log, value: u32) -> bool {
    log.entries.iter().any(|entry| entry.value == value)
}

/// Two logs that agree on (offset, epoch) agree on everything before it.
fn log_matching(a: &Log, b: &Log) -> Result<(), String> {
    let (start, end) = (a.start.max(b.start), a.end().min(b.end()));
    let mut agreed = false;
    for offset in (start..end).rev() {
        let (of_a, of_b) = (a.get(offset), b.get(offset));
        agreed |= of_a.map(|entry| entry.epoch) == of_b.map(|entry| entry.epoch);
        if agreed && of_a != of_b {
            return Err(format!("{of_a:?} and {of_b:?} at {offset}"));
        }
    }
    Ok(())
}

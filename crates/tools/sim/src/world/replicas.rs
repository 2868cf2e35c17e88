//! Calls the replicas of the simulated brokers, and turns their requests into messages and timers.

use bytes::Bytes;
use klamm_control::AlterPartitionRequest;
use klamm_replica::{Input, IsrProposal};
use klamm_types::{BrokerId, PartitionId, Timestamp};

use super::{Happening, World, durability, peers, slow_disks};
use crate::hosted::{Hosted, Request};
use crate::message::{Address, Instance, Message};

impl World {
    /// Calls a function on a broker's replica, if it exists and is the one at `instance`, if given.
    pub(super) fn with_replica(
        &mut self,
        id: BrokerId,
        instance: Option<Instance>,
        partition: PartitionId,
        act: impl FnOnce(&mut Hosted, Timestamp, &mut Vec<Request>),
    ) {
        let now = self.scheduler.now();
        let broker = self.broker_mut(id);
        let Some(process) = &mut broker.process else { return };
        let Some(hosted) = process.replicas.get_mut(&partition) else { return };
        if instance.is_some_and(|instance| instance != hosted.instance) {
            return;
        }
        let mut out = Vec::new();
        act(hosted, now, &mut out);
        durability::check(&self.brokers, self.broker(id), partition);
        self.carry_out(id, out);
        durability::check_deletions(self, id, partition);
        self.schedule_wake(id, partition);
    }

    pub(super) fn submit(
        &mut self,
        id: BrokerId,
        instance: Option<Instance>,
        partition: PartitionId,
        input: Input<Bytes>,
    ) {
        self.with_replica(id, instance, partition, |hosted, now, out| hosted.submit(now, input, out));
    }

    pub(super) fn schedule_wake(&mut self, id: BrokerId, partition: PartitionId) {
        let Some(process) = &mut self.broker_mut(id).process else { return };
        let Some(hosted) = process.replicas.get_mut(&partition) else { return };
        let instance = hosted.instance;
        let wanted = hosted.next_wakeup();
        if hosted.wakes_at == wanted {
            return;
        }
        hosted.wakes_at = wanted;
        let Some(at) = wanted else { return };
        let wait_ms = at.millis_since(self.scheduler.now()).max(1).unsigned_abs();
        let wake = Happening::Wake { broker: id, instance, partition, at };
        self.scheduler.after(wait_ms * 1_000, wake);
    }

    pub(super) fn wake(&mut self, id: BrokerId, instance: Instance, partition: PartitionId, at: Timestamp) {
        self.with_replica(id, Some(instance), partition, |hosted, now, out| {
            // A wake-up that something else has overtaken is not needed any more.
            if hosted.wakes_at == Some(at) {
                hosted.submit(now, Input::TimerExpired(at), out);
            }
        });
    }

    pub(super) fn carry_out(&mut self, id: BrokerId, requests: Vec<Request>) {
        let life = self.broker(id).life;
        for request in requests {
            match request {
                Request::Send(to, message) => {
                    if let Message::Fetch { instance, partition, id: fetch, .. } = &message {
                        let instance = *instance;
                        let partition = *partition;
                        let fetch = *fetch;
                        let lost = Happening::Unreachable { broker: id, instance, partition, id: fetch };
                        self.scheduler.after(1_200_000, lost);
                    }
                    self.send(Address::Broker(id), to, message);
                }
                Request::Propose(partition, instance, proposal) => {
                    self.propose((id, instance), partition, &proposal);
                }
                Request::Flush(partition, instance, token) => {
                    let delay = slow_disks::begin_sync(self, id);
                    let flushed = Happening::Flushed { broker: id, instance, partition, token };
                    self.scheduler.after(delay, flushed);
                }
                Request::Deleted(partition, epoch, start) => self.deletions.push((partition, epoch, start)),
                Request::AwaitDisk(partition, instance) => {
                    let delay = slow_disks::begin_sync(self, id);
                    self.scheduler.after(delay, Happening::WriteEnded { broker: id, instance, partition });
                }
                Request::Resumed { inputs } => {
                    self.resumptions += 1;
                    self.deferred_inputs += inputs;
                    peers::note_leaders(self, id);
                }
                Request::DiskFailed => {
                    if let Some(process) = &mut self.broker_mut(id).process
                        && !process.disk_failed
                    {
                        process.disk_failed = true;
                        self.scheduler.after(300_000, Happening::Stop { broker: id, life });
                    }
                }
            }
        }
    }

    fn propose(
        &mut self,
        (id, instance): (BrokerId, Instance),
        partition: PartitionId,
        proposal: &IsrProposal,
    ) {
        let latest = self.quorum.image(self.quorum.committed());
        let Some(topic) = latest.topics.topics().next().map(|topic| topic.id) else { return };
        let isr = proposal
            .members
            .iter()
            .map(|member| klamm_control::IsrMember { broker: member.broker, epoch: member.broker_epoch });
        let request = AlterPartitionRequest {
            broker: id,
            broker_epoch: proposal.broker_epoch,
            proposals: vec![klamm_control::IsrProposal {
                topic,
                partition,
                leader_epoch: proposal.leader_epoch,
                partition_epoch: proposal.partition_epoch,
                isr: isr.collect(),
                recovery: klamm_metadata::LeaderRecovery::Recovered,
                drained: proposal.drained.clone(),
            }],
        };
        let message = Message::Propose { instance, partition, proposal: proposal.id, request };
        self.send(Address::Broker(id), Address::Quorum, message);
        let lost = Happening::ProposalLost { broker: id, instance, partition, id: proposal.id };
        self.scheduler.after(700_000, lost);
    }
}

//! Transactional batches: the first write to a partition waits until the transaction coordinator has confirmed it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_broker::partition::{AppendFailure, AppendOrigin, FirstSequence, TransactionGuard};
use klamm_broker_coordinators::{Enrolment, EnrolmentKind};
use klamm_coordinator::transaction::{Producer, TransactionalId};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ProduceRequest;
use klamm_types::{MirrorRefusal, PartitionId, ProducerEpoch, TopicId, TopicPartition};

use super::{Job, header_of, records_of};
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::partition_errors::append_code;

/// First version in which the first write to a partition adds it to the transaction (KIP-890).
const ADDS_SINCE: i16 = 12;
/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;

/// Whether each transactional batch of a request may be appended, and how, by topic and partition.
#[derive(Default)]
pub(super) struct Admissions {
    decided: HashMap<(TopicId, i32), Result<AppendOrigin, ErrorCode>>,
    has_transactional_id: bool,
}

impl Admissions {
    pub(super) fn origin(&self, topic: TopicId, partition: i32) -> Result<AppendOrigin, ErrorCode> {
        // The topic may have got its name while the request waited for the coordinator. Then the client resends.
        let missing =
            if self.has_transactional_id { ErrorCode::NotEnoughReplicas } else { ErrorCode::InvalidTxnState };
        self.decided.get(&(topic, partition)).copied().unwrap_or(Err(missing))
    }
}

/// A partition that the transaction coordinator has to confirm.
struct Question {
    key: (TopicId, i32),
    at: TopicPartition,
    guard: TransactionGuard,
}

/// The partitions of a request in which a transaction has no records yet.
pub(super) struct Questions {
    id: TransactionalId,
    by_producer: BTreeMap<Producer, Vec<Question>>,
}

impl Job {
    /// Admits the transactional batches whose transaction is open in their partition. Returns the others, if there are
    /// any, for [`admit_confirmed`](Self::admit_confirmed).
    pub(super) fn admit_open(&mut self, request: &ProduceRequest) -> Option<Questions> {
        let id = request.transactional_id.as_deref()?;
        self.admissions.has_transactional_id = true;
        let mut by_producer: BTreeMap<Producer, Vec<Question>> = BTreeMap::new();
        let image = self.plane.image();
        for topic_data in &request.topic_data {
            let Ok(topic) = DataPlane::topic(&image, &self.key_of(topic_data)) else { continue };
            for data in &topic_data.partition_data {
                let Some(header) = records_of(data).and_then(|records| header_of(records)) else { continue };
                let Ok(partition) = self.plane.partition(&topic, data.index) else { continue };
                if !header.attributes().is_transactional() {
                    continue;
                }
                let key = (topic.id, data.index);
                let epoch = header.producer_epoch();
                match partition.begin_transaction(header.producer_id(), epoch) {
                    Ok(None) => _ = self.admissions.decided.insert(key, Ok(AppendOrigin::Transaction(None))),
                    Ok(Some(guard)) => {
                        let at = TopicPartition::new(topic.name.clone(), PartitionId(data.index));
                        let ProducerEpoch(epoch) = epoch;
                        let producer = Producer { id: header.producer_id(), epoch };
                        by_producer.entry(producer).or_default().push(Question { key, at, guard });
                    }
                    // The batch is admitted only so that the append refuses it, with a message for the
                    // client.
                    Err(AppendFailure::Refused(MirrorRefusal::ForeignProducerId(_))) => {
                        self.admissions.decided.insert(key, Ok(AppendOrigin::Transaction(None)));
                    }
                    Err(failure) => _ = self.admissions.decided.insert(key, Err(append_code(&failure))),
                }
            }
        }
        (!by_producer.is_empty()).then(|| Questions { id: id.into(), by_producer })
    }

    /// Admits the batches whose partitions the coordinator confirms. Sends it one request per producer id and epoch.
    pub(super) async fn admit_confirmed(&mut self, Questions { id, by_producer }: Questions) {
        for (producer, questions) in by_producer {
            let partitions: BTreeSet<_> = questions.iter().map(|question| question.at.clone()).collect();
            let adds = self.context.version >= ADDS_SINCE;
            let kind = if adds { EnrolmentKind::Add } else { EnrolmentKind::Verify };
            let codes =
                self.transactions.enrol(Enrolment { id: id.clone(), producer, partitions, kind }).await;
            for Question { key, at, guard } in questions {
                let code = codes.get(&at).copied().unwrap_or(ErrorCode::UnknownServerError);
                let admission = match self.produce_code(code) {
                    ErrorCode::None => Ok(AppendOrigin::Transaction(Some(guard))),
                    code => Err(code),
                };
                self.admissions.decided.insert(key, admission);
            }
        }
    }

    /// The sequence with which a transaction must begin in a partition that does not know its producer. With an epoch for
    /// each transaction that is 0, as in Kafka's `ProducerAppendInfo.checkSequence`; otherwise that of a `rejected` batch.
    pub(super) fn first_in_transaction(&self, rejected: Option<FirstSequence>) -> Option<FirstSequence> {
        if self.context.version < ADDS_SINCE {
            return rejected;
        }
        Some(FirstSequence { sequence: 0, is_expected: rejected.is_some_and(|first| first.is_expected) })
    }

    /// The Produce error code for an error of the coordinator.
    fn produce_code(&self, code: ErrorCode) -> ErrorCode {
        match code {
            ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if self.context.version < ABORTABLE_SINCE => {
                ErrorCode::InvalidTxnState
            }
            ErrorCode::ConcurrentTransactions if self.context.version >= ADDS_SINCE => code,
            // A temporary error. NOT_ENOUGH_REPLICAS makes the client resend the batch.
            ErrorCode::ConcurrentTransactions
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress => ErrorCode::NotEnoughReplicas,
            code => code,
        }
    }
}

//! Judges the keys and values of one batch by their schemas, without waiting for anything.

use std::sync::Arc;

use klamm_log::{APPEND_DECOMPRESSED_BYTES_MAX, LogConfig, SubjectStrategy};
use klamm_record::{BatchError, Record, RecordBatch};
use klamm_schema::{Checker, Framed, LookupError, RecordPart, RecordType, SchemaId};

use super::{RefusalReason, SchemaSource};

/// A record of a compressed batch is held in memory, and a few bytes can decompress to a gigabyte. So it may
/// have this size, or that of `max.message.bytes` if that is larger.
const RECORD_BYTES_MAX: u32 = 16 << 20;
/// The most bad records of a batch that are named, and the most characters of each message.
const NAMED_MAX: usize = 1_000;
const MESSAGE_CHARS_MAX: usize = 400;
/// The most accepted types that are remembered within a batch.
const ACCEPTED_MAX: usize = 32;

/// How much an attempt may do, and how much it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// It may run on a connection's task, so it neither parses schemas nor decodes values.
    Quick,
    /// It runs on a thread that may block.
    Thorough,
    /// Like `Thorough`, after the source has caught up. Only now does a miss prove that an id is wrong.
    Final,
}

/// What an attempt lacks for a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Thread,
    CatchUp,
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Valid,
    Undecided(Need),
    /// There is at least one bad record.
    Invalid(Vec<BadRecord>),
    /// The records cannot be read.
    Malformed(BatchError),
}

#[derive(Debug)]
pub(crate) struct BadRecord {
    /// The record's position in its batch.
    pub(crate) index: i32,
    pub(crate) reason: RefusalReason,
    pub(crate) message: String,
}

/// Why a key or value is not accepted. The text continues a sentence that begins with "the value".
enum Objection {
    Undecided(Need),
    Bad(RefusalReason, String),
}

/// One attempt to judge a batch.
pub(crate) struct BatchCheck<'a> {
    pub(crate) source: &'a dyn SchemaSource,
    pub(crate) topic: &'a str,
    pub(crate) config: &'a LogConfig,
    pub(crate) attempt: Attempt,
}

/// The rule for the keys or for the values of a batch.
struct PartRule {
    part: RecordPart,
    strategy: SubjectStrategy,
    decodes: bool,
    /// The types that earlier records of the batch have had, which spares most records a look-up.
    accepted: Vec<Accepted>,
}

struct Accepted {
    id: SchemaId,
    record_type: RecordType,
    /// The schema, if the data must be decoded.
    decoder: Option<Arc<Checker>>,
}

impl BatchCheck<'_> {
    pub(crate) fn judge(&self, records: &[u8]) -> Verdict {
        if self.config.schemas.decodes_values && self.attempt == Attempt::Quick {
            return Verdict::Undecided(Need::Thread);
        }
        let batch = match RecordBatch::parse(records) {
            Ok(batch) => batch,
            Err(error) => return Verdict::Malformed(error),
        };
        match self.judge_records(&batch).unwrap_or_else(Verdict::Malformed) {
            // The log verifies the checksum of a valid batch.
            Verdict::Valid => Verdict::Valid,
            // A batch that was damaged on its way must get the error after which clients send it again.
            verdict => batch.verify_crc().map_or_else(Verdict::Malformed, |()| verdict),
        }
    }

    fn judge_records(&self, batch: &RecordBatch<'_>) -> Result<Verdict, BatchError> {
        let config = self.config;
        let record_bytes_max =
            RECORD_BYTES_MAX.max(config.max_message_bytes).min(config.max_decompressed_message_bytes);
        let mut records =
            batch.records(APPEND_DECOMPRESSED_BYTES_MAX)?.with_record_bytes_max(record_bytes_max);
        let mut rules = self.rules();
        let mut bad = Vec::new();
        let mut index = 0;
        while bad.len() < NAMED_MAX
            && let Some(record) = records.next_record()?
        {
            for rule in &mut rules {
                match self.judge_part(rule, &record) {
                    Ok(()) => continue,
                    Err(Objection::Undecided(need)) => return Ok(Verdict::Undecided(need)),
                    Err(Objection::Bad(reason, text)) => {
                        let message = format!("the {} {text}", name_of(rule.part));
                        let message = message.chars().take(MESSAGE_CHARS_MAX).collect();
                        bad.push(BadRecord { index, reason, message });
                        break;
                    }
                }
            }
            index += 1;
        }
        Ok(if bad.is_empty() { Verdict::Valid } else { Verdict::Invalid(bad) })
    }

    fn rules(&self) -> Vec<PartRule> {
        let checks = self.config.schemas;
        let rule = |part, strategy, decodes| PartRule { part, strategy, decodes, accepted: Vec::new() };
        let keys = checks.validates_keys.then(|| rule(RecordPart::Key, checks.key_strategy, false));
        let values = (checks.validates_values || checks.decodes_values)
            .then(|| rule(RecordPart::Value, checks.value_strategy, checks.decodes_values));
        keys.into_iter().chain(values).collect()
    }

    #[inline]
    fn judge_part(&self, rule: &mut PartRule, record: &Record<'_>) -> Result<(), Objection> {
        let bytes = match rule.part {
            RecordPart::Key => record.key,
            RecordPart::Value => record.value,
        };
        let Some(bytes) = bytes else { return Ok(()) };
        let Some(framed) = Framed::find_among(rule.part, bytes, record.headers()) else {
            let text = "has no schema id, which this topic requires; use a serializer of the schema registry";
            return Err(Objection::Bad(RefusalReason::NoId, text.to_owned()));
        };
        let is_same = |known: &&Accepted| known.id == framed.schema && known.record_type.covers(&framed);
        if let Some(accepted) = rule.accepted.iter().find(is_same) {
            return accepted.decode(&framed);
        }
        let accepted = self.look_up(rule, &framed)?;
        let decoded = accepted.decode(&framed);
        rule.accepted.truncate(ACCEPTED_MAX - 1);
        rule.accepted.push(accepted);
        decoded
    }

    /// Checks that the id is registered under the subject of the key or value.
    #[cold]
    fn look_up(&self, rule: &PartRule, framed: &Framed<'_>) -> Result<Accepted, Objection> {
        let id = framed.schema;
        let topic = self.topic;
        let may_block = self.attempt != Attempt::Quick;
        let checker = || self.source.checker(id, may_block).map_err(|error| self.objection(id, error, ""));
        let record_type = match rule.strategy {
            SubjectStrategy::Topic => RecordType::default(),
            SubjectStrategy::Record | SubjectStrategy::TopicRecord => checker()?.record_type(framed),
        };
        let subjects = match rule.strategy {
            SubjectStrategy::Topic => vec![format!("{topic}-{}", name_of(rule.part))],
            SubjectStrategy::Record => record_type.names.clone(),
            SubjectStrategy::TopicRecord => {
                record_type.names.iter().map(|name| format!("{topic}-{name}")).collect()
            }
        };
        let mut objection = None;
        for subject in &subjects {
            match self.source.check(id, subject, may_block) {
                Ok(()) => {
                    return Ok(Accepted {
                        id,
                        record_type,
                        decoder: rule.decodes.then(checker).transpose()?,
                    });
                }
                Err(error) => objection = Some(self.objection(id, error, subject)),
            }
        }
        Err(objection.unwrap_or_else(|| {
            let text = format!("has no named type in schema {id}, which this topic's subject strategy needs");
            Objection::Bad(RefusalReason::WrongSubject, text)
        }))
    }

    fn objection(&self, id: SchemaId, error: LookupError, subject: &str) -> Objection {
        match (error, self.attempt) {
            (LookupError::Unparsable { reason }, _) => {
                let text = format!("has schema id {id}, whose schema cannot be parsed: {reason}");
                Objection::Bad(RefusalReason::Undecodable, text)
            }
            (LookupError::UnknownId, Attempt::Final) => Objection::Bad(
                RefusalReason::UnknownId,
                format!("has schema id {id}, which is not registered"),
            ),
            (LookupError::OtherSubject, Attempt::Final) => {
                let text = format!("has schema id {id}, which is not registered under the subject {subject}");
                Objection::Bad(RefusalReason::WrongSubject, text)
            }
            (LookupError::NotReady, Attempt::Quick) => Objection::Undecided(Need::Thread),
            (LookupError::NotReady | LookupError::UnknownId | LookupError::OtherSubject, _) => {
                Objection::Undecided(Need::CatchUp)
            }
        }
    }
}

impl Accepted {
    #[inline]
    fn decode(&self, framed: &Framed<'_>) -> Result<(), Objection> {
        let Some(problem) = self.decoder.as_ref().and_then(|decoder| decoder.problem(framed)) else {
            return Ok(());
        };
        Err(Objection::Bad(RefusalReason::Undecodable, format!("does not fit schema {}: {problem}", self.id)))
    }
}

const fn name_of(part: RecordPart) -> &'static str {
    match part {
        RecordPart::Key => "key",
        RecordPart::Value => "value",
    }
}

//! The settings of a topic for schema validation. The log only carries them; the handler of Produce applies
//! them.

/// What producers' records must satisfy. The default checks nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SchemaChecks {
    /// `confluent.key.schema.validation`: a key needs a schema id of its subject.
    pub validates_keys: bool,
    /// `confluent.key.subject.name.strategy`.
    pub key_strategy: SubjectStrategy,
    /// `confluent.value.schema.validation`: a value needs a schema id of its subject.
    pub validates_values: bool,
    /// `confluent.value.subject.name.strategy`.
    pub value_strategy: SubjectStrategy,
    /// `klamm.value.schema.decoding`: a value needs such an id, and must decode with that schema.
    pub decodes_values: bool,
}

impl SchemaChecks {
    /// Whether anything is checked.
    pub const fn is_on(self) -> bool {
        self.validates_keys || self.validates_values || self.decodes_values
    }
}

/// How the subject of a key or value is named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    #[default]
    Topic,
    /// The full name of the record's type.
    Record,
    /// `TOPIC-` and the full name of the record's type.
    TopicRecord,
}

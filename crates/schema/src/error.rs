//! Errors of schemas, and of the data that they describe.

/// Why a schema cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("schemas of the type {name} are not known")]
    UnknownFormat { name: String },
    #[error(transparent)]
    Avro(#[from] apache_avro::Error),
    #[error(transparent)]
    Protobuf(#[from] protox::Error),
    #[error("the schema has no messages")]
    NoMessages,
}

/// Why data does not fit its schema.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Avro(#[from] apache_avro::Error),
    #[error("{count} bytes are left after the value that the schema describes")]
    TrailingBytes { count: usize },
    #[error(transparent)]
    Protobuf(#[from] prost_reflect::prost::DecodeError),
    #[error("the path to the message's type is damaged")]
    DamagedMessagePath,
    #[error("the schema has no message {path:?}")]
    UnknownMessage { path: Vec<usize> },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Utf8(#[from] std::string::FromUtf8Error),
}

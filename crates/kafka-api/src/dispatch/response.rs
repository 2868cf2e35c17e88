//! What a handler returns.

use std::future::Future;
use std::pin::Pin;

use klamm_protocol::EncodedItems;

use crate::connection::file_payload::FilePayloads;

/// A future that the connection's task polls.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Response<R> {
    Message(R),
    /// A response that refers to bytes in files, which are sent in their place.
    WithFiles(R, FilePayloads),
    /// A response whose first array continues with these elements.
    WithItems(R, Box<EncodedItems>),
    /// The client expects no response (`acks=0`).
    NotExpected,
    /// The connection is closed after the responses to earlier requests are sent.
    CloseConnection,
}

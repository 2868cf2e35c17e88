//! The API table: one row per handler, and everything that is derived from the rows.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use klamm_protocol::{ApiKey, ApiMessage, ApiRequest, DecodeError, Reader, VersionRange};
use klamm_types::DurationHistogram;

use crate::authorization::{AccessCheck, Authorize, Decision};
use crate::dispatch::context::RequestContext;
use crate::dispatch::responder::{EncodedResponseFuture, Handled, LaterResponse, Responder};
pub use crate::dispatch::response::{BoxFuture, Response};
use crate::errors::{RequestError, TableError};
use crate::handlers::cluster::Cluster;
use crate::quotas::{ClientQuotas, ThrottleTime};

/// The versions in which an API is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub key: ApiKey,
    pub versions: VersionRange,
}

/// Handles the requests of one API. One handler serves all connections.
pub trait Handler: Send + Sync + 'static {
    /// The request type, which determines the API, the response type and the permissions that a client needs.
    type Request: Authorize<Response: ThrottleTime + Send + 'static>;

    /// The supported versions. Requests in other versions are rejected before they reach the handler.
    const VERSIONS: VersionRange;
    /// Whether byte fields of the request are slices of the received frame instead of copies, as the records of a
    /// Produce request should be.
    const KEEPS_FRAME: bool = false;

    /// Decodes a request. A handler replaces this to accept more than the message's definition allows.
    fn decode(version: i16, body: Reader<'_>) -> Result<Self::Request, DecodeError> {
        Self::Request::decode_whole(version, body)
    }

    /// Handles a request. This runs on the connection's task and must not block: slow work belongs in the futures of
    /// the [`PendingResponse`].
    fn handle(
        &self,
        context: RequestContext,
        request: Self::Request,
    ) -> PendingResponse<<Self::Request as ApiRequest>::Response>;
}

/// A request in progress. Once its order among the requests is fixed, the connection reads the next one. Its response
/// may be ready at any time, but responses are sent in request order.
#[derive(derive_more::Debug)]
#[must_use]
#[debug("PendingResponse")]
pub struct PendingResponse<R> {
    accepted: Option<BoxFuture<()>>,
    done: Done<R>,
}

enum Done<R> {
    Now(Response<R>),
    Later(BoxFuture<Response<R>>),
}

impl<R> PendingResponse<R> {
    pub fn ready(response: Response<R>) -> Self {
        Self { accepted: None, done: Done::Now(response) }
    }

    /// For a request whose order is already fixed, or does not matter.
    pub fn later(done: impl Future<Output = Response<R>> + Send + 'static) -> Self {
        Self { accepted: None, done: Done::Later(Box::pin(done)) }
    }

    /// Waits for the response only, not for the order of the request.
    #[cfg(test)]
    pub(crate) async fn into_response(self) -> Response<R> {
        match self.done {
            Done::Now(response) => response,
            Done::Later(done) => done.await,
        }
    }

    /// Whether the connection's next request must wait for this one.
    #[cfg(test)]
    pub(crate) fn waits_for_order(&self) -> bool {
        self.accepted.is_some()
    }

    /// The connection handles no further request until `accepted` completes. `done` is polled in the meantime.
    pub fn staged(
        accepted: impl Future<Output = ()> + Send + 'static,
        done: impl Future<Output = Response<R>> + Send + 'static,
    ) -> Self {
        Self { accepted: Some(Box::pin(accepted)), done: Done::Later(Box::pin(done)) }
    }
}

pub(crate) struct Dispatched {
    pub(crate) accepted: Option<BoxFuture<()>>,
    pub(crate) response: EncodedResponseFuture,
    /// The row and version under which the request is counted once it is answered. `None` if no handler received it.
    pub(crate) served: Option<ServedVersion>,
}

/// A handler of any API. The implementation is compiled once for each API, so it only decodes, calls the handler and
/// passes the response on. Everything else belongs in [`ApiTable::call`] and [`Responder`].
trait AnyHandler: Send + Sync {
    fn call(
        &self,
        context: RequestContext,
        body: Reader<'_>,
        responder: &mut Responder,
    ) -> Result<(Option<BoxFuture<()>>, Handled), DecodeError>;
}

impl<H: Handler> AnyHandler for H {
    fn call(
        &self,
        context: RequestContext,
        body: Reader<'_>,
        responder: &mut Responder,
    ) -> Result<(Option<BoxFuture<()>>, Handled), DecodeError> {
        let mut request = H::decode(context.version, body)?;
        responder.audit(&context, &request);
        let decision = match &context.access {
            Some(access) => request.authorize(access),
            None => Decision::Allowed,
        };
        let (pending, denials) = match decision {
            Decision::Allowed => (self.handle(context, request), None),
            Decision::Partly(denials) => (self.handle(context, request), Some(denials)),
            Decision::Rejected(response) => {
                // The responder releases the memory of the request, which must be unused by then.
                drop(request);
                (PendingResponse::ready(response), None)
            }
        };
        let handled = match pending.done {
            Done::Now(response) => Handled::Now(responder.respond(response, denials)),
            Done::Later(response) => Handled::Later(Box::new(LaterResponse { response, denials })),
        };
        Ok((pending.accepted, handled))
    }
}

struct Entry {
    row: Row,
    /// The index of the row's first version among all versions of all rows.
    first_version: usize,
    keeps_frame: bool,
    handler: Box<dyn AnyHandler>,
}

/// The handlers by API. ApiVersions is always included and reports the rows.
#[derive(derive_more::Debug)]
#[debug("ApiTable")]
pub struct ApiTable {
    entries: BTreeMap<ApiKey, Entry>,
    /// The cluster whose ACLs apply to the requests.
    cluster: Option<Arc<Cluster>>,
    pub(crate) quotas: Option<ClientQuotas>,
    /// The server counts the durations of Produce requests here, where a handler can read them.
    pub(crate) produce_durations: Arc<DurationHistogram>,
}

impl ApiTable {
    pub fn builder() -> ApiTableBuilder {
        ApiTableBuilder {
            entries: BTreeMap::new(),
            cluster: None,
            error: None,
            produce_durations: Arc::default(),
        }
    }

    /// The rows by ascending API key.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        self.entries.values().map(|entry| entry.row)
    }

    pub(crate) fn row(&self, key: ApiKey) -> Option<Row> {
        self.entries.get(&key).map(|entry| entry.row)
    }

    /// Whether decoded requests of the API keep their frame in memory.
    pub(crate) fn keeps_frame(&self, key: ApiKey) -> bool {
        self.entries.get(&key).is_some_and(|entry| entry.keeps_frame)
    }

    /// Decodes the body and passes the request to the handler of `context.key`.
    pub(crate) fn call(
        &self,
        mut context: RequestContext,
        body: Reader<'_>,
    ) -> Result<Dispatched, RequestError> {
        context.access = self.cluster.as_ref().and_then(|cluster| {
            AccessCheck::new(cluster, &context.session, context.peer.ip(), context.version)
        });
        context.quota = self.quotas.as_ref().and_then(|quotas| quotas.of_request(&context));
        let (key, version) = (context.key, context.version);
        let entry = self.entries.get(&key).ok_or(RequestError::NotServed { key })?;
        let behind_first = usize::try_from(version - entry.row.versions.min()).unwrap_or_default();
        let served = ServedVersion(entry.first_version + behind_first);
        let mut responder = Responder::start(&context, body.position() + body.remaining());
        let _entered = responder.span.clone().entered();
        // Kafka does not look at what follows a request, and clients rely on that: librdkafka 2.16 sends three bytes too
        // many in a Metadata request for all topics, and one in AlterUserScramCredentials.
        let body = body.ignoring_behind(usize::MAX);
        let (accepted, handled) = entry
            .handler
            .call(context, body, &mut responder)
            .map_err(|source| RequestError::Body { key, version, source })?;
        let accepted = accepted.map(|accepted| responder.timed(accepted));
        Ok(Dispatched { accepted, response: responder.into_future(handled), served: Some(served) })
    }

    /// All versions of all rows, in the order of [`ServedVersion`].
    pub(crate) fn served_versions(&self) -> impl Iterator<Item = (ApiKey, i16)> {
        self.rows().flat_map(|row| row.versions.iter().map(move |version| (row.key, version)))
    }
}

/// The index of one version of one row in [`ApiTable::served_versions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServedVersion(pub(crate) usize);

#[derive(derive_more::Debug)]
#[must_use]
#[debug("ApiTableBuilder")]
pub struct ApiTableBuilder {
    entries: BTreeMap<ApiKey, Entry>,
    cluster: Option<Arc<Cluster>>,
    error: Option<TableError>,
    produce_durations: Arc<DurationHistogram>,
}

impl ApiTableBuilder {
    /// Adds a handler and its row.
    pub fn handler<H: Handler>(self, handler: H) -> Self {
        self.add(Row { key: H::Request::KEY, versions: H::VERSIONS }, H::KEEPS_FRAME, Box::new(handler))
    }

    fn add(mut self, row: Row, keeps_frame: bool, handler: Box<dyn AnyHandler>) -> Self {
        let Row { key, versions: claimed } = row;
        let known = key.versions();
        let entry = Entry { row, first_version: 0, keeps_frame, handler };
        if claimed.intersect(known) != Some(claimed) {
            self.error.get_or_insert(TableError::Versions { key, claimed, known });
        }
        if self.entries.insert(key, entry).is_some() {
            self.error.get_or_insert(TableError::Duplicate { key });
        }
        self
    }

    /// Checks requests by the ACLs of the cluster, if it has an authorizer, and applies its quotas.
    pub fn authorized_by(self, cluster: Arc<Cluster>) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Where a server with this table will count the durations of Produce requests.
    pub(crate) fn produce_durations(&self) -> Arc<DurationHistogram> {
        Arc::clone(&self.produce_durations)
    }

    /// The rows added so far.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> {
        self.entries.values().map(|entry| entry.row)
    }

    /// The table with exactly these rows. [`build`](Self::build) calls this after it has added ApiVersions.
    pub(crate) fn finish(mut self) -> Result<ApiTable, TableError> {
        let mut next = 0;
        for entry in self.entries.values_mut() {
            entry.first_version = next;
            next += entry.row.versions.iter().count();
        }
        let quotas = self.cluster.clone().map(ClientQuotas::new);
        let Self { entries, cluster, error, produce_durations } = self;
        error.map_or(Ok(ApiTable { entries, cluster, quotas, produce_durations }), Err)
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;

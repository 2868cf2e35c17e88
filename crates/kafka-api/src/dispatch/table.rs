//! The API table: one row per handler, and everything that is derived from the rows.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use klamm_protocol::{
    ApiKey, ApiMessage, ApiRequest, DecodeError, Encoded, Reader, VersionRange, Writer,
    encode_response_header,
};

use crate::audit::audited_change::AuditedChange;
use crate::authorization::{self, AccessCheck, Authorize, Decision};
use crate::connection::file_payload::FilePayloads;
use crate::dispatch::context::{RequestContext, RequestMemory};
pub use crate::dispatch::response::{BoxFuture, Response};
use crate::errors::{RequestError, ResponseError, TableError};
use crate::handlers::cluster::Cluster;
use crate::quotas::request_quota::RequestQuota;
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
#[must_use]
pub struct PendingResponse<R> {
    accepted: Option<BoxFuture<()>>,
    done: Done<R>,
}

enum Done<R> {
    Now(Response<R>),
    Later(BoxFuture<Response<R>>),
}

impl<R> fmt::Debug for PendingResponse<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingResponse")
            .field("accepted", &self.accepted.is_none())
            .field("done", &matches!(self.done, Done::Now(_)))
            .finish()
    }
}

impl<R> PendingResponse<R> {
    pub fn ready(response: Response<R>) -> Self {
        Self { accepted: None, done: Done::Now(response) }
    }

    /// For a request whose order is already fixed, or does not matter.
    pub fn later(done: impl Future<Output = Response<R>> + Send + 'static) -> Self {
        Self { accepted: None, done: Done::Later(Box::pin(done)) }
    }

    /// Adds the denials of ACLs to the response.
    fn completed_by(self, report: impl FnOnce(Response<R>) -> Response<R> + Send + 'static) -> Self
    where
        R: Send + 'static,
    {
        let done = match self.done {
            Done::Now(response) => Done::Now(report(response)),
            Done::Later(done) => Done::Later(Box::pin(async move { report(done.await) })),
        };
        Self { done, ..self }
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

/// An encoded response, and the files that it refers to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct EncodedResponse {
    pub(crate) encoded: Encoded,
    pub(crate) files: FilePayloads,
}

impl EncodedResponse {
    pub(crate) fn len(&self) -> usize {
        self.encoded.len()
    }
}

impl From<Encoded> for EncodedResponse {
    fn from(encoded: Encoded) -> Self {
        Self { encoded, files: FilePayloads::default() }
    }
}

/// An encoded response, or `None` if the client expects none.
pub(crate) type EncodeResult = Result<Option<EncodedResponse>, ResponseError>;

/// A pending response of any API.
pub(crate) enum EncodedResponseFuture {
    Now(Option<EncodeResult>),
    Later(BoxFuture<EncodeResult>),
}

impl Future for EncodedResponseFuture {
    type Output = EncodeResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<EncodeResult> {
        match &mut *self {
            Self::Now(encoded) => encoded.take().map_or(Poll::Pending, Poll::Ready),
            Self::Later(future) => future.as_mut().poll(context),
        }
    }
}

pub(crate) struct Dispatched {
    pub(crate) accepted: Option<BoxFuture<()>>,
    pub(crate) response: EncodedResponseFuture,
    /// The row and version under which the request is counted once it is answered. `None` if no handler received it.
    pub(crate) served: Option<ServedVersion>,
}

trait AnyHandler: Send + Sync {
    fn call(&self, context: RequestContext, body: Reader<'_>) -> Result<Dispatched, RequestError>;
}

struct Typed<H>(H);

/// The fields of the request that are needed to encode its response.
struct ResponseHead {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    quota: Option<Arc<RequestQuota>>,
    audited: Option<Box<AuditedChange>>,
}

impl ResponseHead {
    fn encode(&self, response: &impl ApiMessage) -> Result<Encoded, ResponseError> {
        let Self { key, version, correlation_id, .. } = *self;
        let mut writer = Writer::framed();
        encode_response_header(key, version, correlation_id, &mut writer)
            .and_then(|()| response.encode_into(version, &mut writer))
            .and_then(|()| writer.finish())
            .map_err(|source| ResponseError::Encode { key, version, source })
    }

    /// Counts a response of this length towards the quotas. Returns the throttle time.
    fn count(&self, bytes: usize) -> i32 {
        self.quota
            .as_ref()
            .map_or(0, |quota| quota.on_response(bytes).as_millis().try_into().unwrap_or(i32::MAX))
    }
}

fn encode_response<R: ApiMessage + ThrottleTime>(
    mut head: ResponseHead,
    response: Response<R>,
) -> EncodeResult {
    let (mut response, files) = match response {
        Response::Message(response) => (response, FilePayloads::default()),
        Response::WithFiles(response, files) => (response, files),
        Response::NotExpected => {
            head.count(0);
            return Ok(None);
        }
        Response::CloseConnection => return Err(ResponseError::ClosedByHandler { key: head.key }),
    };
    let mut encoded = head.encode(&response)?;
    if let Some(audited) = &mut head.audited {
        audited.on_response(encoded.errors());
    }
    let throttle_time_ms = head.count(encoded.len());
    if throttle_time_ms > 0 {
        response.set_throttle_time_ms(throttle_time_ms);
        // This fails only in a version without the field. The connection is muted all the same.
        encoded = head.encode(&response).unwrap_or(encoded);
    }
    Ok(Some(EncodedResponse { encoded, files }))
}

impl<H: Handler> Typed<H> {
    /// Decodes the request, and passes what its client may do to the handler. Sets `audited` for a change.
    fn handle(
        &self,
        context: RequestContext,
        body: Reader<'_>,
        audited: &mut Option<Box<AuditedChange>>,
    ) -> Result<PendingResponse<<H::Request as ApiRequest>::Response>, RequestError> {
        let RequestContext { key, version, .. } = context;
        // Kafka does not look at what follows a request, and clients rely on that: librdkafka 2.16 sends three bytes too
        // many in a Metadata request for all topics, and one in AlterUserScramCredentials.
        let body = body.ignoring_behind(usize::MAX);
        let mut request =
            H::decode(version, body).map_err(|source| RequestError::Body { key, version, source })?;
        *audited = AuditedChange::of(&context, &request);
        let access = context.access.clone();
        Ok(match access.map_or(Decision::Allowed, |access| request.authorize(&access)) {
            Decision::Allowed => self.0.handle(context, request),
            Decision::Partly(report) => self
                .0
                .handle(context, request)
                .completed_by(move |response| authorization::complete(report, response)),
            Decision::Rejected(response) => PendingResponse::ready(response),
        })
    }
}

impl<H: Handler> AnyHandler for Typed<H> {
    fn call(&self, context: RequestContext, body: Reader<'_>) -> Result<Dispatched, RequestError> {
        let RequestContext { key, version, correlation_id, .. } = context;
        let memory = context.memory.clone();
        let mut head =
            ResponseHead { key, version, correlation_id, quota: context.quota.clone(), audited: None };
        let PendingResponse { accepted, done } = match &head.quota {
            None => self.handle(context, body, &mut head.audited)?,
            Some(quota) => {
                quota.on_request(body.position() + body.remaining());
                let PendingResponse { accepted, done } =
                    quota.timed(|| self.handle(context, body, &mut head.audited))?;
                PendingResponse {
                    accepted: accepted.map(|accepted| quota.clone().timed_future(accepted)),
                    done,
                }
            }
        };
        let response = match done {
            Done::Now(response) => {
                memory.release();
                EncodedResponseFuture::Now(Some(encode_response(head, response)))
            }
            Done::Later(done) => EncodedResponseFuture::Later(encode_response_later(head, memory, done)),
        };
        Ok(Dispatched { accepted, response, served: None })
    }
}

fn encode_response_later<R: ApiMessage + ThrottleTime + Send + 'static>(
    head: ResponseHead,
    memory: RequestMemory,
    done: BoxFuture<Response<R>>,
) -> BoxFuture<EncodeResult> {
    let done = match head.quota.clone() {
        Some(quota) => quota.timed_future(done),
        None => done,
    };
    Box::pin(async move {
        let response = done.await;
        memory.release();
        encode_response(head, response)
    })
}

struct Entry {
    row: Row,
    /// The index of the row's first version among all versions of all rows.
    first_version: usize,
    keeps_frame: bool,
    handler: Box<dyn AnyHandler>,
}

/// The handlers by API. ApiVersions is always included and reports the rows.
pub struct ApiTable {
    entries: BTreeMap<ApiKey, Entry>,
    /// The cluster whose ACLs apply to the requests.
    cluster: Option<Arc<Cluster>>,
    pub(crate) quotas: Option<ClientQuotas>,
}

impl fmt::Debug for ApiTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.rows()).finish()
    }
}

impl ApiTable {
    pub fn builder() -> ApiTableBuilder {
        ApiTableBuilder { entries: BTreeMap::new(), cluster: None, error: None }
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
        let dispatched = entry.handler.call(context, body)?;
        Ok(Dispatched { served: Some(served), ..dispatched })
    }

    /// All versions of all rows, in the order of [`ServedVersion`].
    pub(crate) fn served_versions(&self) -> impl Iterator<Item = (ApiKey, i16)> {
        self.rows().flat_map(|row| row.versions.iter().map(move |version| (row.key, version)))
    }
}

/// The index of one version of one row in [`ApiTable::served_versions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServedVersion(pub(crate) usize);

#[must_use]
pub struct ApiTableBuilder {
    entries: BTreeMap<ApiKey, Entry>,
    cluster: Option<Arc<Cluster>>,
    error: Option<TableError>,
}

impl fmt::Debug for ApiTableBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.keys()).finish()
    }
}

impl ApiTableBuilder {
    /// Adds a handler and its row.
    pub fn handler<H: Handler>(mut self, handler: H) -> Self {
        let key = H::Request::KEY;
        let (claimed, known) = (H::VERSIONS, key.versions());
        let row = Row { key, versions: claimed };
        let handler = Box::new(Typed(handler));
        let entry = Entry { row, first_version: 0, keeps_frame: H::KEEPS_FRAME, handler };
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
        self.error.map_or(Ok(ApiTable { entries: self.entries, cluster: self.cluster, quotas }), Err)
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;

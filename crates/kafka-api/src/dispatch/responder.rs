//! Turns what a handler returns into the bytes of the response, and counts the request for quotas and the audit log.
//!
//! The table of APIs makes one [`Responder`] for each request. The generic code here is compiled once for each API, so
//! it does no more than hide the type of the message.

use std::any::Any;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use klamm_protocol::{
    ApiKey, ApiMessage, EncodeError, Encoded, EncodedItems, ErrorCode, Writer, encode_response_header,
};
use tokio::time::Instant;

use crate::audit::audited_change::AuditedChange;
use crate::authorization::Report;
use crate::connection::file_payload::FilePayloads;
use crate::dispatch::context::{RequestContext, RequestMemory};
use crate::dispatch::response::{BoxFuture, Response};
use crate::errors::ResponseError;
use crate::quotas::ThrottleTime;
use crate::quotas::request_quota::RequestQuota;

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

/// The response message of any API.
pub(super) trait AnyMessage: ThrottleTime {
    fn write(&self, version: i16, writer: &mut Writer) -> Result<(), EncodeError>;
}

impl<R: ApiMessage + ThrottleTime> AnyMessage for R {
    fn write(&self, version: i16, writer: &mut Writer) -> Result<(), EncodeError> {
        self.encode_into(version, writer)
    }
}

/// The state of a request that is needed to respond to it. Dropping it writes the entry of the audit log.
pub(crate) struct Responder {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    memory: RequestMemory,
    quota: Option<Arc<RequestQuota>>,
    /// The throttle time that the load of the broker requires.
    throttle_min: Duration,
    /// Since when the handler runs. This is measured only for a request with a quota.
    busy_since: Option<Instant>,
    audited: Option<Box<AuditedChange>>,
    /// Entered while the handler runs.
    pub(super) span: tracing::Span,
}

impl Responder {
    /// Counts the bytes of the request towards its quota, and starts to measure the handler's time.
    pub(super) fn start(context: &RequestContext, request_bytes: usize) -> Self {
        let RequestContext { key, version, correlation_id, .. } = *context;
        let memory = context.memory.clone();
        let quota = context.quota.clone();
        if let Some(quota) = &quota {
            quota.on_request(request_bytes);
        }
        let has_records = matches!(key, ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch);
        let throttle_min = if has_records { context.contention.throttle_time() } else { Duration::ZERO };
        let mut responder = Self {
            key,
            version,
            correlation_id,
            memory,
            quota,
            throttle_min,
            busy_since: None,
            audited: None,
            span: context.span(),
        };
        responder.start_timer();
        responder
    }

    /// Remembers the request for the audit log, if it is an administrative change.
    pub(super) fn audit(&mut self, context: &RequestContext, request: &dyn Any) {
        self.audited = AuditedChange::of(context, request);
    }

    /// Counts the time in which `work` runs towards the quota.
    pub(super) fn timed(&self, work: BoxFuture<()>) -> BoxFuture<()> {
        match &self.quota {
            Some(quota) => quota.clone().timed_future(work),
            None => work,
        }
    }

    pub(super) fn into_future(mut self, handled: Handled) -> EncodedResponseFuture {
        self.stop_timer();
        match handled {
            Handled::Now(encoded) => EncodedResponseFuture::Now(Some(encoded)),
            Handled::Later(response) => EncodedResponseFuture::Handling(self, response),
        }
    }

    /// Adds the denials of ACLs to the response, and encodes it.
    pub(super) fn respond<R: AnyMessage>(
        &mut self,
        response: Response<R>,
        denials: Option<Report<R>>,
    ) -> EncodeResult {
        let (mut message, files, items) = match response {
            Response::Message(message) => (message, FilePayloads::default(), None),
            Response::WithItems(message, items) => (message, FilePayloads::default(), Some(items)),
            Response::WithFiles(message, files) => (message, files, None),
            Response::NotExpected if denials.is_none() => return self.send_nothing(),
            // A client that expects no response learns of a denial by the end of its connection.
            Response::NotExpected | Response::CloseConnection => return self.close(),
        };
        if let Some(add_denials) = denials {
            add_denials(&mut message);
        }
        self.send(&mut message, files, items.as_deref())
    }

    fn send(
        &mut self,
        message: &mut dyn AnyMessage,
        files: FilePayloads,
        items: Option<&EncodedItems>,
    ) -> EncodeResult {
        self.on_handled();
        let mut encoded = self.encode(message, items)?;
        if let Some(audited) = &mut self.audited {
            audited.on_response(encoded.errors());
        }
        if encoded.errors().is_empty() {
            tracing::trace!(bytes = encoded.len(), "request handled");
        } else {
            let names = encoded.errors().iter().map(|code| ErrorCode::from_peer((*code).into()).name());
            tracing::debug!(errors = ?names.collect::<BTreeSet<_>>(), "response has errors");
        }
        let throttle_time_ms = self.count(encoded.len());
        if throttle_time_ms > 0 {
            tracing::debug!(
                throttle_time_ms,
                is_overloaded = !self.throttle_min.is_zero(),
                "client throttled"
            );
            message.set_throttle_time_ms(throttle_time_ms);
            // This fails only in a version without the field. The connection is muted all the same.
            encoded = self.encode(message, items).unwrap_or(encoded);
        }
        Ok(Some(EncodedResponse { encoded, files }))
    }

    fn send_nothing(&mut self) -> EncodeResult {
        self.on_handled();
        self.count(0);
        Ok(None)
    }

    fn close(&mut self) -> EncodeResult {
        self.on_handled();
        Err(ResponseError::ClosedByHandler { key: self.key })
    }

    fn on_handled(&mut self) {
        self.stop_timer();
        self.memory.release();
    }

    fn encode(
        &self,
        message: &dyn AnyMessage,
        items: Option<&EncodedItems>,
    ) -> Result<Encoded, ResponseError> {
        let Self { key, version, correlation_id, .. } = *self;
        let mut writer = Writer::framed();
        if let Some(items) = items {
            writer.extend_next_array(items.clone());
        }
        encode_response_header(key, version, correlation_id, &mut writer)
            .and_then(|()| message.write(version, &mut writer))
            .and_then(|()| writer.finish())
            .map_err(|source| ResponseError::Encode { key, version, source })
    }

    /// Counts a response of this length towards the quotas. Returns the throttle time.
    fn count(&self, bytes: usize) -> i32 {
        let by_quota = self.quota.as_ref().map_or(Duration::ZERO, |quota| quota.on_response(bytes));
        by_quota.max(self.throttle_min).as_millis().try_into().unwrap_or(i32::MAX)
    }

    fn start_timer(&mut self) {
        self.busy_since = self.quota.is_some().then(Instant::now);
    }

    fn stop_timer(&mut self) {
        if let (Some(quota), Some(since)) = (&self.quota, self.busy_since.take()) {
            quota.on_busy(since.elapsed());
        }
    }
}

/// The state of the response when the call of a handler returns.
pub(super) enum Handled {
    Now(EncodeResult),
    Later(Box<dyn AnyLaterResponse>),
}

/// A response that its handler is still working on.
pub(super) struct LaterResponse<R> {
    pub(super) response: BoxFuture<Response<R>>,
    pub(super) denials: Option<Report<R>>,
}

/// A [`LaterResponse`] of any API.
pub(crate) trait AnyLaterResponse: Send {
    fn poll(&mut self, context: &mut Context<'_>, responder: &mut Responder) -> Poll<EncodeResult>;
}

impl<R: AnyMessage> AnyLaterResponse for LaterResponse<R> {
    fn poll(&mut self, context: &mut Context<'_>, responder: &mut Responder) -> Poll<EncodeResult> {
        let response = ready!(self.response.as_mut().poll(context));
        Poll::Ready(responder.respond(response, self.denials.take()))
    }
}

/// A pending response of any API.
pub(crate) enum EncodedResponseFuture {
    Now(Option<EncodeResult>),
    /// A handler is still working on the response.
    Handling(Responder, Box<dyn AnyLaterResponse>),
    /// The result of a request that has no handler, such as a step of a login.
    Later(BoxFuture<EncodeResult>),
}

impl Future for EncodedResponseFuture {
    type Output = EncodeResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<EncodeResult> {
        match &mut *self {
            Self::Now(encoded) => encoded.take().map_or(Poll::Pending, Poll::Ready),
            Self::Handling(responder, response) => {
                let _entered = responder.span.clone().entered();
                responder.start_timer();
                let polled = response.poll(context, responder);
                responder.stop_timer();
                if polled.is_ready() {
                    // Dropping the responder writes the audit log, which must happen before the response is sent.
                    *self = Self::Now(None);
                }
                polled
            }
            Self::Later(future) => future.as_mut().poll(context),
        }
    }
}

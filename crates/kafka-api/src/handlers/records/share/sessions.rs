//! Share sessions: one for each group and member id, with its epoch and the partitions that it fetches.
//!
//! A session belongs to the connection of its last request, and ends with it. Its end releases the member's records.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use klamm_broker_coordinators::{ShareMember, SharePartitions, TopicIdPartition};
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::dispatch::context::{ConnectionId, RequestContext};

/// The epoch of a request that opens a session.
pub(super) const OPEN_EPOCH: i32 = 0;
/// The epoch of a request that closes its session.
pub(super) const CLOSE_EPOCH: i32 = -1;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct SessionKey {
    pub(super) group: String,
    pub(super) member: String,
}

pub(super) struct ShareSessions {
    partitions: SharePartitions,
    /// `group.share.max.share.sessions`
    sessions_max: usize,
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    sessions: HashMap<SessionKey, Session>,
    /// The connections whose end will be reported.
    watched: HashSet<ConnectionId>,
}

pub(super) struct Session {
    pub(super) member: Arc<ShareMember>,
    pub(super) partitions: BTreeSet<TopicIdPartition>,
    connection: ConnectionId,
    next_epoch: i32,
    /// Dropped to end the wait of the session's last fetch.
    waiting: Option<oneshot::Sender<()>>,
}

impl Session {
    /// Completes with the session's next request, or with its end.
    pub(super) fn interruption(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiting = Some(sender);
        receiver
    }
}

impl ShareSessions {
    pub(super) fn new(partitions: SharePartitions, sessions_max: usize) -> Arc<Self> {
        Arc::new(Self { partitions, sessions_max, registry: Mutex::default() })
    }

    /// Checks the epoch of a request, advances the session, and calls `update` with it.
    ///
    /// [`OPEN_EPOCH`] replaces an earlier session, whose locks the member keeps. After [`CLOSE_EPOCH`], the caller
    /// applies the acknowledgements and then calls [`close`](Self::close).
    pub(super) fn step<T>(
        self: &Arc<Self>,
        context: &RequestContext,
        key: &SessionKey,
        epoch: i32,
        update: impl FnOnce(&mut Session) -> T,
    ) -> Result<T, ErrorCode> {
        let connection = context.connection;
        let mut registry = self.registry.lock();
        let Registry { sessions, watched } = &mut *registry;
        if epoch == OPEN_EPOCH && !sessions.contains_key(key) {
            if sessions.len() >= self.sessions_max {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            let member = self.partitions.open_member(key.group.as_str().into(), key.member.as_str().into());
            let session =
                Session { member, partitions: BTreeSet::new(), connection, next_epoch: epoch, waiting: None };
            sessions.insert(key.clone(), session);
        }
        let session = sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        match epoch {
            OPEN_EPOCH => session.member.forget(std::mem::take(&mut session.partitions)),
            CLOSE_EPOCH => {}
            _ if epoch == session.next_epoch => {}
            _ => return Err(ErrorCode::InvalidShareSessionEpoch),
        }
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        session.connection = connection;
        session.waiting = None;
        if watched.insert(connection) {
            let sessions = Arc::clone(self);
            context.connection_end.on_end(move || sessions.on_connection_end(connection));
        }
        Ok(update(session))
    }

    /// Ends a session, unless another connection has taken it over meanwhile.
    pub(super) fn close(&self, key: &SessionKey, connection: ConnectionId) {
        // The records are released under the lock: a new session of the member must not have acquired any yet.
        let mut registry = self.registry.lock();
        if let Some(session) = registry.sessions.get(key).filter(|session| session.connection == connection) {
            session.member.close();
            registry.sessions.remove(key);
        }
    }

    fn on_connection_end(&self, connection: ConnectionId) {
        let mut registry = self.registry.lock();
        registry.watched.remove(&connection);
        for (_, session) in registry.sessions.extract_if(|_, session| session.connection == connection) {
            session.member.close();
        }
    }
}

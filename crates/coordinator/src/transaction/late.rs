//! Recognises an EndTxn of an older client that arrives during its next transaction.
//!
//! Older clients keep their epoch, so a delayed copy of an EndTxn looks like one for the open transaction,
//! and would commit half of it. But a copy comes over a connection that its client has given up, and the adds
//! of the open transaction came over a newer one. So an EndTxn over another connection than the adds is
//! rejected with `CONCURRENT_TRANSACTIONS`, and executed only when the client repeats it on the same
//! connection: no client waits for the response to a copy.
//!
//! The connections are not stored. A new coordinator knows none, and rejects the first EndTxn of each open
//! transaction.

use klamm_types::mutant;

use super::shard::{Connections, TransactionShard};
use super::{ClientConnection, TransactionalId};

impl TransactionShard {
    /// Remembers the connection of an add. `is_first` says whether the add opens the transaction.
    pub(super) fn note_add(
        &mut self,
        id: &TransactionalId,
        connection: Option<ClientConnection>,
        is_first: bool,
    ) {
        let known =
            if is_first { Connections { adds: connection, rejected: None } } else { self.connections(id) };
        let adds = known.adds.filter(|adds| Some(*adds) == connection);
        self.set_connections(id, Connections { adds, ..known });
    }

    /// Whether an EndTxn on `connection` may be a delayed copy of one for an earlier transaction. If so, the
    /// connection is remembered, and a retry on it is accepted.
    pub(super) fn may_be_late(&mut self, id: &TransactionalId, connection: Option<ClientConnection>) -> bool {
        let known = self.connections(id);
        if connection.is_none()
            || [known.adds, known.rejected].contains(&connection)
            || mutant!("late-end-ends-next-transaction")
        {
            return false;
        }
        self.set_connections(id, Connections { rejected: connection, ..known });
        true
    }
}

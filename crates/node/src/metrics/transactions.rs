//! Metrics of the transaction coordinator.

use std::fmt;
use std::time::Duration;

use klamm_broker::Broker;
use tokio::runtime::Handle;

use super::Samples;

/// How late the end of a transaction may be before it counts: a failover of its coordinator takes less.
const GRACE: Duration = Duration::from_secs(10);

/// How long the coordinator may take to count.
const PATIENCE: Duration = Duration::from_secs(2);

/// Blocks until the coordinator responds, so it must not be called from async code.
pub(super) fn write_transactions(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let Ok(runtime) = Handle::try_current() else { return Ok(()) };
    let counted =
        async { tokio::time::timeout(PATIENCE, broker.transactions().coordinator.overdue(GRACE)).await };
    let Ok(overdue) = runtime.block_on(counted) else { return Ok(()) };
    let help = "Transactions of this coordinator that should have ended, and have not";
    samples.gauge("transactions_overdue", help, i64::try_from(overdue).unwrap_or(i64::MAX))
}

//! Freezes the file system of a [`Disk`], so that every write to it blocks.

use std::time::Duration;

use super::Disk;
use crate::error::HarnessError;
use crate::faults::stalls::Frozen;

/// Freezes its first argument (`FIFREEZE`, `FITHAW`) until its standard input is closed, also if the test has died. With
/// a period in seconds, it thaws for an instant after each. It refuses a directory whose disk is not mounted.
const FREEZE: &str = "
import fcntl, os, select, signal, sys
for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(ignored, signal.SIG_IGN)
if not os.path.ismount(sys.argv[1]):
    sys.exit('not mounted')
disk, period = os.open(sys.argv[1], os.O_RDONLY), float(sys.argv[2]) or None
ended = False
while not ended:
    fcntl.ioctl(disk, 0xC0045877, 0)
    try:
        if not sys.stdout.closed:
            print('frozen')
            sys.stdout.close()
        ended = select.select([0], [], [], period)[0]
    finally:
        fcntl.ioctl(disk, 0xC0045878, 0)
";

impl Disk {
    /// Freezes the file system. With a `period`, the writes that wait get through once in each.
    pub fn freeze(&self, period: Option<Duration>) -> Result<Frozen, HarnessError> {
        let seconds = period.unwrap_or_default().as_secs_f64().to_string();
        Frozen::by_script(FREEZE, [self.at().as_ref(), seconds.as_ref()])
            .map_err(HarnessError::io("freeze a disk"))
    }
}

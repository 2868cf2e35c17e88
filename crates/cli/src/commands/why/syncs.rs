//! The note of `klamm why` that syncs limit the rate of producers.

use std::io::{self, Write};

use klamm_client::why::{MANUAL_PAGE, SyncBound};

const ADVICE: &str = "put more into each sync, with a larger batch.size and linger.ms or with more partitions; or \
                      use disks that sync faster. Topics with write.caching=true do not wait, but a power cut may \
                      lose their newest records";

pub(super) fn print(bounds: &[SyncBound], out: &mut impl Write) -> io::Result<()> {
    let Some(first) = bounds.first() else { return Ok(()) };
    let write_ms = first.write_time.as_secs_f64() * 1000.0;
    writeln!(
        out,
        "note: syncs limit how fast producers with acks=all can write; over all topics, a write takes {write_ms:.1} ms"
    )?;
    for SyncBound { broker, busy_share, flush_time, .. } in bounds {
        let percent = busy_share * 100.0;
        let flush_ms = flush_time.as_secs_f64() * 1000.0;
        writeln!(
            out,
            "  evidence  broker {broker} syncs {percent:.0} % of the time, {flush_ms:.1} ms for each flush"
        )?;
    }
    writeln!(out, "  advice    {ADVICE}")?;
    writeln!(out, "  manual    {MANUAL_PAGE}#{}", SyncBound::CODE)
}

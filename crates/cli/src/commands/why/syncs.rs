//! The notes of `klamm why` that the syncs or the throughput of disks limit the rate of producers.

use std::collections::BTreeMap;
use std::io::{self, Write};

use klamm_client::why::{DiskLimits, MANUAL_PAGE, SyncBound};
use klamm_types::BrokerId;

const ADVICE: &str = "put more into each sync, with a larger batch.size and linger.ms or with more partitions; or \
                      use disks that sync faster. Topics with write.caching=true do not wait, but a power cut may \
                      lose their newest records";
const CAP_ADVICE: &str = "if that is near the throughput cap of the volume or of its virtual machine, raise the cap, \
                          add volumes or brokers, or compress in the producers. If it is far below, check the \
                          volume's latency, and what else writes to it";

pub(super) fn print(limits: &DiskLimits, out: &mut impl Write) -> io::Result<()> {
    print_caps(&limits.caps, out)?;
    print_syncs(&limits.syncs, out)
}

fn print_caps(caps: &BTreeMap<BrokerId, u64>, out: &mut impl Write) -> io::Result<()> {
    if caps.is_empty() {
        return Ok(());
    }
    writeln!(out, "note: saturated volumes delay producers")?;
    for (broker, cap) in caps {
        let mib = *cap as f64 / f64::from(1 << 20);
        writeln!(
            out,
            "  evidence  broker {broker} has a volume that is always busy, and fsyncs about {mib:.0} MiB/s"
        )?;
    }
    writeln!(out, "  advice    {CAP_ADVICE}")?;
    writeln!(out, "  manual    {MANUAL_PAGE}#{}", DiskLimits::CAP_CODE)
}

fn print_syncs(bounds: &[SyncBound], out: &mut impl Write) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_saturated_volume_gets_a_note() {
        let printed = |caps: &[(BrokerId, u64)]| {
            let mut out = Vec::new();
            print_caps(&caps.iter().copied().collect(), &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(printed(&[]), "");
        let note = printed(&[(BrokerId(2), 25 << 20)]);
        assert!(
            note.contains("broker 2 has a volume that is always busy, and fsyncs about 25 MiB/s"),
            "{note}"
        );
        assert!(note.ends_with("#volume-bound\n"), "{note}");
    }
}

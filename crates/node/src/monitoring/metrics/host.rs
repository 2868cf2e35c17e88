//! Metrics of the process and of the disks that it writes to.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use klamm_broker::{Broker, Disk};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::time::{ClockId, clock_gettime};

use super::samples::{Samples, as_gauge};

/// Seconds on one of the system's clocks.
fn seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// When the node began, as seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct StartTime(f64);

impl StartTime {
    pub(super) fn now() -> Self {
        Self(seconds(ClockId::Realtime))
    }
}

/// The system's metrics of this process, as far as available.
pub(super) fn write_process(start: StartTime, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let help = "1; the label is the version of the program";
    let mut family = samples.encoder.encode_descriptor("build_info", help, None, MetricType::Gauge)?;
    ConstGauge::new(1_i64).encode(family.encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?)?;
    let (name, help) = ("process_start_time_seconds", "Start time of the node, in seconds since 1970");
    ConstGauge::new(start.0).encode(samples.encoder.encode_descriptor(
        name,
        help,
        None,
        MetricType::Gauge,
    )?)?;
    let (name, help) = ("process_cpu_seconds", "Time that processors have spent on the process");
    let cpu = ConstCounter::new(seconds(ClockId::ProcessCPUTime));
    cpu.encode(samples.encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;

    let usage = klamm_os::process_usage();
    for (name, help, value) in [
        ("process_resident_memory_kibibytes", "Memory that the process has in use", usage.resident_kibibytes),
        ("process_threads", "Threads of the process", usage.threads),
        ("process_open_files", "Files and sockets that the process has open", usage.open_files),
    ] {
        if let Some(value) = value {
            samples.gauge(name, help, as_gauge(value))?;
        }
    }
    Ok(())
}

/// The space of the file system below a directory, in bytes.
struct Space {
    size: u64,
    free: u64,
}

impl Space {
    /// The space available to a process that is not root, or `None` if the system does not report it.
    fn below(directory: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(directory).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Some(Self { size: bytes(found.f_blocks), free: bytes(found.f_bavail) }).filter(|space| space.size > 0)
    }
}

/// The disks below the log directories.
pub(super) fn write_disks(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    // On a network file system that hangs, this call would too.
    let disks = broker.replicas().log_dirs().disks().iter().filter(|disk| !disk.health().is_hung());
    let spaces: BTreeMap<_, _> = disks
        .filter_map(|disk| Some((disk.path().display().to_string(), Space::below(disk.path())?)))
        .collect();
    let size: fn(&Space) -> u64 = |space| space.size;
    for (name, help, value) in [
        ("broker_disk_size_bytes", "Size of the file system below a log directory", size),
        ("broker_disk_free_bytes", "Free space in the file system below a log directory", |space| space.free),
    ] {
        let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (directory, space) in &spaces {
            let value = i64::try_from(value(space)).unwrap_or(i64::MAX);
            ConstGauge::new(value).encode(family.encode_family(&[("directory", directory.as_str())])?)?;
        }
    }
    Ok(())
}

pub(super) fn write_moves(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let gauges = broker.replicas().dir_moves().gauges();
    let help = "Replicas that move between log directories, or wait for their turn";
    samples.gauge("broker_log_dir_moves", help, as_gauge(gauges.moves))?;
    let help = "Bytes that moves between log directories have yet to copy";
    let remaining_bytes = i64::try_from(gauges.remaining_bytes).unwrap_or(i64::MAX);
    samples.gauge("broker_log_dir_moves_remaining_bytes", help, remaining_bytes)?;
    let help = "Bytes of old records that were fetched for replicas that move to this broker";
    samples.counter("broker_move_copied_bytes", help, broker.move_copied_bytes())?;
    let help = "Moves between log directories that an error has ended; the log names them";
    samples.counter("broker_failed_log_dir_moves", help, broker.replicas().metrics().failed_dir_moves.get())
}

/// Which disks are hung or demoted.
pub(super) fn write_demotions(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let disks = broker.replicas().log_dirs().disks();
    let labels = |disk: &Disk| [("directory", disk.path().display().to_string())];
    let is_hung: fn(&Disk) -> bool = |disk| disk.health().is_hung();
    for (name, help, is_set) in [
        ("broker_disk_hung", "1 while writes or syncs in a log directory do not end", is_hung),
        ("broker_disk_demoted", "1 while the replicas of a hung or slow disk stay out of sync", |disk| {
            disk.health().is_demoted()
        }),
    ] {
        let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for disk in disks {
            ConstGauge::new(i64::from(is_set(disk))).encode(family.encode_family(&labels(disk))?)?;
        }
    }
    let name = "broker_disk_demotions";
    let help = "How often the disk of a log directory was demoted";
    let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    disks
        .iter()
        .try_for_each(|disk| ConstCounter::new(disk.demotions()).encode(family.encode_family(&labels(disk))?))
}

/// How long flushes take on the disk below each log directory.
pub(super) fn write_flushes(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let help = "How long an fsync or a writeback of the logs took";
    let flushes = broker.replicas().log_dirs().flush_durations();
    let flushes = flushes.map(|(dir, counts)| (("directory", dir.display().to_string()), counts));
    samples.durations("broker_flush_duration_seconds", help, flushes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_more_than_is_free_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::below(dir.path()).unwrap();
        assert!(space.size > 0 && space.free <= space.size);
        assert!(Space::below(&dir.path().join("missing")).is_none());
    }
}

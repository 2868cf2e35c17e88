//! `klamm mirror`: joins the command with the listener of `--admin`.

use std::process::ExitCode;

use klamm_cli::MirrorCommand;
use klamm_mirror::{Monitor, Totals};
use klamm_node::ToolView;
use klamm_registry::{Sample, SampleKind};

use crate::{EXIT_CONFIGURATION, complain};

pub(crate) fn run(command: MirrorCommand) -> ExitCode {
    let monitor = Monitor::default();
    if let Some(text) = command.admin_address() {
        let Some(address) = klamm_node::host_and_port(text) else {
            complain(&format!("--admin is {text}, and must be HOST:PORT"));
            return ExitCode::from(EXIT_CONFIGURATION);
        };
        let sampled = monitor.clone();
        let asked = monitor.clone();
        let view = ToolView::new(move || samples(sampled.totals()), move || asked.readiness());
        if let Err(error) = klamm_node::serve_admin(&address, view) {
            error.to_string().lines().for_each(complain);
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    }
    command.run(monitor).into()
}

fn samples(totals: Totals) -> Vec<Sample> {
    let gauge = |name, help, value| Sample { name, help, kind: SampleKind::Gauge, value };
    let counter = |name, help, value| Sample { name, help, kind: SampleKind::Counter, value };
    vec![
        gauge("copier_partitions", "Partitions whose mirror is not stopped", totals.partitions),
        gauge(
            "copier_failed_partitions",
            "Partitions that cannot be copied any further",
            totals.failed_partitions,
        ),
        gauge(
            "copier_waiting_partitions",
            "Partitions that wait for one of the clusters",
            totals.waiting_partitions,
        ),
        gauge("copier_lag_records", "Offsets of the source that are not copied yet", totals.lag_records),
        counter("copier_records", "Records that this process has copied", totals.records),
        counter("copier_bytes", "The size of these records", totals.bytes),
    ]
}

//! Writes the series of all clients in version 0.0.4 of Prometheus' text format.
//!
//! The format of `/metrics`, OpenMetrics, does not fit: it reserves suffixes such as `_total`, and clients choose the
//! names here.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::instances::Snapshot;
use super::series::Series;

pub(super) fn write(snapshot: &Snapshot) -> String {
    let mut page = String::new();
    let counts = snapshot.counts;
    // No series of a client has this prefix.
    for (name, kind, value) in [
        ("instances", "gauge", snapshot.instances.len()),
        ("series", "gauge", counts.series),
        ("pushes_total", "counter", counts.pushes),
        ("dropped_points_total", "counter", counts.dropped_points),
        ("evicted_instances_total", "counter", counts.evictions),
    ] {
        // Writing to a string does not fail.
        let _ = writeln!(page, "# TYPE klamm_telemetry_{name} {kind}\nklamm_telemetry_{name} {value}");
    }

    let mut families = BTreeMap::<&str, Vec<(&str, &Series)>>::new();
    for instance in &snapshot.instances {
        for series in &instance.series {
            families.entry(&series.name).or_default().push((&instance.client, series));
        }
    }
    for (name, family) in families {
        let kind = match family.iter().filter(|(_, series)| series.is_counter).count() {
            0 => "gauge",
            counters if counters == family.len() => "counter",
            _ => "untyped",
        };
        let _ = writeln!(page, "# TYPE {name} {kind}");
        for (client, Series { labels, value, .. }) in family {
            let comma = if labels.is_empty() { "" } else { "," };
            let _ = write!(page, "{name}{{{client}{comma}{labels}}} ");
            let _ = match *value {
                f64::INFINITY => writeln!(page, "+Inf"),
                f64::NEG_INFINITY => writeln!(page, "-Inf"),
                // This format uses an exponent for very large and small numbers.
                value => writeln!(page, "{value:?}"),
            };
        }
    }
    page
}

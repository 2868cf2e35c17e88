//! Prints the report of `klamm log verify` as text for people.

use std::io::{self, Write};
use std::path::Path;

use klamm_log::inspect::{Finding, VerifyReport};

/// Prints what a check found.
pub(crate) fn report(out: &mut impl Write, dir: &Path, report: &VerifyReport) -> io::Result<()> {
    for found in &report.findings {
        finding(out, found)?;
    }
    if report.unlisted > 0 {
        writeln!(out, "{} more findings are not listed", report.unlisted)?;
    }
    let VerifyReport { partitions, segments, batches, records, bytes, errors, notes, .. } = report;
    let verdict = if report.is_sound() { "sound" } else { "DAMAGED" };
    writeln!(
        out,
        "{}: {verdict}, {errors} errors, {notes} notes; {partitions} partitions, {segments} segments, \
         {batches} batches, {records} records, {bytes} bytes",
        dir.display()
    )?;
    out.flush()
}

fn finding(out: &mut impl Write, finding: &Finding) -> io::Result<()> {
    write!(out, "{}: {}", finding.severity.name(), finding.path.display())?;
    if let Some(position) = finding.position {
        write!(out, ", byte {position}")?;
    }
    if let Some(offset) = finding.offset {
        write!(out, ", offset {offset}")?;
    }
    writeln!(out, ": {} [{}]", finding.problem, finding.problem.code())?;
    writeln!(out, "    {}", finding.problem.meaning())
}

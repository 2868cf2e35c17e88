//! Prints the results of a row, as a table and as lines of JSON.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;

use anyhow::Context;
use serde::Serialize;
use serde_json::json;

use crate::load::Sample;
use crate::ratio::{Ratio, median};

/// The passes of one contender.
pub(crate) struct Line {
    pub(crate) contender: String,
    pub(crate) samples: Vec<Sample>,
}

/// The values of a row to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Figures {
    Throughput,
    Latency,
}

/// One row: the system in question, then those it is compared with.
pub(crate) struct Table {
    pub(crate) row: &'static str,
    pub(crate) what: String,
    pub(crate) tool: &'static str,
    pub(crate) figures: Figures,
    pub(crate) lines: Vec<Line>,
}

/// The outputs for results.
pub(crate) struct Report {
    samples: File,
    /// A ratio to Kafka is printed only while this holds.
    pub(crate) is_kafka_warm: bool,
    /// Describes the disk on which the rows run now.
    pub(crate) disk: String,
    /// The turns that have failed without ending the run.
    pub(crate) failures: u32,
}

#[derive(Serialize)]
struct SampleLine<'a> {
    disk: &'a str,
    row: &'a str,
    what: &'a str,
    tool: &'a str,
    contender: &'a str,
    is_kafka_warm: bool,
    pass: usize,
    #[serde(flatten)]
    sample: &'a Sample,
}

#[derive(Serialize)]
struct FigureLine<'a> {
    disk: &'a str,
    row: &'a str,
    what: &'a str,
    contender: &'a str,
    is_kafka_warm: bool,
    values: &'a [f64],
}

impl Report {
    /// Results are added to the file.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let file = OpenOptions::new().create(true).append(true).open(path);
        Ok(Self {
            samples: file.with_context(|| path.display().to_string())?,
            is_kafka_warm: false,
            disk: String::new(),
            failures: 0,
        })
    }

    /// Prints and keeps a pass that has just ended, whether or not its table will count it.
    pub(crate) fn pass(
        &mut self,
        [row, what, contender]: [&str; 3],
        text: &str,
        found: &impl Serialize,
    ) -> anyhow::Result<()> {
        println!("{row}: {what}: {contender}: {text}");
        let line =
            json!({ "disk": self.disk, "row": row, "what": what, "contender": contender, "found": found });
        Ok(writeln!(self.samples, "{line}")?)
    }

    /// Prints a row and keeps its samples.
    pub(crate) fn table(&mut self, table: &Table) -> anyhow::Result<()> {
        for line in &table.lines {
            for (pass, sample) in line.samples.iter().enumerate() {
                let (row, what, tool) = (table.row, &*table.what, table.tool);
                let line = SampleLine {
                    disk: &self.disk,
                    row,
                    what,
                    tool,
                    contender: &line.contender,
                    is_kafka_warm: self.is_kafka_warm,
                    pass,
                    sample,
                };
                writeln!(self.samples, "{}", serde_json::to_string(&line)?)?;
            }
        }
        print!("{}", table.text(self.is_kafka_warm));
        Ok(())
    }

    /// Prints single figures, ours first and Kafka's last, each the median of its values, and keeps the values. What is
    /// smaller is better: the ratio is Kafka's by ours.
    pub(crate) fn figure(
        &mut self,
        row: &str,
        what: &str,
        values: &[(&str, Vec<f64>)],
    ) -> anyhow::Result<()> {
        let ratio = match values {
            [(_, ours), .., (_, theirs)] => Some(Ratio::of(theirs, ours)),
            _ => None,
        };
        self.figures(row, what, values, ratio)
    }

    /// Like [`figure`](Self::figure), if larger values are better: the ratio is ours divided by Kafka's.
    pub(crate) fn rate(&mut self, row: &str, what: &str, values: &[(&str, Vec<f64>)]) -> anyhow::Result<()> {
        let ratio = match values {
            [(_, ours), .., (_, theirs)] => Some(Ratio::of(ours, theirs)),
            _ => None,
        };
        self.figures(row, what, values, ratio)
    }

    /// Like [`figure`](Self::figure), with any ratio or none.
    pub(crate) fn figures(
        &mut self,
        row: &str,
        what: &str,
        values: &[(&str, Vec<f64>)],
        ratio: Option<Ratio>,
    ) -> anyhow::Result<()> {
        let mut text = format!("| {row} | {what} |");
        for (contender, values) in values {
            let line = FigureLine {
                disk: &self.disk,
                row,
                what,
                contender,
                is_kafka_warm: self.is_kafka_warm,
                values,
            };
            writeln!(self.samples, "{}", serde_json::to_string(&line)?)?;
            text += &format!(" {contender} {} |", number(median(values)));
        }
        if let (Some(ratio), Some((other, _))) = (ratio, values.last()) {
            text += &format!(" {} |", if_fair(ratio, other, self.is_kafka_warm));
        }
        println!("{text}");
        Ok(())
    }
}

/// The text of a ratio to the contender `other`.
fn if_fair(ratio: Ratio, other: &str, is_kafka_warm: bool) -> String {
    if is_kafka_warm || !other.starts_with("Kafka") {
        ratio.to_string()
    } else {
        "Kafka is not warm".to_owned()
    }
}

/// With three digits that count.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        large if large >= 100.0 => format!("{value:.0}"),
        middle if middle >= 10.0 => format!("{value:.1}"),
        one if one >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

impl Table {
    fn text(&self, is_kafka_warm: bool) -> String {
        let passes = self.lines.first().map_or(0, |line| line.samples.len());
        let mut text = format!("\n{}: {}; {}; {passes} passes\n\n", self.row, self.what, self.tool);
        text += match self.figures {
            Figures::Throughput => concat!(
                "| | MiB/s | records/s | brokers s/GiB | us/record | client s/GiB | foreign | rate, ours by this | CPU, this by ours |\n",
                "| --- | --- | --- | --- | --- | --- | --- | --- | --- |\n"
            ),
            Figures::Latency => concat!(
                "| | records/s | p50 ms | p99 ms | brokers, share of a core | foreign | p50, this by ours | p99, this by ours |\n",
                "| --- | --- | --- | --- | --- | --- | --- | --- |\n"
            ),
        };
        for line in &self.lines {
            let (figures, ratios) = match self.figures {
                Figures::Throughput => self.throughput(line),
                Figures::Latency => self.latency(line),
            };
            let is_ours = std::ptr::eq(self.ours(), line.samples.as_slice());
            let [first, second] = ratios.map(|ratio| {
                if is_ours { String::new() } else { if_fair(ratio, &line.contender, is_kafka_warm) }
            });
            text += &format!("| {} | {} | {first} | {second} |\n", line.contender, figures.join(" | "));
        }
        text
    }

    fn ours(&self) -> &[Sample] {
        self.lines.first().map_or(&[], |line| &line.samples)
    }

    fn throughput(&self, line: &Line) -> (Vec<String>, [Ratio; 2]) {
        let figures = vec![
            line.median(|sample| sample.mib_per_second),
            line.median(|sample| sample.records_per_second),
            line.median(Sample::broker_seconds_per_gib),
            line.median(Sample::broker_micros_per_record),
            line.median(Sample::client_seconds_per_gib),
            line.median(|sample| sample.foreign),
        ];
        let rate = ratio(self.ours(), &line.samples, |sample| sample.records_per_second);
        (figures, [rate, ratio(&line.samples, self.ours(), Sample::broker_seconds_per_gib)])
    }

    fn latency(&self, line: &Line) -> (Vec<String>, [Ratio; 2]) {
        let p50 = |sample: &Sample| sample.p50_ms.unwrap_or(f64::NAN);
        let p99 = |sample: &Sample| sample.p99_ms.unwrap_or(f64::NAN);
        let figures = vec![
            line.median(|sample| sample.records_per_second),
            line.median(p50),
            line.median(p99),
            line.median(|sample| sample.broker_cpu / sample.seconds()),
            line.median(|sample| sample.foreign),
        ];
        (figures, [ratio(&line.samples, self.ours(), p50), ratio(&line.samples, self.ours(), p99)])
    }
}

impl Line {
    fn median(&self, value: fn(&Sample) -> f64) -> String {
        number(median(&self.samples.iter().map(value).collect::<Vec<_>>()))
    }
}

fn ratio(over: &[Sample], under: &[Sample], value: fn(&Sample) -> f64) -> Ratio {
    let values = |samples: &[Sample]| samples.iter().map(value).collect::<Vec<_>>();
    Ratio::of(&values(over), &values(under))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(rate: f64) -> Sample {
        Sample {
            records_per_second: rate * 1024.0,
            mib_per_second: rate,
            mib: 1024.0,
            records: 1_048_576.0,
            broker_cpu: 100.0 / rate,
            client_cpu: 0.5,
            foreign: 0.1,
            p50_ms: Some(1.0),
            p99_ms: Some(2.0),
        }
    }

    #[test]
    fn a_table_compares_with_its_first_line() {
        let line =
            |contender: &str, rate| Line { contender: contender.to_owned(), samples: vec![sample(rate); 3] };
        let table = Table {
            row: "produce-large",
            what: "large batches".to_owned(),
            tool: "klamm perf",
            figures: Figures::Throughput,
            lines: vec![line("Klamm", 400.0), line("Kafka", 100.0)],
        };
        let text = table.text(true);
        let expected = "| Kafka | 100 | 102400 | 1.00 | 0.954 | 0.500 | 0.100 | 4.00 [4.00 .. 4.00] | 4.00 [4.00 .. 4.00] |";
        assert!(text.contains(expected), "{text}");
        let text = table.text(false);
        assert!(text.contains("| 0.100 | Kafka is not warm | Kafka is not warm |"), "{text}");
    }
}

//! Draws the chart of `docs/concepts/performance.md`: the rates of librdkafka with three replicas.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::Context;
use serde::Deserialize;

use crate::disk::device::Speed;
use crate::load::Tool;
use crate::ratio::median;
use crate::report::number;

/// The rows, each with its title.
const LOADS: [(&str, &str); 4] = [
    ("replicated-large", "batches of 1 MB"),
    ("replicated-small", "batches of 16 KiB"),
    ("replicated-wide", "batches of 16 KiB, 64 partitions"),
    ("replicated-single", "one record per request"),
];
const CLIENT: Tool = Tool::Librdkafka;
const COLUMNS: usize = 2;
/// The contenders, each with its label and colour.
const BARS: [(&str, &str, &str); 5] = [
    ("Kafka", "Kafka cached", "#eeae7c"),
    ("Klamm, write.caching=true", "Klamm cached", "#7db4e8"),
    ("Klamm", "Klamm durable", "#0b5cad"),
    ("Klamm, 1 ms disks", "on 1 ms disks", "#0b5cad"),
    ("Klamm, 3 ms disks", "on 3 ms disks", "#0b5cad"),
];
/// Distances in pixels.
const MARGIN: usize = 16;
const LINE: usize = 20;
const PANEL_WIDTH: usize = 400;
const PANEL_HEIGHT: usize = (BARS.len() + 2) * LINE;
const LABEL_WIDTH: usize = 110;
const BAR_WIDTH_MAX: f64 = 220.0;

/// The part of a line of the samples that the chart needs.
#[derive(Deserialize)]
struct SampleLine {
    disk: String,
    row: String,
    tool: String,
    contender: String,
    pass: usize,
    mib_per_second: f64,
}

pub(crate) fn print(samples: &Path) -> anyhow::Result<()> {
    let text = fs::read_to_string(samples).with_context(|| samples.display().to_string())?;
    print!("{}", draw(&text)?);
    Ok(())
}

/// The rates of each row, tool and contender in its newest table on the machine's own disk.
fn newest_rates(samples: &str) -> HashMap<[String; 3], Vec<f64>> {
    let mut rates: HashMap<_, Vec<f64>> = HashMap::new();
    // Lines with single figures have other fields.
    let lines = samples.lines().filter_map(|line| serde_json::from_str::<SampleLine>(line).ok());
    for line in lines.filter(|line| line.disk == Speed::default().to_string()) {
        let passes = rates.entry([line.row, line.tool, line.contender]).or_default();
        passes.truncate(line.pass);
        passes.push(line.mib_per_second);
    }
    rates
}

/// Each load has a panel with a scale of its own.
fn draw(samples: &str) -> anyhow::Result<String> {
    let rates = newest_rates(samples);
    let width = MARGIN + COLUMNS * PANEL_WIDTH;
    let height = MARGIN + LOADS.len().div_ceil(COLUMNS) * PANEL_HEIGHT;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n"
    );
    for (index, (row, load)) in LOADS.into_iter().enumerate() {
        let rate = |(contender, ..): &(&str, &str, &str)| {
            let passes = rates.get(&[row, CLIENT.name(), contender].map(str::to_owned));
            passes
                .map(|passes| median(passes))
                .with_context(|| format!("no samples of {contender} in {row} with librdkafka"))
        };
        let values = BARS.iter().map(rate).collect::<anyhow::Result<Vec<_>>>()?;
        let left = MARGIN + index % COLUMNS * PANEL_WIDTH;
        let top = MARGIN + index / COLUMNS * PANEL_HEIGHT + LINE / 2;
        writeln!(svg, "<g transform='translate({left} {top})'>")?;
        writeln!(svg, "<text font-weight='bold'>{load} (MiB/s)</text>")?;
        draw_bars(&mut svg, &values)?;
        svg += "</g>\n";
    }
    Ok(svg + "</svg>\n")
}

fn draw_bars(svg: &mut String, values: &[f64]) -> std::fmt::Result {
    let largest = values.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    for (index, ((_, label, colour), value)) in BARS.iter().zip(values).enumerate() {
        let baseline = (index + 1) * LINE;
        let width = (value / largest * BAR_WIDTH_MAX).round() as usize;
        writeln!(
            svg,
            "<text y='{baseline}'>{label}</text>\
             <rect x='{LABEL_WIDTH}' y='{}' width='{width}' height='16' fill='{colour}'/>\
             <text x='{}' y='{baseline}'>{}</text>",
            baseline - 13,
            LABEL_WIDTH + width + 6,
            number(*value)
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples of a run in which durable Klamm has `rates` in each table, and all others half of 400.
    fn run(rates: [f64; 3]) -> String {
        let mut lines = String::from("{\"row\":\"disk\",\"values\":[1.0]}\n");
        for (row, _) in LOADS {
            for (contender, ..) in BARS {
                for (pass, rate) in rates.into_iter().enumerate() {
                    let rate = if contender == "Klamm" { rate } else { 200.0 };
                    let line = serde_json::json!({
                        "disk": "the disk as it is",
                        "row": row, "tool": CLIENT.name(), "contender": contender, "pass": pass, "mib_per_second": rate
                    });
                    writeln!(lines, "{line}").unwrap();
                }
            }
        }
        lines
    }

    #[test]
    fn a_bar_is_the_median_of_the_newest_run_without_a_slow_disk() {
        let slow = run([7.0; 3]).replace("the disk as it is", "a disk of 250 MB/s");
        let svg = draw(&(run([1.0, 2.0, 3.0]) + &run([900.0, 400.0, 300.0]) + &slow)).unwrap();
        let count = |text| svg.matches(text).count();
        assert_eq!([count("width='220'"), count(">400<"), count("width='110'")], [4, 4, 16], "{svg}");
        let error = draw("").unwrap_err().to_string();
        assert_eq!(error, "no samples of Kafka in replicated-large with librdkafka");
    }
}

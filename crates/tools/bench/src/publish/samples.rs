//! Reads the samples that [`Report`](crate::report::Report) has written.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Deserializer, Value};

use crate::ratio::median;

/// The passes of each figure and contender, by a name that reads `DISK | ROW | WHAT [CONTENDER]`.
#[derive(Default)]
pub(super) struct Samples(BTreeMap<String, Series>);

#[derive(Default)]
struct Series {
    values: Vec<f64>,
    is_of_cold_kafka: bool,
}

/// A line has either all passes of a figure, or one pass of a table.
#[derive(Deserialize)]
struct Line {
    disk: String,
    row: String,
    what: String,
    contender: String,
    is_kafka_warm: bool,
    #[serde(default)]
    values: Vec<f64>,
    mib_per_second: Option<f64>,
}

/// The median of some passes, and their range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spread {
    pub(super) median: f64,
    low: f64,
    high: f64,
}

impl Samples {
    pub(super) fn add(&mut self, text: &str) -> anyhow::Result<()> {
        for value in Deserializer::from_str(text).into_iter::<Value>() {
            let value = value?;
            // Such a line reports a pass when it ends. If that pass counts, a later line has its figures too.
            if value.get("found").is_some() {
                continue;
            }
            let line = Line::deserialize(&value).with_context(|| value.to_string())?;
            let name = format!("{} | {} | {} [{}]", line.disk, line.row, line.what, line.contender);
            let series = self.0.entry(name).or_default();
            series.values.extend(line.values.into_iter().chain(line.mib_per_second));
            series.is_of_cold_kafka |= line.contender.starts_with("Kafka") && !line.is_kafka_warm;
        }
        Ok(())
    }

    /// The figure whose name contains all of `keys`, if it was measured.
    pub(super) fn find(&self, keys: &[&str]) -> anyhow::Result<Option<Spread>> {
        let mut found = self.0.iter().filter(|(name, _)| keys.iter().all(|key| name.contains(key)));
        let Some((name, series)) = found.next() else { return Ok(None) };
        ensure!(found.next().is_none(), "{keys:?} select several figures");
        ensure!(!series.is_of_cold_kafka, "Kafka was not warm in {name}");
        Ok(Spread::from_values(&series.values))
    }
}

impl Spread {
    fn from_values(values: &[f64]) -> Option<Self> {
        let low = values.iter().copied().reduce(f64::min)?;
        let high = values.iter().copied().reduce(f64::max)?;
        Some(Self { median: median(values), low, high })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = match self.median {
            0.0 | 20.0.. => 0,
            2.5.. => 1,
            _ => 2,
        };
        let [median, low, high] =
            [self.median, self.low, self.high].map(|value| format!("{value:.decimals$}"));
        if low == high { f.write_str(&median) } else { write!(f, "{median} ({low}–{high})") }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// Each entry is a figure, a contender and its passes. Kafka is warm, except in the figure `cold`.
    pub(in crate::publish) fn samples(entries: &[(&str, &str, &[f64])]) -> Samples {
        let mut samples = Samples::default();
        for (what, contender, values) in entries {
            let line = json!({
                "disk": "fast", "row": "row", "what": what, "contender": contender, "values": values,
                "is_kafka_warm": *what != "cold"
            });
            samples.add(&line.to_string()).unwrap();
        }
        samples
    }

    #[test]
    fn a_figure_is_a_median_with_its_range() {
        let text = |values| Spread::from_values(values).unwrap().to_string();
        assert_eq!(text(&[900.0, 400.4, 300.0]), "400 (300–900)");
        assert_eq!(text(&[6.31, 7.0, 5.96]), "6.3 (6.0–7.0)");
        assert_eq!(text(&[0.991, 0.992]), "0.99");
        assert_eq!(text(&[0.0, 0.0]), "0");
    }

    #[test]
    fn only_the_report_of_a_pass_is_skipped() {
        let add = |text| Samples::default().add(text).is_ok();
        assert_eq!(
            [r#"{"found": []}"#, r#"{"row": "row"}"#, r#"{"found": ["#].map(add),
            [true, false, false]
        );
    }

    #[test]
    fn a_cold_kafka_and_an_ambiguous_figure_are_refused() {
        let samples = samples(&[("cold", "Klamm", &[1.0]), ("cold", "Kafka", &[2.0])]);
        assert_eq!(samples.find(&["cold", "[Klamm]"]).unwrap().unwrap().median, 1.0);
        let error = |keys| samples.find(keys).unwrap_err().to_string();
        assert_eq!(error(&["cold", "[Kafka]"]), "Kafka was not warm in fast | row | cold [Kafka]");
        assert_eq!(error(&["cold"]), r#"["cold"] select several figures"#);
    }
}

//! Line charts with axes, drawn here: they need no script, and their table serves a screen reader.

use std::fmt::Write as _;

use crate::html::text::{bytes, count};

/// The height of a chart in its own units. Each value is one unit wide.
const HEIGHT: f64 = 100.0;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Count,
    Bytes,
    Seconds,
}

/// The values of one line, the oldest first. An unknown one is a gap.
pub(crate) struct Values {
    pub(crate) label: &'static str,
    pub(crate) slots: Vec<Option<f64>>,
    pub(crate) newest: Option<f64>,
}

pub(crate) struct Line {
    pub(crate) label: &'static str,
    pub(crate) path: String,
    pub(crate) newest: String,
    pub(crate) highest: String,
}

/// The values of all lines in one slot.
pub(crate) struct Row {
    pub(crate) slot: usize,
    pub(crate) values: Vec<String>,
}

pub(crate) struct Chart {
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<Line>,
    /// The labels of the vertical axis, from the top.
    pub(crate) ticks: [String; 3],
    /// The slots that have a value, the newest first.
    pub(crate) rows: Vec<Row>,
}

/// A line without axes, for a row of a table.
pub(crate) struct Sparkline {
    /// Empty if all values are zero.
    pub(crate) path: String,
    pub(crate) newest: String,
}

impl Unit {
    fn text(self, value: Option<f64>) -> String {
        let Some(value) = value else { return "–".to_owned() };
        match self {
            Self::Count => number(value),
            Self::Bytes => bytes(value.round() as u64).replace(".0 ", " "),
            Self::Seconds if value < 1.0 => format!("{} ms", number(value * 1e3)),
            Self::Seconds => format!("{} s", number(value)),
        }
    }

    /// The top of the axis: a round number, whose half is round too.
    fn top(self, highest: f64) -> f64 {
        let (smallest, base) = match self {
            Self::Count => (1.0, 1000.0),
            Self::Bytes => (1.0, 1024.0),
            Self::Seconds => (0.001, 1000.0),
        };
        let scales = std::iter::successors(Some(smallest), |scale: &f64| Some(scale * base)).take(8);
        let steps = [2.0, 4.0, 6.0, 10.0, 20.0, 40.0, 60.0, 100.0, 200.0, 400.0, 600.0, base];
        // A value has passed through `f32`, so it may exceed a round number by its last digit.
        let mut tops = scales.flat_map(|scale| steps.map(|step| scale * step));
        tops.find(|top| *top >= highest * 0.999_999).unwrap_or(highest)
    }
}

/// A small number keeps its decimals, so that a record a minute does not show as zero.
fn number(value: f64) -> String {
    if value >= 9.95 {
        return count(value.round() as u64);
    }
    let digits = if value < 0.1 { 2 } else { 1 };
    format!("{value:.digits$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn highest(slots: &[Option<f64>]) -> Option<f64> {
    slots.iter().flatten().copied().reduce(f64::max)
}

/// The outline for SVG. After a gap the line begins with a stroke of no length, which shows a single value.
fn path(slots: &[Option<f64>], top: f64) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    for (slot, value) in slots.iter().enumerate() {
        if let Some(value) = value {
            let y = HEIGHT - HEIGHT * value / top;
            // Writing to a string cannot fail.
            let _ =
                if is_drawing { write!(path, "L{slot} {y:.1}") } else { write!(path, "M{slot} {y:.1}h0") };
        }
        is_drawing = value.is_some();
    }
    path
}

impl Chart {
    pub(crate) fn new(title: &'static str, unit: Unit, lines: &[Values]) -> Self {
        let top = unit.top(lines.iter().filter_map(|line| highest(&line.slots)).fold(0.0, f64::max));
        let line = |values: &Values| Line {
            label: values.label,
            path: path(&values.slots, top),
            newest: unit.text(values.newest),
            // The newest sample may exceed the mean of its slot.
            highest: unit.text(highest(&[highest(&values.slots), values.newest])),
        };
        let row = |slot: usize| {
            let values = lines.iter().map(|line| line.slots[slot]);
            let is_known = values.clone().any(|value| value.is_some());
            is_known.then(|| Row { slot, values: values.map(|value| unit.text(value)).collect() })
        };
        Self {
            title,
            lines: lines.iter().map(line).collect(),
            ticks: [unit.text(Some(top)), unit.text(Some(top / 2.0)), "0".to_owned()],
            rows: (0..lines.first().map_or(0, |line| line.slots.len())).rev().filter_map(row).collect(),
        }
    }
}

impl Sparkline {
    pub(crate) fn new(values: &Values) -> Self {
        let top = highest(&values.slots).filter(|top| *top > 0.0);
        Self {
            path: top.map(|top| path(&values.slots, top)).unwrap_or_default(),
            newest: Unit::Count.text(values.newest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_value_interrupts_the_line_and_has_no_row() {
        let slots = vec![Some(0.0), Some(7.0), None, Some(0.02), None];
        let chart = Chart::new("Records", Unit::Count, &[Values { label: "in", slots, newest: None }]);
        assert_eq!(chart.lines[0].path, "M0 100.0h0L1 30.0M3 99.8h0");
        assert_eq!((chart.lines[0].newest.as_str(), chart.lines[0].highest.as_str()), ("–", "7"));
        let rows: Vec<_> = chart.rows.iter().map(|row| (row.slot, row.values[0].as_str())).collect();
        assert_eq!(rows, [(3, "0.02"), (1, "7"), (0, "0")]);
    }

    #[test]
    fn axes_end_at_round_values() {
        for (unit, highest, ticks) in [
            (Unit::Count, 0.0, ["2", "1", "0"]),
            (Unit::Count, 16_100.0, ["20,000", "10,000", "0"]),
            (Unit::Bytes, 700_000.0, ["1 MiB", "512 KiB", "0"]),
            (Unit::Seconds, f64::from(0.1_f32), ["100 ms", "50 ms", "0"]),
        ] {
            let values = Values { label: "", slots: vec![Some(highest)], newest: None };
            assert_eq!(Chart::new("", unit, &[values]).ticks, ticks);
        }
    }
}

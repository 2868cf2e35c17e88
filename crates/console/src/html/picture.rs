//! Small line charts, drawn here so that the browser needs no library.

use std::time::Duration;

use crate::html::text::count;

/// The time between two values of a chart.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The size of a chart in its own units.
const WIDTH: usize = 900;
const HEIGHT: u64 = 100;
/// A chart has room for this many values, or a multiple: a short series should still fill a visible part.
const ROOM_STEP: usize = 30;

/// A line over time, the newest value at the right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Picture {
    /// What it shows.
    pub(crate) label: &'static str,
    /// The oldest first.
    values: Vec<u64>,
}

impl Picture {
    pub(crate) fn new(label: &'static str, values: Vec<u64>) -> Self {
        Self { label, values }
    }

    /// Only the last few minutes, for a row of a table.
    pub(crate) fn recent(mut self) -> Self {
        self.values.drain(..self.values.len().saturating_sub(ROOM_STEP));
        self
    }

    pub(crate) fn has_line(&self) -> bool {
        self.values.len() > 1
    }

    pub(crate) fn is_flat(&self) -> bool {
        self.values.iter().all(|value| *value == 0)
    }

    pub(crate) fn now(&self) -> String {
        text(self.values.last())
    }

    pub(crate) fn lowest(&self) -> String {
        text(self.values.iter().min())
    }

    pub(crate) fn highest(&self) -> String {
        text(self.values.iter().max())
    }

    /// Each value with its age, the newest first: the chart as a table.
    pub(crate) fn rows(&self) -> Vec<(String, String)> {
        let row = |(back, value): (usize, &u64)| {
            let seconds = back as u64 * SAMPLE_INTERVAL.as_secs();
            (format!("{}:{:02}", seconds / 60, seconds % 60), count(*value))
        };
        self.values.iter().rev().enumerate().map(row).collect()
    }

    /// The time that the width of the chart stands for.
    pub(crate) fn minutes(&self) -> u64 {
        self.room() as u64 * SAMPLE_INTERVAL.as_secs() / 60
    }

    /// The points of the line, from the right, as SVG has them.
    pub(crate) fn points(&self) -> String {
        let top = self.values.iter().copied().max().unwrap_or(0).max(1);
        let point = |(back, value): (usize, &u64)| {
            let height = (HEIGHT as f64 * *value as f64 / top as f64).round() as u64;
            format!("{},{}", self.x(back), HEIGHT - height)
        };
        self.values.iter().rev().enumerate().map(point).collect::<Vec<_>>().join(" ")
    }

    /// The corners of the area below the line.
    pub(crate) fn area(&self) -> String {
        let left = self.x(self.values.len().saturating_sub(1));
        format!("{} {left},{HEIGHT} {WIDTH},{HEIGHT}", self.points())
    }

    fn room(&self) -> usize {
        self.values.len().max(1).next_multiple_of(ROOM_STEP)
    }

    fn x(&self, back: usize) -> usize {
        WIDTH - WIDTH * back / (self.room() - 1)
    }
}

fn text(value: Option<&u64>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| count(*value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_needs_two_points_and_ends_at_the_right() {
        assert!(!Picture::new("lag", vec![1]).has_line());
        assert_eq!(Picture::new("lag", vec![0, u64::MAX]).points(), "900,0 869,100");
        assert_eq!(Picture::new("lag", vec![0, 0]).area(), "900,100 869,100 869,100 900,100");
    }

    #[test]
    fn a_full_chart_spans_a_quarter_of_an_hour() {
        let picture = Picture::new("lag", (0..90).collect());
        assert!(picture.minutes() == 15 && picture.points().ends_with(" 0,100"));
        assert_eq!(picture.rows()[7], ("1:10".to_owned(), "82".to_owned()));
        assert_eq!(picture.recent().lowest(), "60");
    }
}

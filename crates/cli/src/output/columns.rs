//! Columns of text, as wide as they must be.

use std::io::{self, Write};

pub use klamm_config::units::size_text as size;

/// A table; the last column is not padded.
#[derive(Debug)]
pub struct Columns<const N: usize> {
    rows: Vec<[String; N]>,
    is_shown: [bool; N],
}

impl<const N: usize> Columns<N> {
    pub fn new(head: [&str; N]) -> Self {
        Self { rows: vec![head.map(str::to_owned)], is_shown: [true; N] }
    }

    /// Leaves out the columns with these titles, unless `is_wanted`.
    pub(crate) fn only_if(mut self, is_wanted: bool, titles: &[&str]) -> Self {
        for (title, is_shown) in self.rows.iter().take(1).flatten().zip(&mut self.is_shown) {
            *is_shown &= is_wanted || !titles.contains(&title.as_str());
        }
        self
    }

    pub fn row(&mut self, row: [String; N]) {
        self.rows.push(row);
    }

    pub fn print(&self, out: &mut impl Write) -> io::Result<()> {
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: [usize; N] = std::array::from_fn(width);
        for row in &self.rows {
            let mut line = String::new();
            for ((cell, width), _) in
                row.iter().zip(widths).zip(self.is_shown).filter(|(_, is_shown)| *is_shown)
            {
                line.push_str(&format!("{cell:width$}  "));
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Ids separated by commas; a hyphen for none.
pub(crate) fn ids<T: ToString>(ids: &[T]) -> String {
    if ids.is_empty() {
        return "-".to_owned();
    }
    ids.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}

/// The value's text; a hyphen for none.
pub(crate) fn or_hyphen<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Text that a client has chosen, with its control characters escaped, so that a terminal only shows it.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            shown.extend(character.escape_debug());
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut columns = Columns::new(["NAME", "N", "LAST"]);
        columns.row(["a".to_owned(), "100".to_owned(), String::new()]);
        columns.row(["abcdef".to_owned(), ids(&[1, 2]), or_hyphen(None::<i32>)]);
        let mut out = Vec::new();
        columns.print(&mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "NAME    N    LAST\na       100\nabcdef  1,2  -\n");
    }
}

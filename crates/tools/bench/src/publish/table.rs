//! A published table, and its cells.

use anyhow::ensure;

use super::samples::{Samples, Spread};

/// A title, and the keys that it adds to the [search](Samples::find) for a cell.
pub(super) type Heading = (&'static str, &'static [&'static str]);

/// By row and column. A contender that takes no part in a load has an empty cell.
pub(super) type Cells = Vec<Vec<Option<Spread>>>;

pub(super) struct Table {
    /// Names its marker in `page`, and the file of a chart.
    pub(super) name: &'static str,
    pub(super) page: &'static str,
    pub(super) title: &'static str,
    /// The keys of all its cells.
    pub(super) keys: &'static [&'static str],
    pub(super) rows: &'static [Heading],
    pub(super) columns: &'static [Heading],
    pub(super) is_chart: bool,
}

impl Table {
    pub(super) fn cells(&self, samples: &Samples) -> anyhow::Result<Cells> {
        let mut cells = Cells::new();
        for (title, row_keys) in self.rows {
            let find =
                |(_, column_keys): &Heading| samples.find(&[self.keys, row_keys, column_keys].concat());
            let row = self.columns.iter().map(find).collect::<anyhow::Result<Vec<_>>>()?;
            ensure!(row.iter().any(Option::is_some), "no samples for the row `{title}`");
            cells.push(row);
        }
        for (index, (title, _)) in self.columns.iter().enumerate() {
            ensure!(cells.iter().any(|row| row[index].is_some()), "no samples for the column `{title}`");
        }
        Ok(cells)
    }

    pub(super) fn markdown(&self, cells: &Cells) -> String {
        let line = |first: &str, rest: Vec<String>| format!("| {first} | {} |\n", rest.join(" | "));
        let mut text = line(self.title, self.columns.iter().map(|(title, _)| (*title).to_owned()).collect());
        text += &line("---", vec!["---".to_owned(); self.columns.len()]);
        for ((title, _), row) in self.rows.iter().zip(cells) {
            text += &line(
                title,
                row.iter().map(|cell| cell.map_or_else(String::new, |it| it.to_string())).collect(),
            );
        }
        text
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::publish::samples::tests::samples;

    pub(in crate::publish) const TABLE: Table = Table {
        name: "rates",
        page: "",
        title: "MiB/s",
        keys: &["fast"],
        rows: &[("1 MB", &["large"]), ("16 KiB", &["small"])],
        columns: &[("ours", &["[Klamm]"]), ("theirs", &["[Kafka]"])],
        is_chart: false,
    };
    pub(in crate::publish) const ENTRIES: [(&str, &str, &[f64]); 3] = [
        ("large", "Klamm", &[900.0, 400.0, 300.0]),
        ("small", "Klamm", &[50.0]),
        ("large", "Kafka", &[200.0]),
    ];

    #[test]
    fn a_cell_has_the_figure_of_its_row_and_column() {
        assert_eq!(
            TABLE.markdown(&TABLE.cells(&samples(&ENTRIES)).unwrap()),
            "| MiB/s | ours | theirs |\n| --- | --- | --- |\n| 1 MB | 400 (300–900) | 200 |\n| 16 KiB | 50 |  |\n"
        );
    }

    #[test]
    fn a_row_or_column_without_samples_is_an_error() {
        let error = |count| TABLE.cells(&samples(&ENTRIES[..count])).unwrap_err().to_string();
        assert_eq!(error(1), "no samples for the row `16 KiB`");
        assert_eq!(error(2), "no samples for the column `theirs`");
    }
}

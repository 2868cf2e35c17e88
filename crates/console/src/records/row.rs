//! A record in a list: its key and value in short lines, the fields that the user has chosen as columns, and the hits
//! of the search in them.

use klamm_client::ConsumedRecord;
use klamm_schema::{Header, RecordPart};
use klamm_types::Timestamp;

use crate::failure::Failure;
use crate::records::decode::Shown;
use crate::records::filter::Filter;
use crate::records::origin::Origin;
use crate::records::path::{JsonPath, PATH_ADVICE};
use crate::schemas::{Decoding, Decodings};

const COLUMNS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    timestamp: Timestamp,
    /// The record that it stands for, if it is a dead letter.
    pub(crate) origin: Option<Origin>,
    pub(crate) key: Shown,
    pub(crate) value: Shown,
    pub(crate) headers: usize,
    /// The name and the value of the first header that is a hit, unless a column shows it.
    pub(crate) header_hit: Option<(Shown, Shown)>,
    /// One for each column; `None` if the record lacks the field.
    pub(crate) cells: Vec<Option<Shown>>,
}

#[derive(Clone, Debug)]
enum Column {
    Key(JsonPath),
    Value(JsonPath),
    Header(String),
}

/// What the rows of a list show.
#[derive(Clone, Debug)]
pub(crate) struct View {
    filter: Filter,
    columns: Vec<Column>,
}

impl Row {
    /// A row without columns and hits.
    pub(crate) fn of(record: &ConsumedRecord, decodings: &Decodings) -> Self {
        Self {
            partition: record.partition.partition.0,
            offset: record.offset.0,
            timestamp: record.timestamp,
            origin: Origin::of(&record.headers),
            key: Shown::line(record.key.as_deref(), decodings.key.as_ref()),
            value: Shown::line(record.value.as_deref(), decodings.value.as_ref()),
            headers: record.headers.len(),
            header_hit: None,
            cells: Vec::new(),
        }
    }

    /// As HTML.
    pub(crate) fn time(&self) -> String {
        crate::html::text::time_element(self.timestamp)
    }
}

impl View {
    /// A column is a path in the value, `key:` and a path in the key, or `header:` and a name.
    pub(crate) fn new(filter: &Filter, columns: &[&str]) -> Result<Self, Failure> {
        if columns.len() > COLUMNS_MAX {
            return Err(Failure::form("Columns", format!("use at most {COLUMNS_MAX}")));
        }
        let column = |name: &&str| {
            let column = match name.split_once(':') {
                Some(("header", header)) => Some(Column::Header(header.trim().to_owned())),
                Some(("key", path)) => JsonPath::read(path).map(Column::Key),
                _ => JsonPath::read(name).map(Column::Value),
            };
            column.ok_or_else(|| Failure::form("Columns", format!("{name} names no field; {PATH_ADVICE}")))
        };
        Ok(Self { filter: filter.clone(), columns: columns.iter().map(column).collect::<Result<_, _>>()? })
    }

    pub(crate) fn row(&self, record: &ConsumedRecord, decodings: &Decodings) -> Row {
        let row = Row::of(record, decodings);
        if self.columns.is_empty() && !self.filter.is_search() {
            return row;
        }
        let line = |part, bytes: Option<&[u8]>, decoding: Option<&Decoding>| {
            let line = Shown::long_line(bytes, decoding, usize::MAX);
            let highlights = self.filter.highlights(part, bytes, decoding, &line.text);
            line.highlighted(highlights)
        };
        let key = line(RecordPart::Key, record.key.as_deref(), decodings.key.as_ref());
        let value = line(RecordPart::Value, record.value.as_deref(), decodings.value.as_ref());
        let field = |line: &Shown, path: &JsonPath| {
            let ranges = path.ranges(&line.text);
            (!ranges.is_empty()).then(|| line.parts(&ranges).shortened())
        };
        let is_in = |header: &Header, column: &Column| matches!(column, Column::Header(name) if header.0 == name.as_bytes());
        let cells = self.columns.iter().map(|column| match column {
            Column::Key(path) => field(&key, path),
            Column::Value(path) => field(&value, path),
            Column::Header(_) => {
                record.headers.iter().rfind(|header| is_in(header, column)).map(|header| self.header(header))
            }
        });
        let cells = cells.collect();
        let hit = record.headers.iter().find(|header| {
            self.filter.highlights_header(header) && !self.columns.iter().any(|column| is_in(header, column))
        });
        let header_hit = hit.map(|header| (Shown::line(Some(&header.0), None), self.header(header)));
        Row { key: key.shortened(), value: value.shortened(), header_hit, cells, ..row }
    }

    fn header(&self, header: &Header) -> Shown {
        let line = Shown::line(header.1.as_deref(), None);
        let highlights = Vec::from_iter(self.filter.highlights_header(header).then_some(0..line.text.len()));
        line.highlighted(highlights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::filter::WrittenCondition;
    use crate::records::fixtures::{avro, record};

    /// The cells and the value, with the hits between « and ».
    fn shown(condition: [&str; 4], columns: &[&str], value: &str) -> Vec<String> {
        let [field, path, how, text] = condition.map(str::to_owned);
        let filter = Filter::read(&[WrittenCondition { field, path, how, text }], false).unwrap();
        let order = record(Some(br#"{"id":3}"#), Some(b"\0\0\0\0\x07\x02"), &[("app", b"shop")]);
        let row =
            View::new(&filter, columns).unwrap().row(&order, &Decodings { key: None, value: avro(value) });
        let text = |line: Shown| {
            line.pieces()
                .into_iter()
                .map(|(text, is_hit)| if is_hit { format!("«{text}»") } else { text })
                .collect()
        };
        let lines = row
            .cells
            .into_iter()
            .chain(row.header_hit.map(|(_, value)| Some(value)))
            .chain([Some(row.value)]);
        lines.map(|line| line.map_or_else(|| "none".to_owned(), text)).collect()
    }

    #[test]
    fn fields_keep_their_digits_and_only_hits_are_marked() {
        let value = r#"{"name":"M\u00fcller","items":[{"price":9.50},{"price":123456789012345678901234}]}"#;
        let columns = ["name", "items[*].price", "key:id", "header:app", "gift"];
        assert_eq!(
            shown(["path", "items[*].price", "above", "70"], &columns, value),
            [
                "Müller",
                "9.50, «123456789012345678901234»",
                "3",
                "shop",
                "none",
                r#"{"name":"Müller","items":[{"price":9.50},{"price":«123456789012345678901234»}]}"#
            ]
        );
        assert_eq!(shown(["any", "", "contains", "ÜL"], &["name"], value)[0], "M«ül»ler");
        assert_eq!(shown(["any", "", "contains", "sho"], &[], "1"), ["«shop»", "1"]);
        assert_eq!(shown(["value", "", "lacks", "x"], &[], "1"), ["1"]);
        assert_eq!(shown(["value", "", "matches", r"(?-u:\xc3)"], &[], "\"é\""), ["«\"é\"»"]);
    }

    #[test]
    fn a_long_line_is_shown_from_its_first_hit() {
        let value = format!(r#"["{}needle"]"#, "é".repeat(5_000));
        let expected = format!("…{}«needle»\"]", "é".repeat(21));
        assert_eq!(shown(["value", "", "contains", "needle"], &[], &value), [expected]);
    }
}

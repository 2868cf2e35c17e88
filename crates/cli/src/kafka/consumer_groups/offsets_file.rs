//! The CSV file that `--export` writes and `--from-file` reads: `[group,]topic,partition,offset`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use csv::{ReaderBuilder, StringRecord, Trim};
use klamm_config::Comments;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use crate::input::text_file;
use crate::kafka::{Ended, warn};

type Offsets = BTreeMap<TopicPartition, Offset>;

/// The offsets by group. Either all lines name a group, or none does.
#[derive(Debug, Default)]
pub(super) struct OffsetsFile(BTreeMap<Option<String>, Offsets>);

impl OffsetsFile {
    /// Reads the whole file, which must have offsets for one of `groups`.
    pub(super) fn read(path: &Path, groups: &[String]) -> Result<Self, Ended> {
        let in_file = |problem: String| Ended::err(format!("{}: {problem}", path.display()));
        let text = text_file::read(path, Comments::None).map_err(|error| in_file(error.to_string()))?;
        let file = Self::parse(&text).map_err(in_file)?;
        for warning in file.check_groups(groups).map_err(in_file)? {
            warn(&format!("WARN: {}: {warning}", path.display()));
        }
        Ok(file)
    }

    pub(super) fn offsets_of(&self, group: &str) -> Offsets {
        self.0.get(&None).or_else(|| self.0.get(&Some(group.to_owned()))).cloned().unwrap_or_default()
    }

    fn parse(text: &str) -> Result<Self, String> {
        // Spreadsheets also separate by semicolons or tabs. A file in Kafka's format always has a comma.
        let delimiter = b",;\t".iter().find(|delimiter| text.as_bytes().contains(delimiter));
        let mut reader = ReaderBuilder::new()
            .delimiter(*delimiter.unwrap_or(&b','))
            .has_headers(false)
            .flexible(true)
            .trim(Trim::All)
            .from_reader(text.as_bytes());
        let mut file = Self::default();
        for row in reader.records() {
            let mut row = row.map_err(|error| error.to_string())?;
            row.truncate(row.len() - row.iter().rev().take_while(|field| field.is_empty()).count());
            if !row.is_empty() {
                file.add(&row).map_err(|problem| format!("line {}: {problem}", line_of(&row, text)))?;
            }
        }
        Ok(file)
    }

    fn add(&mut self, row: &StringRecord) -> Result<(), String> {
        let (group, topic, partition, offset) = match Vec::from_iter(row)[..] {
            [topic, partition, offset] => (None, topic, partition, offset),
            [group, topic, partition, offset] => (Some(group.to_owned()), topic, partition, offset),
            _ => return Err("write topic,partition,offset or group,topic,partition,offset".to_owned()),
        };
        // Otherwise `orders,0,1,200` would pass as a line for the group `orders`.
        if self.0.keys().next().is_some_and(|first| first.is_some() != group.is_some()) {
            return Err(format!("it has {} fields, unlike the lines before it", row.len()));
        }
        let topic = TopicName::new(topic).map_err(|_| format!("{topic:?} is not a topic name"))?;
        let at = TopicPartition::new(topic, PartitionId(number("partition", partition)?));
        let offset = Offset(number("offset", offset)?);
        match self.0.entry(group).or_default().insert(at.clone(), offset) {
            Some(earlier) if earlier != offset => {
                Err(format!("an earlier line gives {at} the offset {earlier}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns a warning for each group that is only in the file, or only among `groups`.
    fn check_groups(&self, groups: &[String]) -> Result<Vec<String>, String> {
        if self.0.contains_key(&None) {
            return Ok(Vec::new());
        }
        let Some(first) = self.0.keys().flatten().next() else { return Err("it has no offsets".to_owned()) };
        let missing =
            Vec::from_iter(groups.iter().filter(|group| !self.0.contains_key(&Some((*group).clone()))));
        if missing.len() == groups.len() {
            return Err(format!(
                "no line is for a selected group; its four fields begin with a group such as {first:?}"
            ));
        }
        let unselected = self.0.keys().flatten().filter(|group| !groups.contains(group));
        let mut warnings =
            Vec::from_iter(missing.iter().map(|group| format!("no line is for group {group:?}")));
        warnings
            .extend(unselected.map(|group| format!("group {group:?} is not selected, so it is not reset")));
        Ok(warnings)
    }
}

fn number<T: TryFrom<u64>>(what: &str, text: &str) -> Result<T, String> {
    let number = text.parse::<u64>().ok().and_then(|number| number.try_into().ok());
    number.ok_or_else(|| format!("the {what} {text:?} is not a number in plain digits, such as 1200"))
}

/// The position of a row is before the empty lines that precede it.
fn line_of(row: &StringRecord, text: &str) -> u64 {
    let Some(position) = row.position() else { return 1 };
    let rest = text.bytes().skip(position.byte() as usize);
    position.line() + rest.take_while(|byte| *byte == b'\n').count() as u64
}

pub(super) fn write(out: &mut impl Write, group: Option<&String>, offsets: &Offsets) -> io::Result<()> {
    // The writer's errors would hide a closed pipe, so it writes to memory.
    let mut writer = csv::Writer::from_writer(Vec::new());
    for (at, offset) in offsets {
        let fields = [at.topic.to_string(), at.partition.to_string(), offset.to_string()];
        writer.write_record(group.into_iter().chain(&fields))?;
    }
    out.write_all(&writer.into_inner().map_err(|error| error.into_error())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(text: &str, group: &str) -> Result<String, String> {
        let file = OffsetsFile::parse(text)?;
        file.check_groups(&[group.to_owned()])?;
        Ok(Vec::from_iter(file.offsets_of(group).iter().map(|(at, to)| format!("{at}:{to}"))).join(" "))
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        for text in [
            "\"orders\", 0 ,4\n\n,,\norders,1,7\norders,1,7\n",
            "a,orders,0,4\nb,orders,1,9\na,orders,1,7",
            "orders;0;4;\norders;1;7;",
            "a\torders\t0\t4\na\torders\t1\t7",
            "a;b,orders,0,9\na,orders,0,4,,\na,orders,1,7",
        ] {
            assert_eq!(offsets(text, "a").unwrap(), "orders-0:4 orders-1:7", "{text}");
        }
    }

    #[test]
    fn no_line_is_skipped_without_a_word() {
        for (text, problem) in [
            ("orders,0,\"1,200\"\norders,1,35", "line 1: the offset \"1,200\" is not a number"),
            ("orders,1,35\n\n\norders,0,1,200", "line 4: it has 4 fields"),
            ("orders,0,1,200\norders,1,35", "line 2: it has 3 fields"),
            ("orders,0,1,200", "no line is for a selected group"),
            ("orders,0,1\norders,0,2", "line 2: an earlier line gives orders-0 the offset 1"),
            ("orders,0,1.200", "the offset \"1.200\""),
            ("orders,0,-1", "the offset \"-1\""),
            ("topic,partition,offset", "the partition \"partition\""),
            ("orders;0;1,200", "write topic,partition,offset"),
            ("orders,0,", "write topic,partition,offset"),
            ("a b,0,1", "not a topic name"),
            ("\n", "no offsets"),
        ] {
            let error = offsets(text, "a").unwrap_err();
            assert!(error.contains(problem), "{text}: {error}");
        }
        let file = OffsetsFile::parse("a,orders,0,1\nb,orders,0,1").unwrap();
        let warnings = file.check_groups(&["a".to_owned(), "c".to_owned()]).unwrap();
        assert_eq!(
            warnings,
            ["no line is for group \"c\"", "group \"b\" is not selected, so it is not reset"]
        );
    }

    #[test]
    fn an_export_is_read_again() {
        let group = "a,\"b\"".to_owned();
        let exported = Offsets::from([(TopicPartition::parse_dir_name("orders-1").unwrap(), Offset(7))]);
        let mut text = Vec::new();
        write(&mut text, Some(&group), &exported).unwrap();
        assert_eq!(offsets(str::from_utf8(&text).unwrap(), &group).unwrap(), "orders-1:7");
    }
}

//! Reads the fields of an alarm from its message, for brokers up to release 0.4.0, which send no fields.
//!
//! Those messages cannot change any more, so a new alarm needs nothing here.

use klamm_protocol::alarms::decode_offsets;
use klamm_types::{AlarmCode, AlarmFields, AlarmScope, TopicPartition};

/// An alarm with one of these phrases also concerns partitions or groups that it does not name. The second
/// phrase is the wording of release 0.3.0.
const UNNAMED_OTHERS: [&str; 2] = [" nor any other ", " more writes of dead letters are failing"];
/// The commands that only read, or only add something.
const HARMLESS: [&str; 10] = [
    "cluster health",
    "cluster quorum",
    "partition dirs",
    "partition list",
    "tier status",
    "tier verify",
    "topic create",
    "topic describe",
    "topic list",
    "topic undelete",
];
/// The one change of a topic that an alarm may suggest.
const HARMLESS_SETTING: &str = "errors.deadletterqueue.group.enable=true";

pub(super) fn fields(code: Option<AlarmCode>, message: &str) -> AlarmFields {
    let quoted = || message.rsplit('`').skip(1).step_by(2);
    let command = quoted().find(|command| is_harmless(command)).map(str::to_owned);
    let mut fields = AlarmFields { command, ..AlarmFields::default() };
    if UNNAMED_OTHERS.iter().any(|phrase| message.contains(phrase)) {
        return fields;
    }
    match code.map(AlarmCode::scope) {
        Some(AlarmScope::Partition) => {
            fields.partition = first_partition(message);
            fields.offsets =
                quoted().find_map(|command| decode_offsets(command.split_once(" --offsets ")?.1));
        }
        Some(AlarmScope::Group) => {
            if let Some((group, rest)) = message.split_once('"').and_then(|(_, rest)| unquote(rest)) {
                fields.group = Some(group);
                fields.partition = first_partition(rest);
            }
        }
        _ => {}
    }
    fields
}

fn first_partition(text: &str) -> Option<TopicPartition> {
    text.split([' ', ',', ';', ':']).find_map(TopicPartition::parse_dir_name)
}

/// Reads a string as `Debug` has written it, from after its opening quote. Also returns the text after it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut unquoted = String::new();
    let mut chars = text.chars();
    loop {
        unquoted.push(match chars.next()? {
            '"' => return Some((unquoted, chars.as_str())),
            '\\' => match chars.next()? {
                '0' => '\0',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => {
                    let digits: String = chars.by_ref().skip(1).take_while(|digit| *digit != '}').collect();
                    char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                }
                escaped => escaped,
            },
            plain => plain,
        });
    }
}

fn is_harmless(command: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" -_.=".contains(&byte);
    command.bytes().all(is_plain)
        && match command.split(' ').collect::<Vec<_>>()[..] {
            ["klamm", "topic", "alter", _, "--config", setting] => setting == HARMLESS_SETTING,
            ["klamm", noun, verb, ..] => HARMLESS.contains(&format!("{noun} {verb}").as_str()),
            _ => false,
        }
}

#[cfg(test)]
mod tests {
    use klamm_types::Offset;

    use super::*;

    #[test]
    fn a_damaged_log_has_the_offsets_of_its_command() {
        let message = "the log of a-1-11 is corrupt at offsets 0..9; all that is left is \
                       `klamm partition accept-loss a-1-11 --offsets 3..6`, which loses these records";
        let partition = TopicPartition::parse_dir_name("a-1-11");
        let expected =
            AlarmFields { partition, offsets: Some(Offset(3)..Offset(6)), ..AlarmFields::default() };
        assert_eq!(fields(Some(AlarmCode::NoSoundCopy), message), expected);
    }

    #[test]
    fn the_name_of_a_group_is_not_taken_for_a_partition() {
        for group in ["plain", "a u-1 b", "\" for u-1 \\", "\u{1b}[31m\n\t\r\0'"] {
            let message =
                format!("dead letters of share group {group:?} for t-0 are waiting: dlq-0 has no leader");
            let read = fields(Some(AlarmCode::DeadLettersFailing), &message);
            assert_eq!(read.group.as_deref(), Some(group));
            assert_eq!(read.partition, TopicPartition::parse_dir_name("t-0"));
        }
    }
}

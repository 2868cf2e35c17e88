//! The known name that a misspelt one was meant to be.

/// No setting has a longer name. The limit matters because the edit distance takes quadratic time.
const NAME_LEN_MAX: usize = 96;
/// One wrong letter is tolerated per this many letters.
const LETTERS_PER_EDIT: usize = 6;

/// The name with the fewest edits to `name`, if they are few enough for a typing error, and their number. Differences
/// in case and in separators between words do not count.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<(usize, &'a str)> {
    if name.len() > NAME_LEN_MAX {
        return None;
    }
    let plain = name.to_ascii_lowercase().replace(['_', '-', ' '], ".");
    let edits = |known: &str| strsim::osa_distance(&plain, &known.to_ascii_lowercase());
    let (edits, nearest) = known.map(|known| (edits(known), known)).min()?;
    (edits <= plain.len().div_ceil(LETTERS_PER_EDIT)).then_some((edits, nearest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slips_of_the_hand_are_mended() {
        let known = ["num.partitions", "node.id", "broker.id", "log.retention.ms"];
        for (name, meant) in [
            ("num.partition", Some((1, "num.partitions"))),
            ("NUM_PARTITIONS", Some((0, "num.partitions"))),
            ("ndoe.id", Some((1, "node.id"))),
            ("log.retention.sm", Some((1, "log.retention.ms"))),
            ("something.else", None),
            ("brokers", None),
            ("broker.list", None),
            ("host", None),
        ] {
            assert_eq!(nearest(name, known.into_iter()), meant, "{name}");
        }
        assert_eq!(nearest(&"n".repeat(1000), known.into_iter()), None);
    }
}

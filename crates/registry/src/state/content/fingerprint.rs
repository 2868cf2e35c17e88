//! Computes a schema's *fingerprint*: a hash that needs no parser and does not depend on which registry
//! printed the text. A registration uses it to find the stored schemas that may equal the submitted one.

use klamm_schema::SchemaFormat;

/// Words that a printer may add or leave out without changing the schema.
const OPTIONAL_WORDS: [&[u8]; 9] =
    [b"type", b"namespace", b"order", b"ascending", b"aliases", b"syntax", b"proto2", b"optional", b"0"];

/// Hashes the set of words in a text. White space, order, punctuation, comments and repeated namespaces do
/// not change the result. Different schemas can share a fingerprint, so a match must still be parsed and
/// compared.
pub(in crate::state) fn fingerprint(format: SchemaFormat, text: &str) -> u64 {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let has_comments = format == SchemaFormat::Protobuf;
    let mut words = Vec::new();
    let mut is_quoted = false;
    let mut rest = text.as_bytes();
    loop {
        let length = match rest {
            [] => break,
            [b'\\', b'u', ..] => 6,
            [b'\\', ..] => 2,
            [b'"', ..] => {
                is_quoted = !is_quoted;
                1
            }
            [b'/', b'/', ..] if has_comments && !is_quoted => length_through(rest, b"\n"),
            [b'/', b'*', ..] if has_comments && !is_quoted => length_through(rest, b"*/"),
            [first, ..] if is_in_word(first) => {
                let length = rest.iter().position(|byte| !is_in_word(byte)).unwrap_or(rest.len());
                let word = &rest[..length];
                if !OPTIONAL_WORDS.contains(&word) {
                    words.push(word.iter().fold(FNV_OFFSET, |hash, &byte| mix(hash, byte.into())));
                }
                length
            }
            _ => 1,
        };
        rest = rest.get(length..).unwrap_or_default();
    }
    words.sort_unstable();
    words.dedup();
    words.into_iter().fold(FNV_OFFSET, mix)
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;

fn mix(hash: u64, part: u64) -> u64 {
    (hash ^ part).wrapping_mul(0x0100_0000_01b3)
}

/// The length of `bytes` up to and including `end`.
fn length_through(bytes: &[u8], end: &[u8]) -> usize {
    bytes.windows(end.len()).position(|window| window == end).map_or(bytes.len(), |start| start + end.len())
}

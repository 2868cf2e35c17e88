//! A damaged text or descriptor is refused, or gets a text that a registry can parse again. Nothing panics.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::*;

fn damaged_text(text: &str, random: &mut Random) -> String {
    let mut words: Vec<_> = text.split_inclusive([' ', '\n', ';', '(', ')', ',']).collect();
    let index = random.below(words.len());
    let other = random.pick(&words);
    match random.below(4) {
        0 => words[index] = "",
        1 => words.insert(index, other),
        _ => words[index] = other,
    }
    words.concat()
}

fn damaged_descriptor(base64: &str, random: &mut Random) -> String {
    let mut bytes = BASE64_STANDARD.decode(base64.trim()).unwrap();
    // The bytes that are not letters are the tags, lengths and numbers.
    let places: Vec<_> = (0..bytes.len()).filter(|index| !bytes[*index].is_ascii_lowercase()).collect();
    for _ in 0..=random.below(2) {
        let byte = &mut bytes[random.pick(&places)];
        *byte = byte.wrapping_add(random.pick(&[1, 2, 8, 16, 248, 254, 255]));
    }
    BASE64_STANDARD.encode(bytes)
}

fn check_seeds(count: u64) {
    let mut accepted = 0;
    for seed in 0..count {
        let random = &mut Random(seed);
        let (text, base64) = random.pick(&FILES);
        let imports = imports_of(text);
        let damaged =
            if seed % 2 == 0 { damaged_text(text, random) } else { damaged_descriptor(base64, random) };
        match ProtobufSchema::parse(&damaged, &references(imports)) {
            Ok(schema) => {
                accepted += 1;
                assert_eq!(parsed(&schema.text(), imports).text(), schema.text(), "seed {seed}");
                assert_eq!(
                    parsed(&schema.normalized(), imports).normalized(),
                    schema.normalized(),
                    "seed {seed}"
                );
                assert_eq!(problems(&schema, &schema), [""; 0], "seed {seed}");
            }
            Err(error) => assert!(seed % 2 == 1 || error.position.is_some(), "seed {seed}: {error}"),
        }
    }
    println!("{accepted} of {count} damaged schemas are valid");
    assert!(accepted > count / 20);
}

#[test]
fn damaged_schemas_are_refused_or_printed() {
    check_seeds(40);
}

#[test]
#[ignore = "a campaign"]
fn damaged_schemas_are_refused_or_printed_for_2_000_seeds() {
    check_seeds(2_000);
}

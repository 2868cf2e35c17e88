//! Gives a descriptor from the parser `protox` the names that `protoc` would give it.
//!
//! `protox` refuses some reserved names that `protoc` accepts, so `statements` encodes all of them with
//! `disguised` before parsing. `restore` decodes them in the descriptor, and renames the synthetic oneofs.

use std::collections::BTreeSet;

use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};

/// Returns a string token that `protox` accepts as a reserved name, whatever `name` is. It is a letter, and
/// then two letters for each byte.
pub(super) fn disguised(name: &[u8]) -> String {
    let letters = name.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|half| char::from(b'a' + half));
    format!("\"r{}\"", letters.collect::<String>())
}

/// Decodes a name that `disguised` has encoded.
fn reveal(name: &mut String) {
    let halves: Vec<_> = name.bytes().skip(1).map(|letter| letter.wrapping_sub(b'a')).collect();
    let bytes: Vec<_> = halves.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect();
    *name = String::from_utf8_lossy(&bytes).into_owned();
}

/// Decodes the reserved names and renames the synthetic oneofs, in all types of `file`.
pub(super) fn restore(file: &mut FileDescriptorProto) {
    restore_types(&mut file.message_type, &mut file.enum_type);
}

fn restore_types(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
    enums.iter_mut().flat_map(|enumeration| &mut enumeration.reserved_name).for_each(reveal);
    for message in messages {
        message.reserved_name.iter_mut().for_each(reveal);
        name_synthetic_oneofs(message);
        restore_types(&mut message.nested_type, &mut message.enum_type);
    }
}

/// Names the oneofs that stand for proto3's label `optional` as `protoc` does. `protox` always calls the
/// oneof of a field `id` `_id`, even if another field has that name.
fn name_synthetic_oneofs(message: &mut DescriptorProto) {
    let optional: Vec<_> = message.field.iter().filter(|field| field.proto3_optional()).collect();
    if optional.is_empty() {
        return;
    }
    // The synthetic oneofs come last, in the order of their fields.
    let declared_count = message.oneof_decl.len().saturating_sub(optional.len());
    let (declared, synthetic) = message.oneof_decl.split_at_mut(declared_count);
    let mut taken: BTreeSet<_> = message.field.iter().map(|field| field.name().to_owned()).collect();
    taken.extend(declared.iter().map(|oneof| oneof.name().to_owned()));
    let mut seen = BTreeSet::new();
    // Fields with a repeated name are skipped: the pool refuses them anyway, and each would lengthen the
    // search for a free name.
    for (field, oneof) in optional.iter().zip(synthetic).filter(|(field, _)| seen.insert(field.name())) {
        let mut name = format!("_{}", field.name().strip_prefix('_').unwrap_or(field.name()));
        while !taken.insert(name.clone()) {
            name.insert(0, 'X');
        }
        oneof.name = Some(name);
    }
}

//! The rule for the keys of objects, which also holds for the prefix in the URL of a store.

/// A part cannot start with a dot, so no key leaves a directory store or names its temporary files.
pub(crate) fn is_valid_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_part = |part: &str| !part.is_empty() && !part.starts_with('.') && part.bytes().all(is_allowed);
    key.split('/').all(is_part)
}

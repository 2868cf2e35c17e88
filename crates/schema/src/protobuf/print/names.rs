//! Chooses the names by which a printed Protobuf schema refers to types and extensions.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, FileDescriptor, Kind};

use super::Style;
use crate::protobuf::{capitalized, qualified, relative, scopes};

/// The words that a type's name must not begin with, because the parser would take them for keywords.
const KEYWORDS: &str = "bool bytes double enum extend extensions fixed32 fixed64 float group int32 int64 map \
    message oneof option optional repeated required reserved sfixed32 sfixed64 sint32 sint64 stream string \
    uint32 uint64";

pub(super) struct Names {
    pool: DescriptorPool,
    package: String,
    /// The full names of all packages, and of the services and extensions.
    others: BTreeSet<String>,
    style: Style,
}

impl Names {
    pub(super) fn new(file: &FileDescriptor, style: Style) -> Self {
        let pool = file.parent_pool().clone();
        let mut others = BTreeSet::new();
        for file in pool.files() {
            others.extend(scopes(file.package_name()).map(str::to_owned));
        }
        others.extend(pool.services().map(|service| service.full_name().to_owned()));
        others.extend(pool.all_extensions().map(|extension| extension.full_name().to_owned()));
        Self { pool, package: file.package_name().to_owned(), others, style }
    }

    /// The name of a field's type inside the package or message `scope`.
    pub(super) fn of_kind(&self, scope: &str, kind: &Kind) -> String {
        match kind {
            Kind::Message(message) => self.of_type(scope, message.full_name()),
            Kind::Enum(enumeration) => self.of_type(scope, enumeration.full_name()),
            scalar => format!("{scalar:?}"),
        }
    }

    /// Returns the shortest name that resolves to the type from `scope`. The package is written whole or not
    /// at all: `a.b.T` may become `T`, but never `b.T`.
    pub(super) fn of_type(&self, scope: &str, full_name: &str) -> String {
        let starts = scopes(scope).filter(|start| start.is_empty() || start.len() >= self.package.len());
        let mut short = starts
            .filter(|_| self.style == Style::Plain)
            .filter_map(|start| relative(start, full_name).filter(|name| self.finds(scope, start, name)));
        short.next().map_or_else(|| format!(".{full_name}"), str::to_owned)
    }

    /// Returns the name of an extension. It has a leading dot only if it needs one, since Confluent's
    /// serializers recognize options by their names.
    pub(super) fn of_extension(&self, scope: &str, full_name: &str) -> String {
        if self.finds(scope, "", full_name) { full_name.to_owned() } else { format!(".{full_name}") }
    }

    /// Whether a search for `name` that goes outwards from `scope` reaches the scope `start`.
    fn finds(&self, scope: &str, start: &str, name: &str) -> bool {
        let first = name.split('.').next().unwrap_or(name);
        let mut passed = scopes(scope).take_while(|passed| *passed != start);
        !KEYWORDS.split(' ').any(|keyword| keyword == first)
            && !passed.any(|passed| self.is_defined(&qualified(passed, first)))
    }

    fn is_defined(&self, full_name: &str) -> bool {
        self.others.contains(full_name)
            || self.pool.get_message_by_name(full_name).is_some()
            || self.pool.get_enum_by_name(full_name).is_some()
    }
}

/// The name of the type that `map<K, V> field_name` defines.
pub(super) fn entry_name(field_name: &str) -> String {
    field_name.split('_').map(capitalized).collect::<String>() + "Entry"
}

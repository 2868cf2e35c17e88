//! Filters of DescribeAcls and DeleteAcls.

use std::collections::BTreeMap;
use std::ops::Bound;

use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_security::{
    AclBinding, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

/// The wire values that occur only in filters.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// Selects ACLs. `None` selects all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AclFilter {
    pub(crate) resource: Option<ResourceType>,
    pub(crate) name: Option<String>,
    pub(crate) pattern: PatternFilter,
    pub(crate) principal: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) operation: Option<Operation>,
    pub(crate) permission: Option<Permission>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum PatternFilter {
    /// Patterns of any type with exactly this name.
    #[default]
    Any,
    /// Patterns that apply to the resource of this name.
    Matching,
    Exactly(PatternType),
}

impl PatternFilter {
    pub(crate) fn from_code(code: i8) -> Option<Self> {
        match code {
            ANY => Some(Self::Any),
            MATCH => Some(Self::Matching),
            code => PatternType::from_code(code).map(Self::Exactly),
        }
    }
}

/// The value of a filter's field; the outer `None` means an invalid number.
pub(crate) fn any_or<T>(code: i8, known: fn(i8) -> Option<T>) -> Option<Option<T>> {
    if code == ANY { Some(None) } else { known(code).map(Some) }
}

impl AclFilter {
    fn selects(&self, acl: &AclBinding) -> bool {
        fn is<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let AclBinding { pattern, entry } = acl;
        let name = match (&self.name, self.pattern) {
            (None, PatternFilter::Any | PatternFilter::Matching) => true,
            (None, PatternFilter::Exactly(kind)) => pattern.pattern == kind,
            (Some(name), PatternFilter::Any) => pattern.name == *name,
            (Some(name), PatternFilter::Matching) => pattern.matches(name),
            (Some(name), PatternFilter::Exactly(kind)) => pattern.pattern == kind && pattern.name == *name,
        };
        name && is(self.resource.as_ref(), &pattern.resource)
            && is(self.principal.as_ref(), &entry.principal)
            && is(self.host.as_ref(), &entry.host)
            && is(self.operation.as_ref(), &entry.operation)
            && is(self.permission.as_ref(), &entry.permission)
    }

    /// The ACLs of `image` that it selects, ordered by pattern. With a name or a principal, it visits only theirs.
    pub(crate) fn select(&self, image: &MetadataImage) -> Vec<AclBinding> {
        let first_key = self.principal.as_ref().map(|principal| format!("{principal}\0")).unwrap_or_default();
        let mut selected = Vec::new();
        for (pattern, entries) in self.patterns(image, &first_key).into_values() {
            let keys = entries.range::<str, _>((Bound::Included(first_key.as_str()), Bound::Unbounded));
            let keys = keys.map(|(key, _)| key).take_while(|key| key.starts_with(&first_key));
            let acls = keys.filter_map(|key| AclEntry::from_stored_key(key));
            let acls = acls.map(|entry| AclBinding { pattern: pattern.clone(), entry });
            selected.extend(acls.filter(|acl| self.selects(acl)));
        }
        selected
    }

    /// The patterns that may have selected ACLs, with their entries, by their stored names.
    fn patterns<'a>(
        &self,
        image: &'a MetadataImage,
        first_key: &str,
    ) -> BTreeMap<String, (ResourcePattern, &'a BTreeMap<String, String>)> {
        let stored: Vec<String> = match &self.name {
            Some(name) => self.stored_names(name, image),
            None => {
                let acls =
                    image.configs.acls_from(first_key).take_while(|(key, _)| key.starts_with(first_key));
                acls.map(|(_, stored)| stored.to_owned()).collect()
            }
        };
        let found = stored.into_iter().filter_map(|stored| {
            let entries = image.configs.resource(&ConfigResource::Acls(stored.clone()))?;
            let pattern = ResourcePattern::from_stored_name(&stored)?;
            Some((stored, (pattern, entries.as_ref())))
        });
        found.collect()
    }

    /// The stored names of the patterns that have this name, or may apply to it.
    fn stored_names(&self, name: &str, image: &MetadataImage) -> Vec<String> {
        let mut names = Vec::new();
        for &resource in ResourceType::ALL {
            let stored = |pattern, name: &str| {
                ResourcePattern { resource, pattern, name: name.to_owned() }.stored_name()
            };
            let prefixed = stored(PatternType::Prefixed, name);
            names.extend(
                image.configs.acl_index().prefixes_of(&prefixed).map(|found| found.name().to_owned()),
            );
            names.extend([name, ResourcePattern::EVERY].map(|name| stored(PatternType::Literal, name)));
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(pattern: PatternType, name: &str) -> AclBinding {
        let entry = AclEntry {
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        AclBinding {
            pattern: ResourcePattern { resource: ResourceType::Topic, pattern, name: name.to_owned() },
            entry,
        }
    }

    #[test]
    fn patterns_are_selected_by_name_or_by_what_they_apply_to() {
        let acls = [
            acl(PatternType::Literal, "orders"),
            acl(PatternType::Literal, "*"),
            acl(PatternType::Prefixed, "ord"),
            acl(PatternType::Prefixed, "orders"),
        ];
        let mut delta = klamm_metadata::MetadataDelta::new(MetadataImage::empty());
        for acl in &acls {
            for entry in
                [acl.entry.clone(), AclEntry { principal: "User:ab".to_owned(), ..acl.entry.clone() }]
            {
                let resource = ConfigResource::Acls(acl.pattern.stored_name());
                let value = Some(String::new());
                let record = klamm_metadata::MetadataRecord::ConfigChanged {
                    resource,
                    key: entry.stored_key(),
                    value,
                };
                delta.replay(&record).unwrap();
            }
        }
        let selected = |code, name: Option<&str>| {
            let pattern = PatternFilter::from_code(code).unwrap();
            let filter = AclFilter { pattern, name: name.map(str::to_owned), ..AclFilter::default() };
            let of_one =
                AclFilter { principal: Some("User:a".to_owned()), ..filter.clone() }.select(delta.image());
            assert_eq!(filter.select(delta.image()).len(), 2 * of_one.len());
            (0..acls.len()).filter(|at| of_one.contains(&acls[*at])).collect::<Vec<_>>()
        };
        assert_eq!(selected(ANY, Some("orders")), [0, 3]);
        assert_eq!(selected(MATCH, Some("orders")), [0, 1, 2, 3]);
        assert_eq!(selected(3, Some("orders")), [0]);
        assert_eq!(selected(4, None), [2, 3]);
        assert_eq!(selected(ANY, None), [0, 1, 2, 3]);
        assert_eq!(PatternFilter::from_code(0), None);
        let all = AclFilter { operation: Some(Operation::All), ..AclFilter::default() };
        assert!(!all.selects(&acls[0]), "ALL is an operation of its own here");
    }
}

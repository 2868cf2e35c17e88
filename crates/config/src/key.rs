//! Typed keys: with them, a misspelled setting or a wrong type does not compile.

use std::marker::PhantomData;

use crate::Value;

/// A setting of a node whose values have the type `T`. All keys are in [`keys`](crate::keys).
#[derive(PartialEq, Eq, Debug, derive_more::Display)]
#[display("{name}")]
pub struct Key<T> {
    name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T> Key<T> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, value: PhantomData }
    }

    /// The name of the setting, as users write it.
    pub const fn name(self) -> &'static str {
        self.name
    }
}

// Derived implementations would require `T: Copy`.
impl<T> Copy for Key<T> {}

impl<T> Clone for Key<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> From<Key<T>> for &'static str {
    fn from(key: Key<T>) -> Self {
        key.name
    }
}

/// A type that the values of a [`Key`] can have.
pub trait FromValue: Sized {
    /// Converts a value, where `None` is Kafka's `null`. Returns `None` if the value has another type.
    fn from_value(value: Option<Value>) -> Option<Self>;
}

impl FromValue for bool {
    fn from_value(value: Option<Value>) -> Option<Self> {
        if let Value::Boolean(value) = value? { Some(value) } else { None }
    }
}

impl FromValue for i64 {
    fn from_value(value: Option<Value>) -> Option<Self> {
        if let Value::Integer(value) = value? { Some(value) } else { None }
    }
}

impl FromValue for f64 {
    fn from_value(value: Option<Value>) -> Option<Self> {
        if let Value::Double(value) = value? { Some(value) } else { None }
    }
}

impl FromValue for String {
    fn from_value(value: Option<Value>) -> Option<Self> {
        if let Value::Text(value) = value? { Some(value) } else { None }
    }
}

impl FromValue for Vec<String> {
    fn from_value(value: Option<Value>) -> Option<Self> {
        match value {
            Some(Value::List(items)) => Some(items),
            Some(_) => None,
            None => Some(Self::new()),
        }
    }
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Option<Value>) -> Option<Self> {
        match value {
            Some(_) => T::from_value(value).map(Some),
            None => Some(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{ServerSettings, Table, keys};

    #[test]
    fn every_setting_has_a_key_that_reads_its_default() {
        assert_eq!(keys::READS.len(), Table::Server.settings().len());
        let settings = ServerSettings::default();
        for read in keys::READS {
            read(&settings);
        }
    }

    #[test]
    fn only_a_setting_without_a_default_is_optional() {
        let mut settings = ServerSettings::default();
        assert_eq!(settings.get(keys::KLAMM_LOG_FORMAT), "text");
        assert_eq!(settings.get(keys::BROKER_RACK), None);
        assert_eq!(settings.get(keys::NODE_ID), None);
        assert!(settings.get(keys::ADVERTISED_LISTENERS).is_empty());
        settings.set("node.id", "7").unwrap();
        assert_eq!(settings.get(keys::NODE_ID), Some(7));
    }
}

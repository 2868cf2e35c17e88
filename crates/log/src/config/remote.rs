//! A topic's settings for tiered storage, and the rules between them.

use super::LogConfig;

/// The value of `local.retention.*` that stands for the value of `retention.*`.
const AS_TOTAL: i64 = -2;
/// The value of `remote.copy.lag.*` that stands for the local retention.
const AS_LOCAL: i64 = -1;

/// The settings as given. The methods of [`LogConfig`] resolve the negative values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemoteConfig {
    /// `remote.storage.enable`
    pub storage_enable: bool,
    /// `remote.log.copy.disable`
    pub copy_disable: bool,
    /// `remote.log.delete.on.disable`
    pub delete_on_disable: bool,
    /// `local.retention.ms`; -1 for no limit, -2 for `retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`; -1 for no limit, -2 for `retention.bytes`.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`; -1 for the local retention.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`; -1 for the local retention.
    pub copy_lag_bytes: i64,
}

impl Default for RemoteConfig {
    fn default() -> Self {
        LogConfig::default().remote
    }
}

/// A setting that contradicts another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteConflict {
    pub name: &'static str,
    pub value: String,
    /// A sentence that says what is allowed.
    pub rule: String,
}

impl RemoteConflict {
    fn new(name: &'static str, value: impl ToString, rule: impl Into<String>) -> Self {
        Self { name, value: value.to_string(), rule: rule.into() }
    }
}

/// The limits of a topic by time, or those by size: each with its name and its value as given.
struct Limits {
    total: (&'static str, i64),
    local: (&'static str, i64),
    lag: (&'static str, i64),
}

impl LogConfig {
    /// Whether uploaded segments leave the local disks. A compacted topic stays whole; the store only has a
    /// copy.
    pub fn trims_locally(&self) -> bool {
        self.remote.storage_enable && !self.cleanup_policy.compact
    }

    /// The age at which uploaded segments leave the local disks; `None` for no limit.
    pub fn local_retention_ms(&self) -> Option<i64> {
        self.limits_by_time().local()
    }

    /// The local size above which uploaded segments leave the local disks; `None` for no limit.
    pub fn local_retention_bytes(&self) -> Option<u64> {
        self.limits_by_size().local().map(i64::unsigned_abs)
    }

    /// The age at which a segment is uploaded; `None` if age does not count. A segment is uploaded when it
    /// has reached either lag, and at once if neither counts.
    pub fn remote_copy_lag_ms(&self) -> Option<i64> {
        self.limits_by_time().lag()
    }

    /// The size of newer records at which a segment is uploaded; `None` if size does not count.
    pub fn remote_copy_lag_bytes(&self) -> Option<u64> {
        self.limits_by_size().lag().map(i64::unsigned_abs)
    }

    /// Checks that local retention does not exceed the total one. This also applies to the defaults of a
    /// broker.
    pub fn check_local_retention(&self) -> Result<(), RemoteConflict> {
        self.limits_by_size().check_local()?;
        self.limits_by_time().check_local()
    }

    /// Checks the rules between the limits of a topic. They apply only with `remote.storage.enable`.
    pub fn check_remote(&self) -> Result<(), RemoteConflict> {
        if !self.remote.storage_enable {
            return Ok(());
        }
        self.check_local_retention()?;
        let limits = [self.limits_by_size(), self.limits_by_time()];
        limits.iter().try_for_each(Limits::check_lag)?;
        if self.remote.copy_disable {
            limits.iter().try_for_each(Limits::check_without_copies)?;
        }
        Ok(())
    }

    fn limits_by_time(&self) -> Limits {
        Limits {
            total: ("retention.ms", self.retention_ms.unwrap_or(-1)),
            local: ("local.retention.ms", self.remote.local_retention_ms),
            lag: ("remote.copy.lag.ms", self.remote.copy_lag_ms),
        }
    }

    fn limits_by_size(&self) -> Limits {
        let total = self.retention_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        Limits {
            total: ("retention.bytes", total),
            local: ("local.retention.bytes", self.remote.local_retention_bytes),
            lag: ("remote.copy.lag.bytes", self.remote.copy_lag_bytes),
        }
    }
}

impl Limits {
    fn local(&self) -> Option<i64> {
        let local = if self.local.1 == AS_TOTAL { self.total.1 } else { self.local.1 };
        (local >= 0).then_some(local)
    }

    fn lag(&self) -> Option<i64> {
        if self.lag.1 == AS_LOCAL { self.local() } else { Some(self.lag.1) }
    }

    fn check_local(&self) -> Result<(), RemoteConflict> {
        let (total_name, total) = self.total;
        if total < 0 || self.local().is_some_and(|local| local <= total) {
            return Ok(());
        }
        let rule = format!("it must be from 0 to {total_name} ({total}), or -2");
        Err(RemoteConflict::new(self.local.0, self.local.1, rule))
    }

    fn check_lag(&self) -> Result<(), RemoteConflict> {
        let Some(local) = self.local().filter(|local| self.lag.1 > *local) else { return Ok(()) };
        let rule = format!("it must be at most {} (here {local})", self.local.0);
        Err(RemoteConflict::new(self.lag.0, self.lag.1, rule))
    }

    fn check_without_copies(&self) -> Result<(), RemoteConflict> {
        let (total_name, total) = self.total;
        if [AS_TOTAL, total].contains(&self.local.1) {
            return Ok(());
        }
        let rule = format!("with remote.log.copy.disable=true it must be -2 or equal {total_name} ({total})");
        Err(RemoteConflict::new(self.local.0, self.local.1, rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: &str = "remote.storage.enable=true";

    fn config(settings: &str) -> LogConfig {
        let pairs = settings.split_whitespace().filter_map(|setting| setting.split_once('='));
        let (config, errors) = LogConfig::from_overrides(&LogConfig::default(), pairs);
        assert_eq!(errors, []);
        config
    }

    #[test]
    fn negative_limits_follow_the_next_wider_one() {
        let defaults = config("");
        assert_eq!(
            (defaults.local_retention_ms(), defaults.local_retention_bytes()),
            (Some(604_800_000), None)
        );
        assert_eq!((defaults.remote_copy_lag_ms(), defaults.remote_copy_lag_bytes()), (Some(0), None));
        let own = config("retention.bytes=9 retention.ms=-1 local.retention.ms=5 remote.copy.lag.ms=-1");
        assert_eq!((own.local_retention_ms(), own.local_retention_bytes()), (Some(5), Some(9)));
        assert_eq!((own.remote_copy_lag_ms(), own.remote_copy_lag_bytes()), (Some(5), Some(9)));
    }

    #[test]
    fn contradicting_limits_are_refused_only_with_remote_storage() {
        for (settings, refused) in [
            ("retention.ms=5 local.retention.ms=5", None),
            ("retention.ms=5 local.retention.ms=6", Some("local.retention.ms")),
            ("local.retention.ms=-1", Some("local.retention.ms")),
            ("retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9", None),
            ("retention.bytes=5 local.retention.bytes=6", Some("local.retention.bytes")),
            ("retention.bytes=0 local.retention.bytes=-1", Some("local.retention.bytes")),
            ("local.retention.ms=5 remote.copy.lag.ms=6", Some("remote.copy.lag.ms")),
            ("retention.bytes=5 remote.copy.lag.bytes=6", Some("remote.copy.lag.bytes")),
            ("remote.log.copy.disable=true local.retention.ms=5", Some("local.retention.ms")),
            ("remote.log.copy.disable=true local.retention.ms=5 retention.ms=5", None),
            ("remote.log.copy.disable=true local.retention.bytes=-1", None),
            ("cleanup.policy=compact", None),
        ] {
            let conflict = config(&format!("{ON} {settings}")).check_remote().err();
            assert_eq!(conflict.map(|conflict| conflict.name), refused, "{settings}");
            assert_eq!(config(settings).check_remote(), Ok(()), "{settings}");
        }
    }
}

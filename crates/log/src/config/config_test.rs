use klamm_config::{Kind, Setting};
use klamm_types::SplitMix64;

use super::*;

fn public_settings() -> impl Iterator<Item = &'static Setting> {
    Table::Topic.settings().iter().filter(|setting| !setting.internal)
}

/// Every word of the table, numbers around its bounds and those of the integer types, and `random` texts that
/// are joined from such parts.
fn generated_values(random: usize) -> Vec<String> {
    let mut values = Vec::new();
    for allowed in public_settings().map(Setting::allowed_text) {
        values.extend(allowed.split([' ', ',']).map(str::to_owned));
    }
    let bounds = values.iter().filter_map(|word| word.parse::<i128>().ok());
    let bounds: Vec<_> = bounds.chain([1 << 31, 1 << 32, 1 << 63, 1 << 64]).collect();
    for bound in bounds {
        values.extend((bound - 2..=bound + 2).flat_map(|number| [number.to_string(), (-number).to_string()]));
    }
    values.extend(["0.25", "NaN", "inf", "1e-400", "GZIP", "0:2147483648"].map(str::to_owned));
    values.sort_unstable();
    values.dedup();
    let parts =
        [",", ",", " ", "\t", "-", "+", ".", "e", "0", "7", "*", ":", "1:2", "TRUE", "compact", "delete"];
    let mut chance = SplitMix64::new(1);
    for _ in 0..random {
        values.push((0..=chance.below(4)).map(|_| chance.pick(&parts).unwrap()).collect());
    }
    values
}

/// The first error counts.
fn over(base: &LogConfig, overrides: &[(&str, &str)]) -> Result<LogConfig, ConfigError> {
    let (config, errors) = LogConfig::from_overrides(base, overrides.iter().copied());
    errors.into_iter().next().map_or(Ok(config), Err)
}

fn config(overrides: &[(&str, &str)]) -> Result<LogConfig, ConfigError> {
    over(&LogConfig::default(), overrides)
}

fn accepts(name: &str, value: &str) -> bool {
    match config(&[(name, value)]) {
        Ok(config) => {
            let shown = Table::Topic.find(name).unwrap().canonical(value);
            let again = self::config(&[(name, &shown)]).unwrap();
            assert_eq!(again, config, "{name}={value} is shown as {shown:?}");
            true
        }
        Err(ConfigError::InvalidValue { name: reported, value: shown, allowed }) => {
            assert_eq!((reported, shown.as_str()), (name, value));
            assert!(!allowed.is_empty());
            false
        }
        Err(e) => panic!("{name}={value}: {e}"),
    }
}

type Row = (&'static str, Kind, &'static str, &'static [&'static str], &'static [&'static str]);

/// Kafka 4.4's topic settings: name, default, values that are legal, values that are not.
#[rustfmt::skip]
const KAFKA: [Row; 37] = [
    ("cleanup.policy", Kind::List, "delete", &["compact", "delete", "compact,delete", "delete , compact", "", "delete,delete"], &["Delete", "keep", "compact,", "compact;delete"]),
    ("compression.type", Kind::String, "producer", &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"], &["none", "GZIP", "", "brotli"]),
    ("compression.gzip.level", Kind::Int, "-1", &["-1", "1", "9"], &["-2", "0", "10", ""]),
    ("compression.lz4.level", Kind::Int, "9", &["1", "17"], &["0", "18", "-1"]),
    ("compression.zstd.level", Kind::Int, "3", &["-131072", "22", "0"], &["-131073", "23"]),
    ("delete.retention.ms", Kind::Long, "86400000", &["0", "9223372036854775807"], &["-1", "9223372036854775808", "1.5"]),
    ("errors.deadletterqueue.group.enable", Kind::Boolean, "false", &["false", "true"], &["no"]),
    ("file.delete.delay.ms", Kind::Long, "60000", &["0"], &["-1"]),
    ("flush.messages", Kind::Long, "9223372036854775807", &["1"], &["0"]),
    ("flush.ms", Kind::Long, "9223372036854775807", &["0"], &["-1"]),
    ("follower.replication.throttled.replicas", Kind::List, "", &["*", "0:1", "0:1,1:2", ""], &["0", "0:", ":1", "a:b", "-1:0", "+1:0", "0:1,*", "0:99999999999"]),
    ("index.interval.bytes", Kind::Int, "4096", &["0", "2147483647"], &["-1", "2147483648"]),
    ("leader.replication.throttled.replicas", Kind::List, "", &["*", "3:4"], &["3-4"]),
    ("local.retention.bytes", Kind::Long, "-2", &["-2"], &["-3", "x"]),
    ("local.retention.ms", Kind::Long, "-2", &["-2"], &["-3", "x"]),
    ("max.compaction.lag.ms", Kind::Long, "9223372036854775807", &["1"], &["0"]),
    ("max.decompressed.message.bytes", Kind::Int, "2147483639", &["1", "2147483639"], &["0", "2147483640"]),
    ("max.message.bytes", Kind::Int, "1048588", &["0", "2147483647"], &["-1", "2147483648"]),
    ("message.timestamp.after.max.ms", Kind::Long, "3600000", &["0", "9223372036854775807"], &["-1"]),
    ("message.timestamp.before.max.ms", Kind::Long, "9223372036854775807", &["0"], &["-1"]),
    ("message.timestamp.type", Kind::String, "CreateTime", &["CreateTime", "LogAppendTime"], &["createtime", ""]),
    ("min.cleanable.dirty.ratio", Kind::Double, "0.5", &["0", "1", "0.25", "5e-1"], &["-0.1", "1.01", "NaN", "half", ""]),
    ("min.compaction.lag.ms", Kind::Long, "0", &["0", "9223372036854775807"], &["-1"]),
    // Kafka's default is 1.
    ("min.insync.replicas", Kind::Int, "2", &["1", " 2 "], &["0", "-1"]),
    ("preallocate", Kind::Boolean, "false", &["true", "False"], &["yes", "1", ""]),
    ("remote.copy.lag.bytes", Kind::Long, "-1", &["-1"], &["-2", "x"]),
    ("remote.copy.lag.ms", Kind::Long, "0", &["0"], &["-2", "x"]),
    ("remote.log.copy.disable", Kind::Boolean, "false", &["false"], &["no"]),
    ("remote.log.delete.on.disable", Kind::Boolean, "false", &["false"], &["no"]),
    ("remote.storage.enable", Kind::Boolean, "false", &["FALSE"], &["no"]),
    ("retention.bytes", Kind::Long, "-1", &["-9223372036854775808", "-1", "0", "9223372036854775807"], &["all"]),
    ("retention.ms", Kind::Long, "604800000", &["-1", "0", "9223372036854775807"], &["-2"]),
    ("segment.bytes", Kind::Int, "1073741824", &["1048576", "2147483647"], &["1048575", "2147483648"]),
    ("segment.index.bytes", Kind::Int, "10485760", &["4", "2147483647"], &["3"]),
    ("segment.jitter.ms", Kind::Long, "0", &["0"], &["-1"]),
    ("segment.ms", Kind::Long, "604800000", &["1"], &["0"]),
    ("unclean.leader.election.enable", Kind::Boolean, "false", &["true", "false"], &["on"]),
];

#[test]
fn every_setting_of_kafka_has_its_type_default_and_bounds() {
    for (name, kind, default, legal, illegal) in KAFKA {
        let def = Table::Topic.find(name).unwrap_or_else(|| panic!("{name} is missing"));
        assert_eq!((def.kind, def.default), (kind, Some(default)), "{name}");
        assert!(accepts(name, default), "{name}={default}");
        for value in legal {
            assert!(accepts(name, value), "{name}={value}");
        }
        for value in illegal {
            assert!(!accepts(name, value), "{name}={value}");
        }
    }
}

/// The settings that Kafka lacks.
const OTHERS: [&str; 6] = [
    "confluent.key.schema.validation",
    "confluent.key.subject.name.strategy",
    "confluent.value.schema.validation",
    "confluent.value.subject.name.strategy",
    "klamm.value.schema.decoding",
    "write.caching",
];

#[test]
fn the_table_has_kafkas_settings_and_the_others_in_order() {
    let names: Vec<_> = public_settings().map(|setting| setting.name).collect();
    assert!(names.is_sorted_by(|a, b| a < b));
    let mut wanted: Vec<_> = KAFKA.iter().map(|row| row.0).chain(OTHERS).collect();
    wanted.sort_unstable();
    assert_eq!(names, wanted);
}

#[test]
fn each_setting_has_a_field_that_holds_all_its_values() {
    let values = generated_values(300);
    for setting in public_settings() {
        let name = setting.name;
        assert_eq!(config(&[(name, setting.default.unwrap())]), Ok(LogConfig::default()), "{name}");
        let valid = values.iter().filter(|value| setting.parse(value).is_ok());
        let configs: Vec<_> = valid.map(|value| config(&[(name, value)]).expect(value)).collect();
        assert!(configs.iter().any(|config| *config != LogConfig::default()), "{name} has no effect");
    }
}

#[test]
fn negative_limits_and_an_empty_policy_keep_all_records() {
    let all = config(&[("retention.bytes", "-7"), ("cleanup.policy", ""), ("retention.ms", "0")]).unwrap();
    assert_eq!((all.retention_bytes, all.retention_ms), (None, Some(0)));
    assert_eq!(all.cleanup_policy, CleanupPolicy { delete: false, compact: false });
}

#[test]
fn an_unknown_name_is_answered_with_the_nearest_known_one() {
    let nearest = |name| match config(&[(name, "1")]) {
        Err(ConfigError::UnknownName { nearest, .. }) => nearest,
        other => panic!("{name}: {other:?}"),
    };
    assert_eq!(nearest("retention.milis"), Some("retention.ms"));
    assert_eq!(nearest("retention_ms"), Some("retention.ms"));
    assert_eq!(nearest("min.insync.replica"), Some("min.insync.replicas"));
    assert_eq!(nearest("Segment.Bytes"), Some("segment.bytes"));
    assert_eq!(nearest("colour"), None);
    assert_eq!(nearest(""), None);
    let long = "x".repeat(100_000);
    let Err(ConfigError::UnknownName { name, nearest: None }) = config(&[(&long, "")]) else { panic!() };
    assert_eq!(name.len(), ValueError::TEXT_LEN_MAX);
    let text = config(&[("segment.byte", "1")]).unwrap_err().to_string();
    assert_eq!(text, "unknown topic setting segment.byte, did you mean segment.bytes?");
}

#[test]
fn an_invalid_value_is_reported_with_the_allowed_ones() {
    let text = |name, value| config(&[(name, value)]).unwrap_err().to_string();
    assert_eq!(
        text("segment.bytes", "12"),
        "invalid value \"12\" for segment.bytes: must be from 1048576 to 2147483647"
    );
    assert_eq!(
        text("compression.lz4.level", "18"),
        "invalid value \"18\" for compression.lz4.level: must be from 1 to 17"
    );
    assert!(text("compression.type", "none").ends_with("zstd, lz4, snappy, gzip, producer"));
}

#[test]
fn compaction_lags_must_not_contradict_each_other() {
    let lags = [("min.compaction.lag.ms", "11"), ("max.compaction.lag.ms", "10")];
    assert_eq!(config(&lags), Err(ConfigError::CompactionLags { min_ms: 11, max_ms: 10 }));
    assert!(config(&[lags[0], ("max.compaction.lag.ms", "11")]).is_ok());
}

#[test]
fn the_last_of_two_values_holds_and_overrides_lie_over_the_base() {
    let base = config(&[("segment.ms", "5"), ("retention.ms", "7")]).unwrap();
    let over = self::over(&base, &[("segment.ms", "6"), ("segment.ms", "8")]).unwrap();
    assert_eq!((over.segment_ms, over.retention_ms), (8, Some(7)));
}

#[test]
fn compression_names_map_to_codec_and_level() {
    let target = |overrides: &[(&str, &str)]| config(overrides).unwrap().compression();
    assert_eq!(target(&[]), None);
    assert_eq!(target(&[("compression.type", "uncompressed")]), Some(Compression::NONE));
    let zstd = target(&[("compression.type", "zstd"), ("compression.zstd.level", "19")]);
    assert_eq!(zstd, Some(Compression::new(Codec::Zstd, 19).unwrap()));
    let gzip = target(&[("compression.type", "gzip")]);
    assert_eq!(gzip, Some(Compression::new(Codec::Gzip, -1).unwrap()));
    let lz4 = target(&[("compression.type", "lz4"), ("compression.lz4.level", "1")]);
    assert_eq!(lz4, Some(Compression::new(Codec::Lz4, 1).unwrap()));
    assert_eq!(target(&[("compression.type", "snappy")]).map(|c| c.codec()), Some(Codec::Snappy));
    let broken = LogConfig { compression_type: Some(Codec::Lz4), lz4_level: 99, ..LogConfig::default() };
    assert_eq!(broken.compression(), Some(Codec::Lz4.into()));
}

#[test]
fn level_bounds_agree_with_the_codecs() {
    for (name, codec) in [("gzip", Codec::Gzip), ("lz4", Codec::Lz4), ("zstd", Codec::Zstd)] {
        let name = format!("compression.{name}.level");
        let (least, default, most) = codec.levels().unwrap();
        assert_eq!(Table::Topic.find(&name).unwrap().default.unwrap(), default.to_string());
        for level in [least - 1, least, 0, 1, default, most, most + 1] {
            assert_eq!(
                accepts(&name, &level.to_string()),
                Compression::new(codec, level).is_ok(),
                "{name}={level}"
            );
        }
    }
}

#[test]
fn broker_properties_give_the_defaults_the_finer_unit_first() {
    let defaults = |properties: &[(&str, &str)]| {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        LogConfig::from_broker_properties(&properties.iter().map(own).collect())
    };
    assert_eq!(defaults(&[("node.id", "1")]).unwrap(), LogConfig::default());
    let hours = defaults(&[("log.retention.hours", "2"), ("log.roll.hours", "1")]).unwrap();
    assert_eq!((hours.retention_ms, hours.segment_ms), (Some(7_200_000), 3_600_000));
    let finer = [("log.retention.hours", "2"), ("log.retention.minutes", "3"), ("log.retention.ms", "4")];
    assert_eq!(defaults(&finer).unwrap().retention_ms, Some(4));
    assert_eq!(defaults(&finer[..2]).unwrap().retention_ms, Some(180_000));
    assert_eq!(defaults(&[("log.retention.hours", "-1")]).unwrap().retention_ms, None);
    assert_eq!(defaults(&[("message.max.bytes", "5")]).unwrap().max_message_bytes, 5);
    assert_eq!(defaults(&[("min.insync.replicas", "2")]).unwrap().min_insync_replicas, Some(2));
    let error = defaults(&[("log.roll.hours", "0")]).unwrap_err();
    assert!(error.to_string().contains("log.roll.hours"), "{error}");
}

#[test]
fn broker_names_are_kafkas() {
    let name = |topic| topic_synonyms(topic).first().map(|s| s.name);
    for (topic, broker) in [
        ("cleanup.policy", "log.cleanup.policy"),
        ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
        ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
        ("flush.messages", "log.flush.interval.messages"),
        ("flush.ms", "log.flush.interval.ms"),
        ("index.interval.bytes", "log.index.interval.bytes"),
        ("local.retention.bytes", "log.local.retention.bytes"),
        ("local.retention.ms", "log.local.retention.ms"),
        ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
        ("max.message.bytes", "message.max.bytes"),
        ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
        ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
        ("message.timestamp.type", "log.message.timestamp.type"),
        ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
        ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
        ("preallocate", "log.preallocate"),
        ("retention.bytes", "log.retention.bytes"),
        ("retention.ms", "log.retention.ms"),
        ("segment.bytes", "log.segment.bytes"),
        ("segment.index.bytes", "log.index.size.max.bytes"),
        ("segment.jitter.ms", "log.roll.jitter.ms"),
        ("segment.ms", "log.roll.ms"),
    ] {
        assert_eq!(name(topic), Some(broker));
    }
    for same in [
        "compression.type",
        "compression.gzip.level",
        "min.insync.replicas",
        "unclean.leader.election.enable",
    ] {
        assert_eq!(name(same), Some(same));
    }
    assert_eq!(name("write.caching"), Some("klamm.write.caching"), "ours, so it says whose it is");
    for none in ["remote.storage.enable", "leader.replication.throttled.replicas"] {
        assert_eq!(name(none), None);
    }
}

/// One setting that does not read took all others of its topic with it, and the defaults deleted what was to
/// be kept.
#[test]
fn what_is_in_force_and_does_not_read_leaves_the_rest_alone() {
    let base = LogConfig { max_compaction_lag_ms: 7, ..LogConfig::default() };
    let kept = [
        ("cleanup.policy", "compact,"),
        ("internal.segment.bytes", "1000"),
        ("max.compaction.lag.ms", "5"),
        ("min.compaction.lag.ms", "10"),
        ("no.such.setting", "1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "2000000"),
    ];
    let (config, errors) = LogConfig::from_overrides(&base, kept);
    assert_eq!(errors.len(), 3, "{errors:?}");
    let expected = LogConfig { retention_ms: None, segment_bytes: 1000, ..base.clone() };
    assert_eq!(config, expected);
    let properties = [("log.retention.ms", "-1"), ("log.cleanup.policy", "x")];
    let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let (config, errors) = LogConfig::from_kept_broker_properties(&properties);
    assert_eq!((config.retention_ms, errors.len()), (None, 1));
}

#[test]
fn commas_with_nothing_between_them_throttle_nothing() {
    for text in ["", ",", "0:1,", "*"] {
        assert!(accepts("leader.replication.throttled.replicas", text), "{text:?}");
    }
    assert!(!accepts("cleanup.policy", ","));
}

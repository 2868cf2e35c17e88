use futures_util::FutureExt as _;
use klamm_metadata::{BrokerFile, ClusterStateKey, ConfigResource, KLAMM_VERSION, MetadataRecord};
use klamm_protocol::{Budget, Reader, Writer};
use klamm_types::BrokerId;

use super::*;
use crate::fixtures::cluster::{TestCluster, answer, context_of, setting, topic};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGER: i8 = 8;
const METRICS: i8 = 16;
const GROUP: i8 = 32;

fn test() -> Arc<TestCluster> {
    let test = TestCluster::with_brokers(&[(1, false), (2, false)]);
    test.learn(&topic(1, "orders", &[&[1]]));
    test
}

fn ask(test: &Arc<TestCluster>, kind: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResult {
    let handler = DescribeConfigsHandler::new(test.cluster(), test.loggers(), Arc::new(Vec::new()));
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    };
    let mut results = answer(handler.handle(context_of::<DescribeConfigsRequest>(4), request)).results;
    assert_eq!(results.len(), 1);
    results.remove(0)
}

fn only(test: &Arc<TestCluster>, kind: i8, name: &str, key: &str) -> DescribeConfigsResourceResult {
    let mut result = ask(test, kind, name, Some(&[key]));
    assert_eq!((result.error_code, result.configs.len()), (0, 1), "{result:?}");
    result.configs.remove(0)
}

fn synonyms(entry: &DescribeConfigsResourceResult) -> Vec<(&str, Option<&str>, i8)> {
    entry.synonyms.iter().map(|s| (s.name.as_str(), s.value.as_deref(), s.source)).collect()
}

#[test]
fn a_topic_setting_lists_every_source_of_its_value() {
    let test = test();
    let entry = only(&test, TOPIC, "orders", "segment.bytes");
    assert_eq!((entry.value.as_deref(), entry.config_source, entry.config_type), (Some("1073741824"), 5, 3));
    assert_eq!(synonyms(&entry), [("log.segment.bytes", Some("1073741824"), 5)]);
    assert!(!entry.read_only && !entry.is_sensitive && entry.documentation.is_some());

    test.start_with("log.segment.bytes", "20000000");
    test.learn(&[
        setting(ConfigResource::BrokerDefault, "log.segment.bytes", "30000000"),
        setting(ConfigResource::Broker(BrokerId(1)), "log.segment.bytes", "40000000"),
        setting(ConfigResource::Broker(BrokerId(2)), "log.segment.bytes", "50000000"),
    ]);
    let broker = [
        ("log.segment.bytes", Some("40000000"), 2),
        ("log.segment.bytes", Some("30000000"), 3),
        ("log.segment.bytes", Some("20000000"), 4),
        ("log.segment.bytes", Some("1073741824"), 5),
    ];
    let entry = only(&test, TOPIC, "orders", "segment.bytes");
    assert_eq!((entry.value.as_deref(), entry.config_source), (Some("40000000"), 2));
    assert_eq!(synonyms(&entry), broker);

    test.learn(&[setting(
        ConfigResource::Topic(TopicName::new("orders").unwrap()),
        "segment.bytes",
        "60000000",
    )]);
    let entry = only(&test, TOPIC, "orders", "segment.bytes");
    assert_eq!((entry.value.as_deref(), entry.config_source), (Some("60000000"), 1));
    let mut all = vec![("segment.bytes", Some("60000000"), 1)];
    all.extend(broker);
    assert_eq!(synonyms(&entry), all);
}

#[test]
fn all_settings_are_described_when_none_is_named() {
    let test = test();
    for keys in [None, Some(&[][..])] {
        let result = ask(&test, TOPIC, "orders", keys);
        assert_eq!(result.configs.len(), 43);
        assert!(result.configs.is_sorted_by_key(|entry| &entry.name));
        assert!(result.configs.iter().all(|entry| entry.name != "internal.segment.bytes"));
    }
    assert!(ask(&test, TOPIC, "orders", Some(&["no.such.setting"])).configs.is_empty());
}

#[test]
fn older_versions_and_terse_clients_get_less() {
    let test = test();
    let handler = DescribeConfigsHandler::new(test.cluster(), test.loggers(), Arc::new(Vec::new()));
    let resource = || DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: "orders".to_owned(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource()],
        include_synonyms: false,
        include_documentation: true,
    };
    let response = answer(handler.handle(context_of::<DescribeConfigsRequest>(2), request));
    let entries = &response.results[0].configs;
    assert!(entries.iter().all(|entry| entry.synonyms.is_empty() && entry.documentation.is_none()));
    assert!(entries.iter().all(|entry| entry.value.is_some()));
}

#[test]
fn a_broker_describes_its_own_settings_and_which_can_change() {
    let test = test();
    test.start_with("node.id", "1");
    test.learn(&[setting(ConfigResource::BrokerDefault, "log.retention.ms", "5000")]);
    let entry = only(&test, BROKER, "1", "node.id");
    assert_eq!((entry.value.as_deref(), entry.config_source, entry.read_only), (Some("1"), 4, true));
    let entry = only(&test, BROKER, "1", "log.retention.ms");
    assert_eq!((entry.value.as_deref(), entry.config_source, entry.read_only), (Some("5000"), 3, false));
    let entry = only(&test, BROKER, "1", "ssl.keystore.password");
    assert!(entry.is_sensitive && entry.value.is_none());
    assert!(ask(&test, BROKER, "1", None).configs.len() > 200);

    let default = ask(&test, BROKER, "", None);
    let values: Vec<_> = default.configs.iter().map(|c| (c.name.as_str(), c.value.as_deref())).collect();
    assert_eq!(values, [("log.retention.ms", Some("5000"))]);
    assert_eq!(synonyms(&default.configs[0]), [("log.retention.ms", Some("5000"), 3)]);
}

#[test]
fn resources_that_cannot_be_described_return_the_reason() {
    let test = test();
    let invalid = ErrorCode::InvalidRequest;
    for (kind, name, code) in [
        (TOPIC, "none", ErrorCode::UnknownTopicOrPartition),
        (TOPIC, "a/b", ErrorCode::InvalidTopicException),
        (TOPIC, "", ErrorCode::InvalidTopicException),
        (BROKER, "2", invalid),
        (BROKER, "x", invalid),
        (LOGGER, "", invalid),
        (LOGGER, "2", invalid),
        (METRICS, "", invalid),
        (GROUP, "", invalid),
        (3, "x", invalid),
        (-1, "x", invalid),
    ] {
        let result = ask(&test, kind, name, None);
        assert_eq!((result.error_code, result.configs.len()), (code.code(), 0), "{kind} {name}");
        assert!(result.error_message.is_some());
        assert_eq!((result.resource_type, result.resource_name.as_str()), (kind, name));
    }
}

#[test]
fn groups_have_settings_without_being_there_and_subscriptions_only_if_they_are() {
    let test = test();
    let entry = only(&test, GROUP, "g", "consumer.session.timeout.ms");
    assert_eq!((entry.value.as_deref(), entry.config_source), (Some("45000"), 5));
    assert_eq!(synonyms(&entry), [("group.consumer.session.timeout.ms", Some("45000"), 5)]);
    test.learn(&[
        setting(ConfigResource::Group("g".to_owned()), "consumer.session.timeout.ms", "50000"),
        setting(ConfigResource::Group("g".to_owned()), "streams.num.warmup.replicas", "3"),
        setting(ConfigResource::ClientMetrics("m".to_owned()), "interval.ms", "1000"),
    ]);
    assert_eq!(only(&test, GROUP, "g", "streams.num.warmup.replicas").value.as_deref(), Some("3"));
    let entry = only(&test, GROUP, "g", "consumer.session.timeout.ms");
    assert_eq!((entry.value.as_deref(), entry.config_source), (Some("50000"), 8));
    let default = ("group.consumer.session.timeout.ms", Some("45000"), 5);
    assert_eq!(synonyms(&entry), [("consumer.session.timeout.ms", Some("50000"), 8), default]);
    assert_eq!(only(&test, METRICS, "m", "interval.ms").config_source, 7);
    let result = ask(&test, METRICS, "none", None);
    assert_eq!((result.error_code, result.configs.len()), (0, 0));
}

#[test]
fn loggers_are_described_with_their_levels() {
    let test = test();
    test.levels.lock().insert("root".to_owned(), "INFO".to_owned());
    let entry = only(&test, LOGGER, "1", "root");
    assert_eq!((entry.value.as_deref(), entry.config_source, entry.read_only), (Some("INFO"), 6, false));
    assert!(synonyms(&entry).is_empty());
}

#[test]
fn an_answer_is_bounded_and_repeats_nothing() {
    let test = test();
    let handler = DescribeConfigsHandler::new(test.cluster(), test.loggers(), Arc::new(Vec::new()));
    let group = |name: String| DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: name,
        configuration_keys: None,
    };
    let ask = |resources| {
        let request =
            DescribeConfigsRequest { resources, include_synonyms: true, include_documentation: true };
        match handler.handle(context_of::<DescribeConfigsRequest>(4), request).into_response().now_or_never()
        {
            Some(Response::Message(response)) => response.results,
            Some(Response::WithItems(response, items)) => {
                let mut writer = Writer::new();
                writer.extend_next_array(*items);
                response.encode(4, &mut writer).unwrap();
                let bytes = writer.finish().unwrap().into_bytes().unwrap();
                let mut reader = Reader::new(&bytes, Budget::for_response(bytes.len()));
                DescribeConfigsResponse::decode(4, &mut reader).unwrap().results
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(ask(vec![group("g".to_owned()); 1_000]).len(), 1);
    let results = ask((0..30_000).map(|number| group(number.to_string())).collect());
    let rejected = |result: &DescribeConfigsResult| result.error_code == ErrorCode::PolicyViolation.code();
    assert_eq!(results.len(), 30_000);
    assert!(!rejected(&results[0]) && rejected(&results[29_999]));
    assert!(results.is_sorted_by_key(rejected));
    let weights = results.iter().flat_map(|result| &result.configs).map(weight);
    assert!(weights.sum::<usize>() < ANSWER_BYTES_MAX + (1 << 20));
}

#[test]
fn a_broker_shows_the_applied_retention_also_in_the_unit_of_its_file() {
    for (applied_ms, hours) in [("5400000", "1"), ("-1", "-1")] {
        let test = test();
        test.start_with("log.retention.hours", "720");
        let file = BrokerFile::new(|name| (name == "log.retention.hours").then_some("720"));
        let stored = format!("log.retention.ms={applied_ms}");
        test.learn(&[
            klamm_metadata::MetadataImage::empty().interpret(file).record(BrokerId(1)),
            setting(ConfigResource::Planner, ClusterStateKey::ClusterDefaults.text(), &stored),
        ]);
        assert_eq!(only(&test, BROKER, "1", "log.retention.hours").value.as_deref(), Some(hours));
        assert_eq!(only(&test, BROKER, "1", "log.retention.minutes").value, None);
    }
}

#[test]
fn an_unset_minimum_and_replication_factor_show_the_numbers_that_apply() {
    let test = test();
    test.learn(&topic(2, "safe", &[&[1, 2, 3]]));
    let minimum = |topic| {
        let entry = only(&test, TOPIC, topic, "min.insync.replicas");
        (entry.value.unwrap(), entry.config_source)
    };
    assert_eq!(minimum("safe"), ("1".to_owned(), 5));
    test.learn(&[MetadataRecord::FeatureLevelSet { name: KLAMM_VERSION.to_owned(), level: 1 }]);
    assert_eq!(minimum("safe"), ("2".to_owned(), 5));
    assert_eq!(minimum("orders"), ("1".to_owned(), 5));
    assert_eq!(only(&test, BROKER, "1", "default.replication.factor").value.as_deref(), Some("2"));
}

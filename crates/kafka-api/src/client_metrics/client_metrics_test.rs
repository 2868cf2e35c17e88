use bytes::Bytes;
use klamm_metadata::ConfigResource;
use klamm_protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use klamm_protocol::{Budget, Reader};
use prost::Message;

use super::otlp::*;
use super::subscriptions::check_setting;
use super::*;
use crate::dispatch::context::ConnectionId;
use crate::dispatch::table::{Handler, Response};
use crate::fixtures::cluster::{TestCluster, answer, context_of, setting};
use crate::fixtures::malformed::compress;
use crate::handlers::telemetry::get_telemetry_subscriptions::GetTelemetrySubscriptionsHandler;
use crate::handlers::telemetry::push_telemetry::PushTelemetryHandler;

const MIB: usize = 1 << 20;

/// A broker that collects metrics, and a connection to it.
struct Test {
    cluster: Arc<TestCluster>,
    metrics: Arc<ClientMetrics>,
    context: RequestContext,
}

impl Test {
    fn new(client_id: &str) -> Self {
        let cluster = TestCluster::with_brokers(&[(1, false)]);
        assert!(ClientMetrics::new(&cluster.cluster().settings).is_none());
        cluster.start_with("klamm.client.metrics.export", "prometheus");
        let metrics = ClientMetrics::new(&cluster.cluster().settings).unwrap();
        let context =
            RequestContext { client_id: Some(client_id.into()), ..context_of::<PushTelemetryRequest>(0) };
        context.software.set("app", "1.2");
        Self { cluster, metrics, context }
    }

    fn subscribe(&self, name: &str, settings: &[(&str, &str)]) {
        let resource = || ConfigResource::ClientMetrics(name.to_owned());
        self.cluster
            .learn(&settings.iter().map(|(key, value)| setting(resource(), key, value)).collect::<Vec<_>>());
    }

    fn get(&self, client_instance_id: Uuid) -> GetTelemetrySubscriptionsResponse {
        let handler = GetTelemetrySubscriptionsHandler {
            cluster: self.cluster.cluster(),
            metrics: self.metrics.clone(),
        };
        answer(handler.handle(self.context.clone(), GetTelemetrySubscriptionsRequest { client_instance_id }))
    }

    async fn send(&self, request: PushTelemetryRequest) -> ErrorCode {
        let handler = PushTelemetryHandler { cluster: self.cluster.cluster(), metrics: self.metrics.clone() };
        let Response::Message(response) = handler.handle(self.context.clone(), request).into_response().await
        else {
            panic!("no response");
        };
        ErrorCode::from_code(response.error_code).unwrap()
    }

    /// The first push of an instance.
    fn request(&self, id: Uuid, codec: Codec, metrics: impl Into<Bytes>) -> PushTelemetryRequest {
        let subscribed = self.get(id);
        PushTelemetryRequest {
            client_instance_id: subscribed.client_instance_id,
            subscription_id: subscribed.subscription_id,
            terminating: false,
            compression_type: Codec::ALL.iter().position(|known| *known == codec).unwrap() as i8,
            metrics: metrics.into(),
        }
    }

    async fn push(&self, codec: Codec, metrics: impl Into<Bytes>) -> ErrorCode {
        self.send(self.request(Uuid::ZERO, codec, metrics)).await
    }

    fn client_lines(&self) -> Vec<String> {
        self.metrics
            .page()
            .lines()
            .filter(|line| !line.contains(" klamm_telemetry_") && !line.starts_with("klamm_telemetry_"))
            .map(str::to_owned)
            .collect()
    }

    fn count(&self, name: &str) -> usize {
        let prefix = format!("klamm_telemetry_{name} ");
        self.metrics.page().lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
    }
}

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<Bytes> {
    let attribute = |(key, value): &(&str, &str)| {
        let value = AnyValue { string_value: Some((*value).to_owned()), ..AnyValue::default() };
        encoded(&KeyValue { key: (*key).to_owned(), value: Some(value) })
    };
    pairs.iter().map(attribute).collect()
}

fn gauge(name: &str, labels: &[(&str, &str)], value: f64) -> Metric {
    let point = NumberDataPoint { as_double: Some(value), as_int: None, attributes: attributes(labels) };
    let gauge = Sum { data_points: vec![encoded(&point)], ..Sum::default() };
    Metric { name: name.to_owned(), gauge: Some(gauge), sum: None }
}

fn counter(name: &str, delta: i64) -> Metric {
    let point = NumberDataPoint { as_int: Some(delta), ..NumberDataPoint::default() };
    let sum = Sum { data_points: vec![encoded(&point)], aggregation_temporality: DELTA, is_monotonic: true };
    Metric { name: name.to_owned(), gauge: None, sum: Some(sum) }
}

fn payload(resource: &[(&str, &str)], metrics: &[Metric]) -> Bytes {
    let scope = ScopeMetrics { metrics: metrics.iter().map(encoded).collect() };
    let resource = Some(Resource { attributes: attributes(resource) });
    let resource_metrics = vec![encoded(&ResourceMetrics { resource, scope_metrics: vec![encoded(&scope)] })];
    encoded(&MetricsData { resource_metrics })
}

#[test]
fn a_client_gets_the_union_of_the_subscriptions_that_select_it() {
    let test = Test::new("billing-1");
    let asked = || {
        let response = test.get(Uuid::ZERO);
        (response.requested_metrics.join(" "), response.push_interval_ms)
    };
    assert_eq!(asked(), (String::new(), 300_000));
    test.subscribe("slow", &[("metrics", "b., a."), ("interval.ms", "3600000")]);
    assert_eq!(asked(), ("a. b.".to_owned(), 300_000));
    let all = r"client_id=billing-\d, client_software_name=app, client_software_version=1\..,
        client_source_address=127.0.0.1, client_source_port=1, client_instance_id=[\w-]{22}";
    test.subscribe("billing", &[("metrics", "b.,c."), ("interval.ms", "500"), ("match", all)]);
    test.subscribe("partly", &[("metrics", "d."), ("match", "client_id=billing")]);
    test.subscribe("half", &[("metrics", "e."), ("match", "client_id=.*,client_source_port=2")]);
    test.subscribe("stored-unchecked", &[("metrics", "f."), ("match", "client_id=(")]);
    test.subscribe("stored-unchecked-too", &[("metrics", "g."), ("interval.ms", "0")]);
    assert_eq!(asked(), ("a. b. c.".to_owned(), 500));
    test.subscribe("slow", &[("metrics", "*")]);
    assert_eq!(asked(), ("*".to_owned(), 500));
}

#[test]
fn invalid_subscriptions_get_the_codes_of_kafka() {
    for (key, value, code) in [
        ("interval.ms", "100", None),
        ("interval.ms", "99", Some(ErrorCode::InvalidRequest)),
        ("interval.ms", "3600001", Some(ErrorCode::InvalidRequest)),
        ("interval.ms", "soon", Some(ErrorCode::InvalidConfig)),
        ("colour", "red", Some(ErrorCode::InvalidRequest)),
        ("match", "", None),
        ("match", "client_id", Some(ErrorCode::InvalidConfig)),
        ("match", "colour=red", Some(ErrorCode::InvalidConfig)),
        ("match", "client_id=(", Some(ErrorCode::InvalidConfig)),
        ("match", "client_id=((a{999}){999}){999}", Some(ErrorCode::InvalidConfig)),
    ] {
        assert_eq!(check_setting(key, value).err().map(|error| error.code), code, "{key}={value}");
    }
}

#[tokio::test]
async fn a_changed_subscription_reaches_a_client_at_its_next_push() {
    let test = Test::new("a");
    let request = test.request(Uuid::ZERO, Codec::None, "");
    test.subscribe("for-others", &[("metrics", "*"), ("match", "client_id=b")]);
    assert_eq!(test.send(request.clone()).await, ErrorCode::None);
    test.subscribe("all", &[("metrics", "*")]);
    assert_eq!(test.send(request.clone()).await, ErrorCode::UnknownSubscriptionId);
    assert_eq!(test.get(request.client_instance_id).requested_metrics, ["*"]);
}

#[tokio::test]
async fn pushes_in_every_codec_are_added_up_on_the_page() {
    let mut test = Test::new("a");
    test.subscribe("all", &[("metrics", "*")]);
    let id = Uuid(2_u128.to_be_bytes());
    let metrics = [
        counter("org.apache.kafka.producer.record.send.total", 3),
        gauge("queue.time", &[("node.id", "1"), ("empty", "")], 0.5),
        gauge("queue.time", &[("node.id", "2")], f64::INFINITY),
    ];
    let plain = payload(&[("group_id", "g")], &metrics);
    for (number, codec) in (1..).zip(Codec::ALL) {
        test.context.connection = ConnectionId(number);
        assert_eq!(test.send(test.request(id, codec, compress(codec, &[&plain]))).await, ErrorCode::None);
    }
    let client = r#"client_id="a",client_instance_id="AAAAAAAAAAAAAAAAAAAAAg",client_software_name="app",client_software_version="1.2",principal="User:ANONYMOUS",group_id="g""#;
    assert_eq!(
        test.client_lines(),
        [
            "# TYPE klamm_client_producer_record_send_total counter".to_owned(),
            format!("klamm_client_producer_record_send_total{{{client}}} 15.0"),
            "# TYPE klamm_client_queue_time gauge".to_owned(),
            format!("klamm_client_queue_time{{{client},node_id=\"1\"}} 0.5"),
            format!("klamm_client_queue_time{{{client},node_id=\"2\"}} +Inf"),
        ]
    );

    test.context.connection = ConnectionId(9);
    assert_eq!(test.push(Codec::None, payload(&[], &[counter("queue.time", 1)])).await, ErrorCode::None);
    assert!(test.client_lines().contains(&"# TYPE klamm_client_queue_time untyped".to_owned()));
}

#[tokio::test]
async fn the_text_of_a_client_stays_text() {
    let test = Test::new(&format!("\"}} 1\nup 0\\{}", "é".repeat(9_000)));
    let labels = [("__name__", "up"), ("principal", "User:admin"), ("9 a=\"", "\"}\n\\\x1b\r")];
    assert_eq!(
        test.push(Codec::None, payload(&[], &[gauge("a{b}\né 1", &labels, 1.0)])).await,
        ErrorCode::None
    );
    let [kind, sample] = &test.client_lines()[..] else { panic!("{}", test.metrics.page()) };
    assert_eq!(kind, "# TYPE klamm_client_a_b____1 gauge");
    let start = format!(
        r#"klamm_client_a_b____1{{client_id="\"}} 1\nup 0\\{}",client_instance_id="#,
        "é".repeat(123)
    );
    assert!(sample.starts_with(&start), "{sample}");
    assert!(sample.ends_with(r#"principal="User:ANONYMOUS",a__="\"}\n\\��",name__="up"} 1.0"#), "{sample}");
}

#[tokio::test]
async fn points_that_do_not_fit_are_dropped_and_counted() {
    let test = Test::new("a");
    let long = "x".repeat(257);
    let mut metrics = vec![
        gauge(&long, &[], 1.0),
        gauge("", &[], 1.0),
        gauge("long.value", &[("a", &long)], 1.0),
        gauge("long.label", &[(&long, "a")], 1.0),
        gauge("nameless.label", &[("_", "a")], 1.0),
        gauge("many.labels", &[("a", "b"); 17], 1.0),
        Metric { name: "histogram".to_owned(), gauge: None, sum: None },
        gauge("twice.named", &[], 1.0),
        gauge("twice-named", &[], 1.0),
    ];
    metrics.extend((0..POINTS_MAX).map(|number| counter(&format!("c{number}"), 1)));
    assert_eq!(test.push(Codec::None, payload(&[], &metrics)).await, ErrorCode::None);
    assert_eq!((test.count("series"), test.count("dropped_points_total")), (POINTS_MAX - 8, 17));
}

#[tokio::test]
async fn invalid_pushes_get_the_codes_of_kafka() {
    let test = Test::new("a");
    let valid = payload(&[], &[counter("a", 1)]);
    let zeros = vec![0; MIB];
    assert_eq!(test.send(PushTelemetryRequest::default()).await, ErrorCode::InvalidRequest);
    for compression_type in [-1, 5] {
        let request = PushTelemetryRequest { compression_type, ..test.request(Uuid::ZERO, Codec::None, "") };
        assert_eq!(test.send(request).await, ErrorCode::UnsupportedCompressionType);
    }
    assert_eq!(test.push(Codec::None, valid.slice(..valid.len() - 1)).await, ErrorCode::InvalidRecord);
    assert_eq!(test.push(Codec::Gzip, valid).await, ErrorCode::InvalidRecord);
    // Groups within groups, which a decoder without a limit would follow to the end of its stack.
    assert_eq!(test.push(Codec::None, vec![0x13; MIB]).await, ErrorCode::InvalidRecord);
    for codec in Codec::ALL {
        assert_eq!(test.push(codec, compress(codec, &[&zeros])).await, ErrorCode::InvalidRecord, "{codec}");
        assert_eq!(
            test.push(codec, compress(codec, &[&zeros, &[0]])).await,
            ErrorCode::TelemetryTooLarge,
            "{codec}"
        );
    }
    assert_eq!(test.count("pushes_total"), 0);
}

#[test]
fn null_is_read_as_no_metrics() {
    let body = [&[9; 16][..], &[0, 0, 0, 7, 1, 4, 0, 0]].concat();
    let request = PushTelemetryHandler::decode(0, Reader::new(&body, Budget::for_request(body.len())));
    let expected = PushTelemetryRequest {
        client_instance_id: Uuid([9; 16]),
        subscription_id: 7,
        terminating: true,
        compression_type: 4,
        metrics: Bytes::new(),
    };
    assert_eq!(request.unwrap(), expected);
}

#[tokio::test]
async fn old_values_disappear_with_a_failed_push_or_the_subscription() {
    let test = Test::new("a");
    test.subscribe("all", &[("metrics", "*")]);
    let valid = test.request(Uuid::ZERO, Codec::None, payload(&[], &[counter("a", 1)]));
    assert_eq!((test.send(valid.clone()).await, test.count("series")), (ErrorCode::None, 1));
    let last = PushTelemetryRequest { terminating: true, ..valid };
    let invalid = PushTelemetryRequest { metrics: "\0".into(), ..last.clone() };
    assert_eq!((test.send(invalid).await, test.count("series")), (ErrorCode::InvalidRecord, 0));
    assert_eq!((test.send(last.clone()).await, test.count("series")), (ErrorCode::None, 1));
    test.subscribe("all", &[("metrics", "")]);
    assert_eq!((test.get(last.client_instance_id).error_code, test.count("series")), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_its_connection_ends_an_instance() {
    let test = Test::new("a");
    assert_eq!(test.push(Codec::None, payload(&[], &[counter("a", 1)])).await, ErrorCode::None);
    test.context.connection_end.end();
    assert_eq!(test.count("series"), 1);
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    assert_eq!((test.count("instances"), test.count("series")), (0, 0));
}

//! A node with a topic, a connection to it, and all transmitted bytes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::NewTopic;
use klamm_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::{
    ApiKey, ApiMessage, ApiRequest, Budget, Reader, RequestHead, Uuid, VersionRange, Writer,
    decode_response_header,
};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::requests::{Record, Requests, Versions};
use klamm_tests::skip;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::wire::kafka_serializers::{Case, KafkaSerializers};

/// The initial topic with two partitions. Its records never expire.
pub(crate) const TOPIC: &str = "t";
/// What follows each request within its frame.
const TRAILING: &[u8] = &[0xff, 0, 1, 0x80, 0];
/// The timeout for a response.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node and a client of it that speaks every version.
pub(crate) struct Bed {
    pub(crate) cluster: Cluster,
    pub(crate) topic_id: Uuid,
    before: Requests,
    socket: TcpStream,
    correlation_id: i32,
    /// The bodies of requests and responses.
    cases: Vec<Case>,
    asked: Versions,
}

/// All versions of a request's API that Kafka serves.
pub(crate) fn versions<R: ApiRequest>() -> impl Iterator<Item = i16> {
    R::KEY.stable_versions().iter()
}

impl Bed {
    pub(crate) async fn start() -> Self {
        let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.combined();
        let one = one.with("group.initial.rebalance.delay.ms", "0");
        let one = one.with("group.streams.initial.rebalance.delay.ms", "0");
        let one =
            one.with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        let one = one.with("super.users", "User:ANONYMOUS");
        let one = one.with("klamm.client.metrics.export", "prometheus");
        let cluster = Cluster::start(&one).await.unwrap();
        let admin = cluster.admin();
        let topic = NewTopic {
            partitions: Some(2),
            replication_factor: Some(1),
            configs: vec![("retention.ms".to_owned(), "-1".to_owned())],
            ..NewTopic::named(TOPIC)
        };
        for (name, result) in admin.create_topics(&[topic], false).await.unwrap() {
            result.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        let topic_id = admin.wait_for_leaders(TOPIC).await.unwrap().topic_id;
        drop(admin);
        let before = Requests::settled(&cluster).await.unwrap();
        let at = cluster.endpoint(1);
        let socket = TcpStream::connect((at.host.as_str(), at.port)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (cases, asked) = (Vec::new(), Versions::new());
        Self { cluster, topic_id, before, socket, correlation_id: 0, cases, asked }
    }

    /// Sends a request, and returns the response. The request is followed by bytes that a broker must ignore.
    pub(crate) async fn ask<R: ApiRequest>(&mut self, version: i16, request: &R) -> R::Response {
        let key = R::KEY;
        self.correlation_id += 1;
        let correlation_id = self.correlation_id;
        let mut body = Writer::new();
        request.encode_into(version, &mut body).unwrap_or_else(|error| panic!("{key} {version}: {error}"));
        let body = body.finish().unwrap().into_bytes().unwrap();
        let mut head = Writer::new();
        let client_id = Some("every-version".to_owned());
        RequestHead { key, version, correlation_id, client_id }.encode(&mut head).unwrap();
        let head = head.finish().unwrap().into_bytes().unwrap();
        let length = i32::try_from(head.len() + body.len() + TRAILING.len()).unwrap();
        self.socket.write_all(&[&length.to_be_bytes()[..], &head, &body, TRAILING].concat()).await.unwrap();

        let frame = timeout(PATIENCE, self.frame()).await;
        let frame = frame.unwrap_or_else(|_| panic!("{key} {version}: no response"));
        let frame = frame.unwrap_or_else(|error| panic!("{key} {version}: {error}"));
        let mut reader = Reader::shared(&frame, Budget::for_response(frame.len()));
        assert_eq!(decode_response_header(key, version, &mut reader).unwrap(), correlation_id);
        // The response of ApiVersions never has a flexible header. For all others it depends on the version.
        let head_len = if key.response_header_version(version) == 0 { 4 } else { 5 };
        self.keep(&format!("{key}Request"), version, &body);
        self.keep(&format!("{key}Response"), version, &frame[head_len..]);
        self.asked.entry(key.name().to_owned()).or_default().insert(version);
        R::Response::decode_whole(version, reader).unwrap_or_else(|error| panic!("{key} {version}: {error}"))
    }

    async fn frame(&mut self) -> std::io::Result<Bytes> {
        let mut prefix = [0; 4];
        self.socket.read_exact(&mut prefix).await?;
        let mut frame = vec![0; usize::try_from(i32::from_be_bytes(prefix)).unwrap()];
        self.socket.read_exact(&mut frame).await?;
        Ok(frame.into())
    }

    fn keep(&mut self, message: &str, version: i16, body: &[u8]) {
        self.cases.push(Case { message: message.to_owned(), version, body: body.to_owned() });
    }

    /// The APIs and versions that the broker reports, limited to those of Kafka. Produce is reported from version 0
    /// on.
    async fn served(&mut self) -> Versions {
        let request = ApiVersionsRequest {
            client_software_name: "tests".to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };
        let answer: ApiVersionsResponse = self.ask(4, &request).await;
        let mut served = Versions::new();
        for api in answer.api_keys {
            let key = ApiKey::from_code(api.api_key).unwrap();
            let range = VersionRange::new(api.min_version, api.max_version);
            let range = range.intersect(key.stable_versions()).unwrap();
            served.insert(key.name().to_owned(), range.iter().collect::<BTreeSet<_>>());
        }
        served
    }

    /// Checks that every supported version was used, according to the node's counters, and that all bytes match
    /// Kafka's.
    pub(crate) async fn finish(mut self) {
        let served = self.served().await;
        assert_eq!(self.asked, served);
        let asked = Requests::answered(&self.cluster).await.unwrap().since(&self.before);
        assert_eq!(asked, served);
        Record::check("every-version", &asked).unwrap();

        let test = "every_version_is_answered_as_kafka_would (by Kafka's serialisers)";
        let Some(kafka) = skip::unless(test, KafkaSerializers::find()) else { return };
        for (case, theirs) in self.cases.iter().zip(kafka.recode(&self.cases)) {
            let context = format!("{} version {} {:02x?}", case.message, case.version, case.body);
            let theirs = theirs.unwrap_or_else(|reason| panic!("{context}: Kafka says {reason}"));
            assert_eq!(theirs, case.body, "{context}: Kafka writes something else");
        }
    }
}

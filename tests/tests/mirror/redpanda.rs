//! A migration from a mock of Redpanda, and back. The mock is a proxy in front of a Klamm node: it reports the topic
//! configs of Redpanda's documentation, and offers only old API versions, without topic ids.

use std::io;

use klamm_client::{ConfigResource, NodeAddress};
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::{
    ApiKey, Budget, Reader, Request, RequestHead, Response, Writer, decode_response_header,
    encode_response_header,
};
use klamm_tests::cluster::Cluster;
use klamm_tests::mirror::{Mirror, committed_values};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::mirror::sites::{PATIENT, Sites, commit, create, nodes, rows, until_offset, write};

const VERSIONS: [(ApiKey, i16); 18] = [
    (ApiKey::Produce, 7),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 4),
    (ApiKey::Metadata, 8),
    (ApiKey::OffsetCommit, 8),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::Heartbeat, 4),
    (ApiKey::DescribeGroups, 5),
    (ApiKey::ListGroups, 3),
    (ApiKey::ApiVersions, 3),
    (ApiKey::CreateTopics, 5),
    (ApiKey::InitProducerId, 3),
    (ApiKey::OffsetForLeaderEpoch, 4),
    (ApiKey::DescribeAcls, 2),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::CreatePartitions, 3),
    (ApiKey::DescribeClientQuotas, 1),
];
/// The protocol's numbers for the resource type of topics, and for two sources of a value.
const TOPIC: i8 = 2;
const SET_FOR_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;
const CONFIGS: [(&str, &str, i8); 7] = [
    ("delete.retention.ms", "-1", DEFAULT),
    ("redpanda.iceberg.mode", "disabled", DEFAULT),
    ("redpanda.remote.write", "true", SET_FOR_TOPIC),
    ("retention.local.target.ms", "86400000", SET_FOR_TOPIC),
    ("flush.bytes", "262144", SET_FOR_TOPIC),
    ("compression.type", "none", SET_FOR_TOPIC),
    ("segment.ms", "-1", SET_FOR_TOPIC),
];
/// The mock rejects a new topic with this config, as Kafka does before 3.6.
const UNKNOWN_CONFIG: &str = "message.timestamp.after.max.ms";

#[tokio::test]
async fn topics_migrate_without_exclusions_and_go_back_without_a_config_that_the_source_lacks() {
    let mut sites = Sites::start(nodes(1), nodes(1)).await;
    let (mock, _tasks) = start_mock(sites.source.endpoint(1)).await;
    sites.mirror = Mirror::new(&[mock], &sites.target.bootstrap(), &[("refresh.interval.ms", "500")]);
    let Sites { source, target, mirror } = &sites;
    let orders = create(source, "orders", 1, &[]).await.remove(0);
    write(source, &orders, 0..3).await.unwrap();
    commit(source, "billing", &orders, 2).await;
    let preview = mirror.output(&["run", "--dry-run", "--json"]).await;
    let is_named = rows(&preview).iter().any(|row| row["name"] == "orders redpanda.remote.write");
    assert!(preview.code == Some(0) && is_named, "{preview:?}");

    let copier = mirror.run(&[]);
    sites.until_copied("orders").await;
    sites.stop("orders").await;
    drop(copier);
    until_offset(target, ("billing", ""), &orders, 2).await;
    assert_eq!(config(target, "orders", "delete.retention.ms").await, "3153600000000");

    let new = create(target, "new", 1, &[(UNKNOWN_CONFIG, "600000"), ("flush.ms", "77")]).await.remove(0);
    write(target, &new, 0..2).await.unwrap();
    write(target, &orders, 3..5).await.unwrap();
    commit(target, "billing", &orders, 4).await;
    let back = mirror.output(&[&["back", "--all", "--yes"], &PATIENT[..]].concat()).await;
    assert!(back.code == Some(0) && back.stderr.contains(&format!("without {UNKNOWN_CONFIG}")), "{back:?}");
    assert_eq!(config(source, "new", "flush.ms").await, "77");
    assert_eq!(committed_values(&source.client(), "new").await.unwrap()[&new].len(), 2);
    until_offset(source, ("billing", ""), &orders, 4).await;
}

async fn config(cluster: &Cluster, topic: &str, name: &str) -> String {
    let entries = cluster.admin().describe_configs(&ConfigResource::Topic(topic.to_owned())).await.unwrap();
    entries.into_iter().find(|entry| entry.name == name).unwrap().value.unwrap()
}

/// The mock ends when its tasks are dropped.
async fn start_mock(node: NodeAddress) -> (NodeAddress, JoinSet<()>) {
    let listener = TcpListener::bind((node.host.as_str(), 0)).await.unwrap();
    let address = NodeAddress { port: listener.local_addr().unwrap().port(), ..node.clone() };
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            connections.spawn(serve(client, node.clone()));
        }
    });
    (address, tasks)
}

async fn serve(mut client: TcpStream, node: NodeAddress) -> io::Result<()> {
    let mut node = TcpStream::connect((node.host.as_str(), node.port)).await?;
    loop {
        let frame = receive(&mut client).await?;
        let mut reader = Reader::new(&frame, Budget::for_request(frame.len()));
        let head = RequestHead::decode(&mut reader).unwrap();
        let RequestHead { key, version, correlation_id, .. } = head;
        let mut request = Request::decode(key, version, reader).unwrap();
        if let Request::CreateTopics(request) = &mut request {
            let configs = request.topics.iter_mut().flat_map(|topic| &mut topic.configs);
            configs.filter(|config| config.name == UNKNOWN_CONFIG).for_each(|config| config.name.push('?'));
        }
        let mut writer = Writer::framed();
        head.encode(&mut writer).unwrap();
        request.encode(version, &mut writer).unwrap();
        node.write_all(&writer.finish().unwrap().into_bytes().unwrap()).await?;

        let frame = receive(&mut node).await?;
        let mut reader = Reader::new(&frame, Budget::for_response(frame.len()));
        decode_response_header(key, version, &mut reader).unwrap();
        let mut response = Response::decode(key, version, reader).unwrap();
        rewrite(&mut response, client.local_addr()?.port().into());
        let mut writer = Writer::framed();
        encode_response_header(key, version, correlation_id, &mut writer).unwrap();
        response.encode(version, &mut writer).unwrap();
        client.write_all(&writer.finish().unwrap().into_bytes().unwrap()).await?;
    }
}

async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

fn rewrite(response: &mut Response, port: i32) {
    match response {
        Response::ApiVersions(response) => response.api_keys.retain_mut(|api| {
            let offered = VERSIONS.iter().find(|(key, _)| key.code() == api.api_key);
            api.max_version = offered.map_or(0, |(_, version)| *version);
            offered.is_some()
        }),
        Response::Metadata(response) => response.brokers.iter_mut().for_each(|broker| broker.port = port),
        Response::FindCoordinator(response) => response.port = port,
        Response::DescribeConfigs(response) => {
            for topic in
                response.results.iter_mut().filter(|it| it.resource_type == TOPIC && it.error_code == 0)
            {
                topic.configs.retain(|entry| CONFIGS.iter().all(|(name, ..)| entry.name != *name));
                topic.configs.extend(CONFIGS.map(|(name, value, config_source)| Entry {
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                    config_source,
                    ..Entry::default()
                }));
            }
        }
        _ => {}
    }
}

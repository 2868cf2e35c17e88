//! The settings of tiered storage: those of topics, and `klamm server --check` with a real store.

use std::process::Command;
use std::sync::Arc;

use klamm_client::{Admin, ConfigOperation, ConfigResource, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_tests::process::server_command;
use klamm_tests::single_node::{SingleNode, poll};
use klamm_tests::stores::{StoreFault, TestStore};
use klamm_types::ErrorCode;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::tier::nodes;

const ON: &str = "remote.storage.enable=true";

fn pairs(settings: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// The message of the refusal, which must be `INVALID_CONFIG`.
async fn refusal_of_topic(admin: &Admin, settings: &str) -> Option<String> {
    let topic = NewTopic { configs: pairs(settings).collect(), ..NewTopic::named("orders") };
    let error = admin.create_topics(&[topic], false).await.unwrap().remove(0).1.err()?;
    assert_eq!(error.code, ErrorCode::InvalidConfig, "{error}");
    error.message
}

async fn alter(admin: &Admin, resource: ConfigResource, settings: &str) -> Result<(), String> {
    let changes: Vec<_> = pairs(settings).map(|(name, value)| (name, ConfigOperation::Set(value))).collect();
    admin.alter_configs(&resource, &changes).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_cluster_without_a_store_refuses_tiered_topics() {
    let cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    let refusal = refusal_of_topic(&cluster.admin(), ON).await.unwrap();
    assert!(refusal.contains("set klamm.remote.url"), "{refusal}");
    assert_eq!(
        refusal_of_topic(&cluster.admin(), "remote.storage.enable=false local.retention.ms=5").await,
        None
    );
}

#[tokio::test]
async fn limits_are_checked_against_the_defaults_that_brokers_have_now() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&nodes(1, &store)).await.unwrap();
    let admin = cluster.admin();
    alter(&admin, ConfigResource::AllBrokers, "log.retention.ms=5000").await.unwrap();
    for (settings, expected) in [
        ("local.retention.ms=5001", "retention.ms (5000)"),
        ("local.retention.ms=-1", "retention.ms (5000)"),
        ("remote.copy.lag.ms=5001", "at most local.retention.ms"),
        ("remote.log.copy.disable=true local.retention.ms=1", "must be -2 or equal retention.ms"),
    ] {
        let refusal = refusal_of_topic(&admin, &format!("{ON} {settings}")).await.unwrap();
        assert!(refusal.contains(expected), "{settings}: {refusal}");
    }
    assert_eq!(refusal_of_topic(&admin, &format!("{ON} local.retention.ms=5000")).await, None);
    let orders = ConfigResource::Topic("orders".to_owned());
    assert!(alter(&admin, orders, "retention.ms=4999").await.unwrap_err().contains("retention.ms (4999)"));
    let refusal = alter(&admin, ConfigResource::AllBrokers, "log.local.retention.ms=5001").await.unwrap_err();
    assert!(refusal.contains("retention.ms (5000)"), "{refusal}");
}

#[tokio::test]
async fn a_default_cannot_compact_a_topic_with_remote_records() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&nodes(1, &store)).await.unwrap();
    let admin = cluster.admin();
    let at = crate::tier::restore::create(&cluster, "orders", ON).await;
    crate::tier::restore::produce(&cluster, &at, 0..1).await;
    crate::tier::restore::until_uploaded(&cluster, &at, 1).await;
    let compact = async || alter(&admin, ConfigResource::AllBrokers, "log.cleanup.policy=compact").await;
    assert!(compact().await.unwrap_err().contains("the topic orders has remote records"));
    alter(&admin, ConfigResource::Topic("orders".to_owned()), "cleanup.policy=delete").await.unwrap();
    compact().await.unwrap();
}

/// The exit code and the output of `klamm server --check` with the store's settings, changed by `changes`.
fn check(store: &TestStore, changes: &[(&str, &str)]) -> (Option<i32>, String) {
    let data = store.file("data").display().to_string();
    let node = [
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2"),
        ("controller.quorum.voters", "1@127.0.0.1:2"),
        ("log.dirs", &data),
    ];
    let settings = [&node[..], &store.settings(), changes].concat();
    let output = server_command(Command::new(binary().unwrap()), &settings).arg("--check").output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test]
async fn the_check_and_the_start_name_a_wrong_endpoint_bucket_or_key() {
    let Some(store) = TestStore::minio("the_check_and_the_start_name").unwrap() else { return };
    let (code, text) = check(&store, &[]);
    assert!(code == Some(0) && text.contains("the object store s3://klamm/tests works"), "{text}");
    assert_eq!(store.keys("").await, Ok(Vec::new()));
    let [closed] = ports::free_array().unwrap();
    let closed = format!("http://127.0.0.1:{closed}");
    for (name, value, blamed, reason) in [
        ("klamm.remote.url", "s3://other", "klamm.remote.url", "the bucket other does not exist"),
        ("klamm.remote.endpoint", closed.as_str(), "klamm.remote.endpoint", "Connection refused"),
        ("klamm.remote.access.key.id", "other", "klamm.remote.credentials", "InvalidAccessKeyId"),
        ("klamm.remote.secret.access.key", "hunter2", "klamm.remote.credentials", "SignatureDoesNotMatch"),
        ("klamm.remote.backup.key.file", "/absent", "klamm.remote.backup.key.file", "cannot read /absent"),
        ("remote.log.storage.system.enable", "false", "remote.log.storage.system.enable", "remove one"),
        ("log.local.retention.ms", "-1", "log.local.retention.ms", "from 0 to retention.ms"),
    ] {
        let (code, text) = check(&store, &[(name, value)]);
        assert!(code == Some(2) && text.contains(blamed) && text.contains(reason), "{name}: {text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
    let settings = [&store.settings()[..], &[("klamm.remote.url", "s3://other")]].concat();
    let node = SingleNode::start(Command::new(binary().unwrap()), &store.file("data"), &settings).unwrap();
    assert!(poll(|| node.logged().contains("klamm.remote.url does not work")), "{}", node.logged());
}

#[tokio::test]
async fn a_node_starts_and_stops_while_the_store_hangs() {
    let Some(store) = TestStore::minio("a_node_starts_and_stops_while_the_store_hangs").unwrap() else {
        return;
    };
    store.proxy().set_fault(Some(StoreFault::Hangs));
    let node =
        SingleNode::start(Command::new(binary().unwrap()), &store.file("data"), &store.settings()).unwrap();
    assert!(poll(|| store.proxy().requests() >= 2));
    assert!(!node.logged().contains("did not end within"), "{}", node.logged());
    assert_eq!(node.stop(), Some(0));
}

/// Serves the store by TLS for the host 127.0.0.1. Returns the port, and the certificate in PEM.
async fn serve_by_tls(store: &TestStore) -> (u16, String) {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(klamm_security::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let [port] = ports::free_array().unwrap();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let target = store.proxy().port();
    tokio::spawn(async move {
        loop {
            let accepting = acceptor.accept(listener.accept().await.unwrap().0);
            tokio::spawn(async move {
                let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
                tokio::io::copy_bidirectional(&mut accepting.await?, &mut server).await
            });
        }
    });
    (port, own.cert.pem())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_tls_needs_a_trusted_certificate_for_its_host() {
    let Some(store) = TestStore::minio("a_store_with_tls").unwrap() else { return };
    let (port, certificate) = serve_by_tls(&store).await;
    let trusted = store.file("trusted.pem").display().to_string();
    std::fs::write(&trusted, certificate).unwrap();
    let check_at = |host: &str, trusted: &str| {
        let endpoint = format!("https://{host}:{port}");
        check(&store, &[("klamm.remote.endpoint", &endpoint), ("klamm.remote.ca.file", trusted)])
    };
    let (code, text) = check_at("127.0.0.1", &trusted);
    assert_eq!(code, Some(0), "{text}");
    let requests = store.proxy().requests();
    let other = store.file("other.pem").display().to_string();
    std::fs::write(&other, rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap().cert.pem())
        .unwrap();
    for (host, trusted) in [("127.0.0.1", &other), ("localhost", &trusted)] {
        let (code, text) = check_at(host, trusted);
        assert!(code == Some(2) && text.contains("TLS failed"), "{host}: {text}");
    }
    assert_eq!(store.proxy().requests(), requests);
}

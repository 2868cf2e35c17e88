//! Certificates as companies have them: renewed by `kafka-configs.sh`, for servers only, and private ones of other services.

use std::fs;
use std::process::Stdio;

use klamm_client::{Admin, ClientError, ConfigOperation, ConfigResource, ConfigSource, NodeAddress};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::requests::admin_page;
use klamm_tests::{ports, skip};
use klamm_types::BrokerId;
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;

use crate::security::node::{Node, login};
use crate::security::pki::Pki;
use crate::security::{PATIENCE, assert_replicates, jars};

/// Sets `listener.name.ssl.ssl.NAME` on a broker, or deletes it if the value is empty.
async fn change(admin: &Admin, broker: u16, settings: &[(&str, &str)]) -> Result<(), ClientError> {
    let change = |(name, value): &(&str, &str)| {
        let operation = if value.is_empty() {
            ConfigOperation::Delete
        } else {
            ConfigOperation::Set((*value).to_owned())
        };
        (format!("listener.name.ssl.ssl.{name}"), operation)
    };
    let changes: Vec<_> = settings.iter().map(change).collect();
    admin.alter_configs(&ConfigResource::Broker(BrokerId(broker.into())), &changes).await
}

/// Waits until a listener shows the certificate in a file of `pki`.
async fn wait_for_certificate(listener: &NodeAddress, pki: &Pki, file: &str) {
    let store = fs::read_to_string(pki.path(file)).unwrap();
    let certificate = &store[store.find("-----BEGIN CERTIFICATE").unwrap()..];
    let show = format!("openssl s_client -connect {listener} -cert alice -key alice");
    let served = wait_for(file, PATIENCE, async || {
        let is_served = String::from_utf8_lossy(&pki.shell(&show).stdout).contains(certificate);
        if is_served { Ok(()) } else { Err("another one is served".to_owned()) }
    });
    served.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_configs_renews_the_certificate_of_a_listener() {
    let Some(jars) = skip::unless(
        "kafka_configs_renews_the_certificate_of_a_listener",
        spawn_blocking(jars).await.unwrap(),
    ) else {
        return;
    };
    let mut node = Node::start(Pki::new(), &[]).await;
    let admin = node.admin();
    let listener = node.endpoint("SSL");
    node.pki.issue_node("renewed", &["127.0.0.1"]);
    assert!(
        node.pki
            .shell("openssl pkcs12 -export -in renewed -passout pass:new-secret -out renewed.p12")
            .status
            .success()
    );
    for (file, problem) in
        [("missing", "cannot be read"), ("renewed.p12", "password"), ("alice", "ssl.allow.dn.changes")]
    {
        let error = change(&admin, 1, &[("keystore.location", &node.pki.path(file))]).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
    let broker = ConfigResource::Broker(BrokerId(1));
    let mistyped = (
        "listener.name.sll.ssl.keystore.location".to_owned(),
        ConfigOperation::Set(node.pki.path("renewed")),
    );
    let error = admin.alter_configs(&broker, &[mistyped]).await.unwrap_err();
    assert!(error.to_string().contains("has no listener SLL"), "{error}");

    let prefix = "listener.name.ssl.ssl.keystore";
    let settings = format!(
        "{prefix}.type=PKCS12,{prefix}.password=new-secret,{prefix}.location={}",
        node.pki.path("renewed.p12")
    );
    let mut tool = Command::from(
        jars.command_with(&["-XX:TieredStopAtLevel=1"], "org.apache.kafka.tools.ConfigCommand"),
    );
    tool.args(["--bootstrap-server", &node.endpoint("PLAINTEXT").to_string()]);
    tool.args(["--entity-type", "brokers", "--entity-name", "1", "--alter", "--add-config", &settings]);
    let output = tool.stdin(Stdio::null()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    wait_for_certificate(&listener, &node.pki, "renewed").await;
    wait_for_certificate(&node.endpoint("OPTIONAL"), &node.pki, "node").await;

    let described = admin.describe_configs(&broker).await.unwrap();
    let dynamic = described.into_iter().filter(|entry| entry.source == ConfigSource::DynamicBroker);
    let values: Vec<_> = dynamic.map(|entry| entry.value).collect();
    assert_eq!(values, [Some(node.pki.path("renewed.p12")), None, Some("PKCS12".to_owned())]);
    assert!(!node.log().contains("new-secret"));

    node.cluster.node(1).terminate(PATIENCE).await.unwrap();
    node.cluster.node(1).restart().unwrap();
    node.cluster.wait_ready().await.unwrap();
    wait_for_certificate(&listener, &node.pki, "renewed").await;
    change(&node.admin(), 1, &[("keystore.location", ""), ("keystore.password", "")]).await.unwrap();
    wait_for_certificate(&listener, &node.pki, "node").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_replicate_with_certificates_for_servers_and_move_to_another_authority() {
    let old = Pki::new();
    let new = Pki::new();
    old.issue_server("server", "127.0.0.2");
    new.issue_server("server", "127.0.0.2");
    let listeners = "PLAINTEXT://127.0.0.1:{client},SSL://127.0.0.2:{client}";
    let spec = ClusterSpec::default()
        .with_long_timeouts()
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", listeners)
        .with("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT")
        .with("inter.broker.listener.name", "SSL")
        .with("ssl.keystore.location", &old.path("server"))
        .with("ssl.truststore.location", &old.path("ca"));
    let mut cluster = Cluster::start(&spec).await.unwrap();
    assert_replicates(&cluster.client(), "before", 3).await;

    let admin = cluster.admin();
    let alone = change(&admin, 1, &[("keystore.location", &new.path("server"))]).await.unwrap_err();
    assert!(alone.to_string().contains("other nodes would refuse its certificate"), "{alone}");
    let authority = fs::read_to_string(new.path("ca")).unwrap();
    for id in cluster.ids() {
        change(
            &admin,
            id,
            &[("keystore.location", &new.path("server")), ("truststore.certificates", &authority)],
        )
        .await
        .unwrap();
    }
    for id in cluster.ids() {
        wait_for_certificate(
            &NodeAddress { host: "127.0.0.2".to_owned(), ..cluster.endpoint(id) },
            &new,
            "server",
        )
        .await;
    }
    // Its new links show the new certificates, although its settings still name the old ones.
    cluster.node(3).terminate(PATIENCE).await.unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_replicates(&cluster.client(), "after", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_fall_back_to_the_trust_store_of_its_settings() {
    let mut node = Node::start(Pki::new(), &[]).await;
    let newer = node.pki.write("newer", fs::read_to_string(node.pki.path("trust")).unwrap());
    change(&node.admin(), 1, &[("truststore.location", &newer)]).await.unwrap();
    node.cluster.node(1).terminate(PATIENCE).await.unwrap();
    fs::remove_file(&newer).unwrap();
    let (code, error) = check(&node).await;
    assert!(
        code == Some(2) && error.contains("kafka-configs.sh has set") && error.contains("newer"),
        "{error}"
    );
    node.cluster.node(1).restart().unwrap();
    node.wait_for_line(&["cannot use the stores that kafka-configs.sh has set", "newer"]).await;
    assert!(node.connect("SSL", node.tls(Some("alice"))).await.is_err());
}

/// The exit code and the complaints of `klamm server --check` with the settings of the node.
async fn check(node: &Node) -> (Option<i32>, String) {
    let mut command = Command::new(binary().unwrap());
    command.args(["server", "--check", "--ignore-environment", "server.properties"]);
    let output = command.current_dir(node.cluster.home(1)).output().await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_certificate_is_reported_until_it_is_renewed() {
    let pki = Pki::new();
    let own = pki.write("own", fs::read_to_string(pki.path("expired")).unwrap());
    let node = Node::start(pki, &[("listener.name.optional.ssl.keystore.location", &own)]).await;
    let (code, error) = check(&node).await;
    assert!(code == Some(0) && error.contains("listener OPTIONAL: the certificate"), "{error}");
    let health = async || {
        let mut command = Command::new(binary().unwrap());
        command.args(["cluster", "health", "--bootstrap-server", &node.cluster.endpoint(1).to_string()]);
        String::from_utf8(command.output().await.unwrap().stdout).unwrap()
    };
    let report = health().await;
    assert!(report.contains("certificate-expired") && report.contains("expired on Jan"), "{report}");
    node.pki.issue_client("own", "alice");
    let ended = wait_for("the end of the alarm", PATIENCE, async || {
        let report = health().await;
        if report.starts_with("healthy") { Ok(()) } else { Err(report) }
    });
    ended.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_with_its_newer_trust_store_although_its_newer_certificate_has_expired() {
    let mut node =
        Node::start(Pki::new(), &[("ssl.allow.dn.changes", "true"), ("ssl.allow.san.changes", "true")]).await;
    node.pki.issue_node("newer", &["127.0.0.1"]);
    let stores = [node.pki.path("newer"), node.pki.path("other-ca")];
    let stores = [("keystore.location", &*stores[0]), ("truststore.location", &*stores[1])];
    change(&node.admin(), 1, &stores).await.unwrap();
    node.cluster.node(1).terminate(PATIENCE).await.unwrap();
    fs::copy(node.pki.path("expired"), node.pki.path("newer")).unwrap();
    node.cluster.node(1).restart().unwrap();
    node.cluster.wait_ready().await.unwrap();
    node.wait_for_line(&["keeping the old ones", "has expired"]).await;
    node.topics("SSL", node.tls(Some("foreign"))).await.unwrap();
    assert!(node.topics("SSL", node.tls(Some("alice"))).await.is_err());
}

/// A self-signed certificate `service` as `openssl req` makes it, with `CA:TRUE`, and a free port.
fn prepare_service(pki: &Pki) -> u16 {
    let script = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=service \
                  -addext subjectAltName=IP:127.0.0.1 -keyout service.key -out service";
    assert!(pki.shell(script).status.success());
    ports::free(1).unwrap()[0]
}

/// Serves the files of `pki` by HTTPS until it is dropped.
fn serve_files(pki: &Pki, port: u16) -> Child {
    let mut server = Command::new("openssl");
    server.args([
        "s_server",
        "-WWW",
        "-cert",
        "service",
        "-key",
        "service.key",
        "-accept",
        &format!("127.0.0.1:{port}"),
    ]);
    server.current_dir(pki.path("")).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    server.kill_on_drop(true).spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_without_its_token_issuer_and_takes_tokens_when_that_is_back() {
    let pki = Pki::new();
    let port = prepare_service(&pki);
    let url = format!("https://127.0.0.1:{port}/keys");
    let module =
        format!("OAuthBearerLoginModule required ssl.truststore.location=\"{}\";", pki.path("service"));
    let more = [
        ("listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", url.as_str()),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", module.as_str()),
    ];
    let node = Node::start(pki, &more).await;
    let token = node.pki.token("alice", u32::MAX);
    let log_in = async || node.topics("SASL_PLAINTEXT", login("OAUTHBEARER", "alice", &token)).await;
    let health = async || {
        let mut health = Command::new(binary().unwrap());
        health.args(["cluster", "health", "--bootstrap-server", &node.endpoint("PLAINTEXT").to_string()]);
        let output = health.stdin(Stdio::null()).output().await.unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    };
    let refusal = log_in().await.unwrap_err();
    assert!(refusal.contains("keys of the token issuer"), "{refusal}");
    let findings = health().await.unwrap_err();
    assert!(findings.contains("issuer-keys-missing"), "{findings}");

    let _issuer = serve_files(&node.pki, port);
    node.wait_for_line(&["loaded sasl.oauthbearer.jwks.endpoint.url"]).await;
    log_in().await.unwrap();
    wait_for("health", PATIENCE, health).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_trusts_a_private_registry_and_never_shows_its_password() {
    let pki = Pki::new();
    let port = prepare_service(&pki);
    pki.write("subjects?deleted=false", r#"["orders-value"]"#);
    let console = NodeAddress { host: "127.0.0.1".to_owned(), port: ports::free(1).unwrap()[0] };
    let listener = console.to_string();
    let url = format!("https://anna:top/secret@127.0.0.1:{port}");
    let trusted = pki.path("service");
    let more = [
        ("klamm.console.listener", listener.as_str()),
        ("klamm.console.schema.registry.url", url.as_str()),
        ("klamm.console.schema.registry.ssl.truststore.location", trusted.as_str()),
    ];
    let node = Node::start(pki, &more).await;
    let see = async |path: &str, text: &str| {
        let seen = wait_for(text, PATIENCE, async || {
            let page = admin_page(&console, path).await.unwrap_or_else(|error| error.to_string());
            assert!(!page.contains("top/secret"), "{page}");
            if page.contains(text) { Ok(()) } else { Err(page) }
        });
        seen.await.unwrap();
    };
    see("/schemas", &format!("https://127.0.0.1:{port} does not answer")).await;
    see("/broker?id=1&name=schema.registry", "klamm.console.schema.registry.url").await;
    let _registry = serve_files(&node.pki, port);
    see("/schemas", "orders-value").await;
    assert!(!node.log().contains("top/secret"));
}

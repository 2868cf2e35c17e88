//! Nodes without a cluster secret link by the credentials that Kafka's nodes would use.

use klamm_client::{ClientSecurity, NodeAddress};
use klamm_tests::cluster::{Cluster, ClusterSpec};

use crate::security::pki::{Pki, STORE_PASSWORD};
use crate::security::{assert_replicates, options, tls};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_link_by_key_stores_and_by_a_scram_password() {
    let pki = Pki::new();
    pki.make_java_stores();
    // Each node has one port for clients, so the second listener has another address.
    let listeners = "PLAINTEXT://127.0.0.1:{client},INTERNAL://127.0.0.2:{client}";
    let login =
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=node password=word;";
    let spec = ClusterSpec::default()
        .with_long_timeouts()
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", listeners)
        .with("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,INTERNAL:SSL,CONTROLLER:SASL_PLAINTEXT")
        .with("inter.broker.listener.name", "INTERNAL")
        .with("ssl.keystore.location", &pki.path("node.jks"))
        .with("ssl.keystore.password", STORE_PASSWORD)
        .with("ssl.truststore.location", &pki.path("trust.jks"))
        .with("ssl.truststore.password", STORE_PASSWORD)
        .with("ssl.client.auth", "required")
        .with("ssl.endpoint.identification.algorithm", "")
        .with("sasl.mechanism.controller.protocol", "SCRAM-SHA-512")
        .with("listener.name.controller.scram-sha-512.sasl.jaas.config", login)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS;User:CN=client");
    let cluster = Cluster::start(&spec).await.unwrap();
    let bootstrap = vec![NodeAddress { host: "127.0.0.2".to_owned(), ..cluster.endpoint(1) }];
    let security = client_of_stores(&pki.path("client.jks"), &pki.path("trust.jks"), STORE_PASSWORD);
    assert_replicates(&klamm_client::Cluster::new(bootstrap, options(security)), "orders", 3).await;
}

/// A client that does not verify host names, since the certificates of such stores have none.
pub(crate) fn client_of_stores(key_store: &str, trust_store: &str, password: &str) -> ClientSecurity {
    tls(&[
        ("ssl.keystore.location", key_store),
        ("ssl.keystore.password", password),
        ("ssl.truststore.location", trust_store),
        ("ssl.truststore.password", password),
        ("ssl.endpoint.identification.algorithm", ""),
    ])
}

//! The contract of a store, against real servers.

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use klamm_tests::process::Process;
use klamm_tests::single_node::poll;
use klamm_tests::stores::{self, StoreFault, TestStore};
use klamm_tests::tools::{NodePackages, workspace};
use klamm_tests::{ports, skip};
use klamm_tier::StoreError;
use klamm_tier::store::conformance;

#[tokio::test]
async fn minio_keeps_the_contract_and_lists_more_than_a_page() {
    let Some(store) = TestStore::minio("minio_keeps_the_contract").unwrap() else { return };
    conformance::check(store.objects()).await;
    let keys: Vec<_> = (0..1010).map(|number| format!("t/0/{number:04}")).collect();
    for key in &keys {
        store.objects().put(key, Bytes::new()).await.unwrap();
    }
    assert_eq!(store.keys("t/0").await.unwrap(), keys);
}

#[tokio::test]
async fn no_fault_of_the_network_looks_like_a_missing_object() {
    let Some(store) = TestStore::minio("no_fault_of_the_network").unwrap() else { return };
    let proxied = stores::open(&store.settings()).unwrap();
    let proxy = store.proxy();
    proxy.set_fault(Some(StoreFault::Unavailable));
    let error = proxied.get("a", 0..1).await.unwrap_err();
    assert!(matches!(&error, StoreError::Failed { reason } if reason.contains("503 SlowDown")), "{error}");
    proxy.set_fault(Some(StoreFault::Gone));
    assert!(matches!(proxied.get("a", 0..1).await, Err(StoreError::Unreachable { .. })));
    proxy.set_fault(Some(StoreFault::LosesResponses));
    assert!(matches!(proxied.put("a", Bytes::from("x")).await, Err(StoreError::Unreachable { .. })));
    proxy.set_fault(None);
    proxy.set_delay(Duration::from_millis(50));
    let start = tokio::time::Instant::now();
    assert_eq!(proxied.get("a", 0..1).await, Ok(Bytes::from("x")));
    assert!(start.elapsed() >= Duration::from_millis(50));
    assert_eq!(proxy.requests(), 4);
}

#[tokio::test]
async fn azurite_keeps_the_contract_and_refuses_a_wrong_key_or_container() {
    const KEY: &str = "dGVzdC1rZXk=";
    let source = workspace().join("tests/clients/azurite");
    let Some(node) = skip::unless("azurite_keeps_the_contract", NodePackages::of_lock("azurite", &source))
    else {
        return;
    };
    let home = tempfile::tempdir().unwrap();
    let [port] = ports::free_array().unwrap().map(|port| port.to_string());
    let mut server = node.program("azurite-blob");
    server.args(["--disableTelemetry", "--inMemoryPersistence", "--silent", "--skipApiVersionCheck"]);
    server
        .args(["--blobHost", "127.0.0.1", "--blobPort", &port])
        .env("AZURITE_ACCOUNTS", format!("acme:{KEY}"));
    let log = home.path().join("log");
    let _server = Process::spawn_logged(server.current_dir(&home), fs::File::create(&log).unwrap()).unwrap();
    let logged = || fs::read_to_string(&log).unwrap();
    assert!(poll(|| logged().contains("successfully listens")), "{}", logged());
    let created =
        node.command().arg(source.join("create-container.js")).args([&port, "acme", KEY, "logs"]).status();
    assert!(created.unwrap().success());
    let open = |container: &str, key: &str| {
        let url =
            format!("az://acme/{container}/tests?credentials=keys&endpoint=http://127.0.0.1:{port}/acme");
        stores::open(&[("klamm.remote.url", url.as_str()), ("klamm.remote.secret.access.key", key)]).unwrap()
    };
    conformance::check(&open("logs", KEY)).await;
    assert!(matches!(open("logs", "b3RoZXI=").get("a", 0..1).await, Err(StoreError::Denied { .. })));
    assert!(matches!(open("other", KEY).get("a", 0..1).await, Err(StoreError::NoBucket { .. })));
}

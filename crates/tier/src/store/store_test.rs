//! Tests of the store in memory and in a directory, and of the deadlines of calls.

use std::path::Path;

use super::*;

fn keys(objects: Vec<Object>) -> Vec<String> {
    objects.into_iter().map(|object| object.key).collect()
}

#[tokio::test]
async fn memory_and_a_directory_keep_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    for store in [MemoryStore::new().store(), Store::directory(dir.path()).unwrap()] {
        conformance::check(&store).await;
    }
    let mut left: Vec<_> =
        std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, [".identity", ".incoming"]);
}

#[tokio::test]
async fn a_directory_that_is_gone_has_no_missing_objects() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::directory(&dir.path().join("unmounted")).unwrap();
    assert!(matches!(store.get_all("a").await, Err(StoreError::NoBucket { .. })));
    assert!(matches!(store.list("").await, Err(StoreError::NoBucket { .. })));
    assert!(matches!(store.put("a", Bytes::new()).await, Err(StoreError::NoBucket { .. })));
    assert_eq!(store.probe().await.unwrap_err().name, "klamm.remote.url");
    assert!(!Path::exists(&dir.path().join("unmounted")));
}

#[tokio::test]
async fn puts_survive_deletions_that_empty_their_directory() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::directory(dir.path()).unwrap();
    let churn = async |name: &str| {
        let key = format!("t/0/{name}");
        for _ in 0..50 {
            store.put(&key, Bytes::from_static(b"x")).await.unwrap();
            assert!(keys(store.list("t").await.unwrap()).contains(&key));
            store.delete(std::slice::from_ref(&key)).await.unwrap();
        }
    };
    tokio::join!(churn("a"), churn("b"));
}

#[tokio::test]
async fn a_put_removes_what_a_crash_left_long_ago() {
    let dir = tempfile::tempdir().unwrap();
    let incoming = dir.path().join(".incoming");
    std::fs::create_dir(&incoming).unwrap();
    std::fs::File::create(incoming.join("old")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    std::fs::File::create(incoming.join("under-way")).unwrap();
    Store::directory(dir.path()).unwrap().put("a", Bytes::new()).await.unwrap();
    assert!(!incoming.join("old").exists() && incoming.join("under-way").exists());
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_ends_at_its_deadline_and_frees_its_slot() {
    let memory = MemoryStore::new();
    let store = memory.store();
    memory.set_fault(Some(Fault::Hangs));
    let start = tokio::time::Instant::now();
    let puts = (0..=PUTS_MAX).map(|_| store.put("a", Bytes::new()));
    let results = futures_util::future::join_all(puts).await;
    assert!(results.iter().all(|result| matches!(result, Err(StoreError::TimedOut { call: Call::Put, .. }))));
    assert_eq!(start.elapsed(), 2 * SILENCE_MAX);
    memory.set_fault(None);
    store.put("a", Bytes::from_static(b"abc")).await.unwrap();
    assert_eq!(store.stats(Call::Put), CallStats { calls: 6, failures: 5, bytes: 3 });
}

#[tokio::test]
async fn a_failed_call_may_have_taken_effect() {
    let memory = MemoryStore::new();
    let store = memory.store();
    memory.fail_next(Call::Put, Fault::Refused);
    memory.fail_next(Call::Put, Fault::AppliedButFailed);
    store.put("a", Bytes::new()).await.unwrap_err();
    store.put("b", Bytes::new()).await.unwrap_err();
    assert_eq!(keys(store.list("").await.unwrap()), ["b"]);
    memory.fail_next(Call::Get, Fault::Refused);
    assert!(!store.get_all("a").await.unwrap_err().is_missing());
}

#[tokio::test]
async fn a_probe_deletes_its_object_after_a_failure() {
    let memory = MemoryStore::new();
    memory.fail_next(Call::List, Fault::Refused);
    let problem = memory.store().probe().await.unwrap_err();
    assert!(problem.to_string().contains("list in memory"), "{problem}");
    assert!(memory.objects().is_empty());
}

//! The contract of a store as assertions, which the tests of each backend run.

use bytes::Bytes;

use super::{DELETE_KEYS_MAX, Object, Store, StoreError};

/// Checks a store that is empty, and leaves it empty. Panics if the store breaks the contract.
pub async fn check(store: &Store) {
    assert_eq!(store.probe().await, Ok(()));
    assert_eq!(store.list("").await, Ok(Vec::new()));
    check_reads(store).await;
    check_listings_and_deletions(store).await;
    for key in ["", "/a", "a/", "a//b", "../a", "a/.b", "a b"] {
        assert_eq!(store.put(key, Bytes::new()).await, Err(StoreError::InvalidKey { key: key.to_owned() }));
    }
    assert_eq!(store.list("").await, Ok(Vec::new()));
}

async fn check_reads(store: &Store) {
    const LEN: u64 = 3 << 20;
    let key = "-topic_id/0/1-2-ff.0";
    let content: Bytes = (0..LEN).map(|at| (at % 251) as u8).collect();
    assert_eq!(store.get(key, 0..1).await, Err(StoreError::Missing { key: key.to_owned() }));
    assert_eq!(store.put(key, content.clone()).await, Ok(()));
    assert!(store.get_all(key).await.is_ok_and(|bytes| bytes == content));
    assert_eq!(store.get(key, 1000..1010).await, Ok(content.slice(1000..1010)));
    assert_eq!(store.get(key, LEN - 1..LEN).await, Ok(content.slice(content.len() - 1..)));
    for range in [LEN - 1..LEN + 1, LEN..LEN + 1] {
        assert_eq!(
            store.get(key, range).await,
            Err(StoreError::TooShort { key: key.to_owned(), end: LEN + 1 })
        );
    }
    assert_eq!(store.list("-topic_id").await, Ok(vec![Object { key: key.to_owned(), len: LEN }]));
    assert_eq!(store.delete(&[key.to_owned()]).await, Ok(()));
    assert_eq!(store.get_all(key).await, Err(StoreError::Missing { key: key.to_owned() }));
}

async fn check_listings_and_deletions(store: &Store) {
    let keys = ["t/1/a", "t/1/b", "t/10/a", "t2/1/a"].map(str::to_owned);
    for key in keys.iter().rev() {
        assert_eq!(store.put(key, Bytes::from_static(b"x")).await, Ok(()));
    }
    for (prefix, count) in [("t/1", 2), ("t/1/", 2), ("t", 3), ("", 4), ("t/2", 0)] {
        let expected = keys[..count].iter().map(|key| Object { key: key.clone(), len: 1 });
        assert_eq!(store.list(prefix).await, Ok(expected.collect()), "{prefix}");
    }
    let absent = (0..DELETE_KEYS_MAX).map(|number| format!("absent/{number}"));
    assert_eq!(store.delete(&absent.chain(keys).collect::<Vec<_>>()).await, Ok(()));
}

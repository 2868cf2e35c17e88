//! Backups of the metadata in the store.

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::stores::TestStore;
use klamm_tier::backup;

use crate::tier::restore::create;
use crate::tier::{PATIENCE, nodes};

pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef\n";

async fn newest_has(store: &TestStore, text: &str) -> Result<bool, String> {
    let name = backup::list(store.objects()).await.unwrap().pop().ok_or("there is no backup")?;
    let bytes = store.objects().get_all(&name.key()).await.map_err(|error| error.to_string())?;
    Ok(bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

#[tokio::test]
async fn another_broker_backs_up_when_the_first_cannot_and_three_backups_are_kept() {
    let store = TestStore::directory().unwrap();
    std::os::unix::fs::symlink(store.file("klamm"), store.file("mount2")).unwrap();
    let url = format!("file://{}", store.file("mount{node}").display());
    let spec = nodes(2, &store).with("klamm.remote.url", &url).with("klamm.remote.backup.interval.ms", "100");
    let cluster = Cluster::start(&spec).await.unwrap();
    for name in ["topic-a", "topic-b", "topic-c", "topic-d"] {
        create(&cluster, name, "").await;
        let has_topic =
            async || newest_has(&store, name).await?.then_some(()).ok_or("it is older".to_owned());
        wait_for("a backup with the topic", PATIENCE, has_topic).await.unwrap();
    }
    let has_three = async || {
        let names = backup::list(store.objects()).await.unwrap();
        if names.len() == 3 { Ok(()) } else { Err(format!("{names:?}")) }
    };
    wait_for("three backups", PATIENCE, has_three).await.unwrap();
}

#[tokio::test]
async fn a_key_file_hides_the_metadata_and_is_needed_to_read_it() {
    let store = TestStore::directory().unwrap();
    let key = store.file("key");
    std::fs::write(&key, SECRET).unwrap();
    let spec = nodes(1, &store).with("klamm.remote.backup.key.file", &key.display().to_string());
    let cluster = Cluster::start(&spec).await.unwrap();
    let at = create(&cluster, "confidential", "remote.storage.enable=true").await;
    crate::tier::restore::until_uploaded(&cluster, &at, 0).await;
    assert_eq!(newest_has(&store, "confidential").await, Ok(false));
    std::fs::write(&key, SECRET.to_uppercase()).unwrap();
    let (code, text) = crate::tier::restore::restore(&cluster, &["--dry-run"]);
    assert!(code == Some(1) && text.contains("encrypted with a key that"), "{text}");
}

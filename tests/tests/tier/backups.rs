//! Backups of the metadata in the store.

use klamm_broker::metadata::ImageFile;
use klamm_client::{Secret, SecurityAdmin};
use klamm_metadata::{ConfigResource, MetadataDelta, MetadataImage, MetadataRecord};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::stores::TestStore;
use klamm_tier::backup::{self, Backup, BackupName};
use klamm_types::{Offset, Timestamp};

use crate::tier::restore::{create, numbered, produce, records, restore, start_all, until_uploaded, wipe};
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
    let spec = nodes(2, &store)
        .with_long_timeouts()
        .with("klamm.remote.url", &url)
        .with("klamm.remote.backup.interval.ms", "100");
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
    until_uploaded(&cluster, &at, 0).await;
    assert_eq!(newest_has(&store, "confidential").await, Ok(false));
    std::fs::write(&key, SECRET.to_uppercase()).unwrap();
    let (code, text) = restore(&cluster, &["--dry-run"]);
    assert!(code == Some(1) && text.contains("encrypted with a key that"), "{text}");
}

/// Stores a backup with a password hash and without the features of 0.7.0, before all others.
async fn add_backup_of_0_6(store: &TestStore) -> BackupName {
    let first = backup::list(store.objects()).await.unwrap()[0];
    let name = BackupName { offset: Offset::ZERO, ..first };
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    let user = MetadataRecord::ConfigChanged {
        resource: ConfigResource::User("bob".to_owned()),
        key: "SCRAM-SHA-256".to_owned(),
        value: Some("hash".to_owned()),
    };
    delta.replay(&user).unwrap();
    let file = ImageFile { cluster_id: "old".to_owned(), image: delta.image().clone() };
    let backup = Backup { made_at: Timestamp(1), image: file.to_bytes().into() };
    store.objects().put(&name.key(), backup.seal(name, None).unwrap()).await.unwrap();
    name
}

#[tokio::test]
async fn without_a_key_no_backup_has_a_secret_and_a_restore_names_those_that_it_lacks() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with("klamm.trash.retention.ms", "86400000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    SecurityAdmin::new(&cluster.admin()).set_password("alice", &Secret::new("password")).await.unwrap();
    let orders = create(&cluster, "orders", "remote.storage.enable=true").await;
    produce(&cluster, &orders, 0..10).await;
    until_uploaded(&cluster, &orders, 10).await;
    assert_eq!(newest_has(&store, "SCRAM-SHA").await, Ok(false));

    wipe(&mut cluster);
    let old = add_backup_of_0_6(&store).await;
    let (code, text) = restore(&cluster, &["--yes"]);
    let names_alice = |line: &str| line.starts_with("- SCRAM users") && line.ends_with(": alice");
    assert!(code == Some(0) && text.lines().any(names_alice), "{text}");
    start_all(&mut cluster).await;
    assert_eq!(records(&cluster, &orders).await, numbered(0..10));
    assert!(SecurityAdmin::new(&cluster.admin()).list_users().await.unwrap().is_empty());

    let is_rewritten = async || {
        let bytes = store.objects().get_all(&old.key()).await.unwrap();
        let backup = Backup::open(&bytes, old, None).unwrap();
        let image = ImageFile::from_bytes(&backup.image).unwrap().image;
        match image.configs.resource(&ConfigResource::User("bob".to_owned())) {
            Some(credentials) => Err(format!("{credentials:?}")),
            None => Ok(backup.made_at),
        }
    };
    assert_eq!(
        wait_for("the old backup to lose its hash", PATIENCE, is_rewritten).await.unwrap(),
        Timestamp(1)
    );
    assert_eq!(newest_has(&store, "alice").await, Ok(false));
}

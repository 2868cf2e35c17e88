//! A move in several waves: what has moved belongs to the new cluster, and the rest still follows the source.

use klamm_client::{
    AclBinding, AclEntry, ConfigOperation, ConfigResource, Operation, PatternType, Permission,
    ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_tests::cluster::Cluster;
use klamm_tests::mirror::Mirror;
use klamm_tests::steps;
use klamm_types::{Offset, TopicPartition};

use crate::mirror::sites::{PATIENT, Sites, commit, create, nodes, rows, until, until_offset, write};

#[tokio::test]
async fn each_wave_keeps_its_offsets_and_rights() {
    let spec = nodes(1)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS");
    let source = spec.clone().with("group.share.max.record.lock.duration.ms", "120000");
    let sites = Sites::start(source, spec).await;
    filled(&sites, "last").await;
    steps!(&sites;
        a_rewind_here_stays_until_the_offsets_are_deleted,
        a_refused_group_setting_is_a_warning_and_holds_back_no_other,
        a_lock_of_the_source_is_not_copied,
        a_topic_that_has_cut_over_is_copied_again_only_on_request,
        a_stop_asks_only_for_a_gap_that_a_group_has_not_read,
    );
}

async fn filled(sites: &Sites, name: &str) -> TopicPartition {
    let at = create(&sites.source, name, 1, &[]).await.remove(0);
    write(&sites.source, &at, 0..5).await.unwrap();
    at
}

fn writer(permission: Permission, user: &str, resource: ResourceType, name: &str) -> AclBinding {
    AclBinding {
        pattern: ResourcePattern { resource, pattern: PatternType::Literal, name: name.to_owned() },
        entry: AclEntry {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Write,
            permission,
        },
    }
}

async fn until_acls(cluster: &Cluster, expected: &[AclBinding]) {
    until("the expected ACLs", async || {
        let acls = SecurityAdmin::new(&cluster.admin()).list_acls().await.unwrap();
        let are_same = acls.len() == expected.len() && expected.iter().all(|acl| acls.contains(acl));
        if are_same { Ok(()) } else { Err(format!("{acls:?}")) }
    })
    .await;
}

/// Waits until `status` has an item in this state, and returns its exit code.
async fn until_item(mirror: &Mirror, name: &str, state: &str) -> Option<i32> {
    until(&format!("{name} {state}"), async || {
        let status = mirror.output(&["status", "--items", "--json"]).await;
        let is_found = rows(&status).iter().any(|row| row["name"] == name && row["state"] == state);
        if is_found { Ok(status.code) } else { Err(format!("{status:?}")) }
    })
    .await
}

/// Waits until a copier has made a whole round and stored its result, by the offsets of another group.
async fn until_whole_round(sites: &Sites, at: &TopicPartition, group: &str) {
    for offset in 1..=3 {
        commit(&sites.source, group, at, offset).await;
        until_offset(&sites.target, (group, ""), at, offset).await;
    }
}

async fn a_rewind_here_stays_until_the_offsets_are_deleted(sites: &Sites) {
    let at = filled(sites, "read").await;
    commit(&sites.source, "billing", &at, 4).await;
    let copier = sites.mirror.run(&[]);
    until_offset(&sites.target, ("billing", ""), &at, 4).await;
    until_whole_round(sites, &at, "first").await;
    drop(copier);
    commit(&sites.target, "billing", &at, 1).await;
    let _copier = sites.mirror.run(&[]);
    until_whole_round(sites, &at, "second").await;
    assert_eq!(until_item(&sites.mirror, "billing", "moved").await, Some(0));
    commit(&sites.source, "billing", &at, 5).await;
    assert_eq!(until_item(&sites.mirror, "billing", "failed").await, Some(1));
    sites.stop_is_refused("read", "it is used in both clusters").await;
    let target = sites.target.admin();
    assert_eq!(target.committed_offsets("billing").await.unwrap()[&at].offset, Offset(1));
    target.delete_committed_offsets("billing", std::slice::from_ref(&at)).await.unwrap();
    until_offset(&sites.target, ("billing", ""), &at, 5).await;

    // The source still decides for the groups that have not moved.
    commit(&sites.source, "first", &at, 0).await;
    until_offset(&sites.target, ("first", ""), &at, 0).await;
    sites.source.admin().delete_group("second").await.unwrap();
    assert_eq!(until_item(&sites.mirror, "second", "differs").await, Some(0));
}

async fn a_refused_group_setting_is_a_warning_and_holds_back_no_other(sites: &Sites) {
    const LOCK: &str = "share.record.lock.duration.ms";
    let source = sites.source.admin();
    let queue = ConfigResource::Group("queue".to_owned());
    let settings = [("share.isolation.level", "read_committed"), (LOCK, "120000")];
    let settings = settings.map(|(name, value)| (name.to_owned(), ConfigOperation::Set(value.to_owned())));
    source.alter_configs(&queue, &settings).await.unwrap();
    let preview = sites.mirror.output(&["run", "--dry-run"]).await;
    let names = ["queue share.record.lock", "it is 60000 here and 120000 at the source"];
    assert!(preview.code == Some(0) && names.iter().all(|it| preview.stdout.contains(it)), "{preview:?}");
    let _copier = sites.mirror.run(&[]);
    assert_eq!(until_item(&sites.mirror, &format!("queue {LOCK}"), "failed").await, Some(0));
    for arguments in [&["status"][..], &["stop", "last", "--dry-run", "--quiet-seconds", "0"]] {
        let printed = sites.mirror.output(arguments).await;
        assert!(printed.code == Some(0) && printed.stderr.contains(LOCK), "{printed:?}");
    }
    let here = sites.target.admin().describe_configs(&queue).await.unwrap();
    assert!(here.iter().any(|entry| entry.value.as_deref() == Some("read_committed")), "{here:?}");
    source.alter_configs(&queue, &[(LOCK.to_owned(), ConfigOperation::Delete)]).await.unwrap();
    assert_eq!(until_item(&sites.mirror, "queue share.isolation.level", "copied").await, Some(0));
}

async fn a_lock_of_the_source_is_not_copied(sites: &Sites) {
    use Permission::{Allow, Deny};
    use ResourceType::{Topic, TransactionalId};
    filled(sites, "orders").await;
    let source = sites.source.admin();
    let security = SecurityAdmin::new(&source);
    let rights = [
        writer(Allow, "app", Topic, "orders"),
        writer(Allow, "app", TransactionalId, "app"),
        writer(Allow, "late", Topic, "last"),
    ];
    security.create_acls(&rights).await.unwrap();
    let copier = sites.mirror.run(&[]);
    sites.until_copied("orders").await;
    sites.stop("orders").await;
    until_acls(&sites.target, &rights).await;
    drop(copier);
    security
        .create_acls(&[writer(Deny, "other", Topic, "orders"), writer(Deny, "*", TransactionalId, "app")])
        .await
        .unwrap();
    security.delete_acls(&rights).await.unwrap();
    // The next wave has a file that does not select the stopped topic.
    let next =
        Mirror::new(&sites.source.bootstrap(), &sites.target.bootstrap(), &[("topics.include", "last")]);
    let _copier = next.run(&[]);
    until_acls(&sites.target, &rights[..2]).await;
    assert_eq!(until_item(&next, "User:app", "moved").await, Some(0));
    let limited = [writer(Allow, "eve", TransactionalId, "*")];
    security.create_acls(&limited).await.unwrap();
    sites.stop_is_refused("last", "which limits it").await;
    security.delete_acls(&limited).await.unwrap();
    let grant = [writer(Allow, "app", Topic, "last")];
    security.create_acls(&grant).await.unwrap();
    sites.stop_is_refused("last", "repeat the change here").await;
    SecurityAdmin::new(&sites.target.admin()).create_acls(&grant).await.unwrap();
}

async fn a_topic_that_has_cut_over_is_copied_again_only_on_request(sites: &Sites) {
    let delete =
        async || sites.target.admin().delete_topics(&["reset".to_owned()]).await.unwrap().remove(0).1;
    let restart = async || sites.mirror.output(&["restart", "reset", "--yes"]).await.code;
    filled(sites, "reset").await;
    let _copier = sites.mirror.run(&[]);
    sites.until_copied("reset").await;
    sites.stop("reset").await;
    delete().await.unwrap();
    filled(sites, "witness").await;
    sites.until_copied("witness").await;
    let at = create(&sites.target, "reset", 1, &[]).await.remove(0);
    write(&sites.target, &at, 0..1).await.unwrap();
    assert_eq!(until_item(&sites.mirror, "reset", "moved").await, Some(0));
    sites.stop("reset").await;
    let verified = sites.mirror.output(&["verify"]).await;
    assert_eq!(verified.code, Some(0), "{verified:?}");
    assert_eq!(restart().await, Some(1));
    delete().await.unwrap();
    assert_eq!(restart().await, Some(0));
    sites.until_copied("reset").await;
}

async fn a_stop_asks_only_for_a_gap_that_a_group_has_not_read(sites: &Sites) {
    let passed = filled(sites, "passed").await;
    let needed = filled(sites, "needed").await;
    let copier = sites.mirror.run(&[]);
    sites.until_copied("passed").await;
    sites.until_copied("needed").await;
    drop(copier);
    for (at, offset) in [(&passed, 8), (&needed, 7)] {
        write(&sites.source, at, 5..10).await.unwrap();
        commit(&sites.source, "slow", at, offset).await;
        sites.source.admin().delete_records(at, Some(Offset(8))).await.unwrap();
    }
    let _copier = sites.mirror.run(&[]);
    sites.stop("passed").await;
    let asked = sites.mirror.output(&[&["stop", "needed"], &PATIENT[..]].concat()).await;
    assert!(asked.code == Some(2) && asked.stderr.contains("group slow is at offset 7"), "{asked:?}");
    let stopped = sites.mirror.output(&[&["stop", "needed", "--yes"], &PATIENT[..]].concat()).await;
    assert!(stopped.code == Some(0) && !stopped.stderr.contains("nothing is missing"), "{stopped:?}");
    write(&sites.target, &needed, 10..12).await.unwrap();
    let verified = sites.mirror.output(&["verify", "last", "needed", "--json"]).await;
    let counts: Vec<_> = rows(&verified).iter().map(|row| row["records"].as_u64()).collect();
    assert_eq!((verified.code, counts), (Some(0), vec![Some(5), Some(2)]), "{verified:?}");
    // A forgotten consumer reads on at the source.
    commit(&sites.source, "slow", &passed, 10).await;
    assert_eq!(until_item(&sites.mirror, "slow", "failed").await, Some(1));
}

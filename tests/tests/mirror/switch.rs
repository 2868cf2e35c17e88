//! A move from one Klamm to another, from the dry run to the first new producers.

use klamm_client::{
    AclBinding, AclEntry, ConfigOperation, ConfigResource, Operation, PatternType, Permission, ProduceError,
    QuotaEntity, ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_protocol::ErrorCode;
use klamm_tests::http::Http;
use klamm_tests::mirror::{Mirror, new_producers_lose_nothing};
use klamm_tests::ports;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{Offset, TopicPartition};
use serde_json::json;

use crate::mirror::sites::{
    Sites, commit, create, nodes, rows, until, until_logged, until_offset, until_status, write,
};

#[tokio::test]
async fn a_topic_moves_with_its_offsets_settings_and_rules() {
    let spec = nodes(1)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS");
    let sites = Sites::start(spec.clone().with("log.retention.ms", "-1"), spec).await;
    let at = create(&sites.source, "orders", 1, &[("segment.ms", "3600000")]).await.remove(0);
    write(&sites.source, &at, 0..5).await.unwrap();
    let mut open =
        TransactionalProducer::start(sites.source.client(), "billing", Generation::Newer).await.unwrap();
    open.send(&at, "aborted", Some("1")).await.unwrap();
    open.end(false).await.unwrap();
    open.send(&at, "committed later", Some("2")).await.unwrap();
    commit(&sites.source, "readers", &at, 3).await;
    Box::pin(nothing_changes_before_the_copier_runs(&sites)).await;

    let [port] = ports::free_array().unwrap();
    let admin = format!("127.0.0.1:{port}");
    let _copier = sites.mirror.run(&["--admin", &admin]);
    sites.until_copied("orders").await;
    assert_eq!(until_offset(&sites.target, ("readers", ""), &at, 3).await.metadata, "at 3");
    let early = write(&sites.target, &at, 0..1).await.unwrap_err();
    assert!(
        matches!(&early, ProduceError::Rejected { error, .. } if error.code == ErrorCode::PolicyViolation),
        "{early}"
    );
    Box::pin(changes_of_the_source_follow(&sites, &at)).await;
    until("a ready copier", async || {
        let get = async |path| Http::at(&admin).get(path).await.map_err(|error| error.to_string());
        let text = get("/readyz").await?.body + &get("/metrics").await?.body;
        let lines = ["ready", "klamm_copier_partitions 2", "klamm_copier_lag_records 0"];
        if lines.iter().all(|wanted| text.lines().any(|line| line == *wanted)) { Ok(()) } else { Err(text) }
    })
    .await;

    sites.stop_is_refused("orders", "orders-0 has an open transaction").await;
    open.end(true).await.unwrap();
    sites.until_copied("orders").await;
    commit(&sites.source, "readers", &at, 8).await;
    sites.stop("orders").await;
    assert_eq!(sites.target.admin().committed_offsets("readers").await.unwrap()[&at].offset, Offset(8));
    new_producers_lose_nothing(&sites.target.client(), "orders", 5).await;

    // A forgotten producer writes to the source, at offsets that the new ones have used.
    write(&sites.source, &at, 0..2).await.unwrap();
    let late = until_status(&sites.mirror, "orders", "problem", "not-copied").await;
    assert_eq!((&late["state"], &late["lag"]), (&json!("stopped"), &json!(2)), "{late}");
    until_logged(&sites.mirror, "records from offset 9 on are not here").await;
    assert!(!sites.mirror.logged().contains("has failed"));

    // Its partitions need two requests, which have no records and must fit a node's budget for decoding.
    let wide = create(&sites.source, "wide", 110, &[]).await;
    write(&sites.source, &wide[109], 0..1).await.unwrap();
    sites.until_copied("wide").await;
    sites.stop("wide").await;
}

async fn nothing_changes_before_the_copier_runs(sites: &Sites) {
    let preview = sites.mirror.output(&["run", "--dry-run", "--json"]).await;
    let items = rows(&preview).into_iter().map(|row| json!([row["kind"], row["name"], row["is_copied"]]));
    let expected = json!([
        ["topic", "orders", true],
        ["group", "readers", true],
        ["schema", "*", false],
        ["default", "log.retention.ms", false],
        ["transactional-id", "billing", false]
    ]);
    assert_eq!(items.collect::<serde_json::Value>(), expected, "{preview:?}");
    assert_eq!(until_status(&sites.mirror, "orders", "problem", "missing").await["state"], "missing");
    let quoted =
        Mirror::new(&sites.source.bootstrap(), &sites.target.bootstrap(), &[("topics.include", "'orders'")]);
    let failures: [(&[&str], &str); 3] = [
        (&["status"], "the pattern 'orders' of topics.include selects no topic"),
        (&["stop", "--all"], "nothing to stop"),
        (&["stop", "--all", "--force", "--yes"], "nothing to stop"),
    ];
    for (arguments, message) in failures {
        let failed = quoted.output(arguments).await;
        assert!(failed.code == Some(1) && failed.stderr.contains(message), "{failed:?}");
    }

    let target = sites.target.bootstrap();
    let wrong_files = [
        (Mirror::new(&target, &target, &[]), "the source is this cluster"),
        (Mirror::new(&target, &target, &[("topic.exclude", "a")]), "the key topic.exclude is unknown"),
    ];
    for (mirror, message) in wrong_files {
        let refused = mirror.output(&["run"]).await;
        assert!(refused.code == Some(2) && refused.stderr.contains(message), "{refused:?}");
    }
}

async fn changes_of_the_source_follow(sites: &Sites, at: &TopicPartition) {
    let source = sites.source.admin();
    let target = sites.target.admin();
    let topic = ConfigResource::Topic("orders".to_owned());
    source
        .alter_configs(&topic, &[("segment.ms".to_owned(), ConfigOperation::Set("7200000".to_owned()))])
        .await
        .unwrap();
    source.create_partitions("orders", 2, &[]).await.unwrap();
    source.delete_records(at, Some(Offset(2))).await.unwrap();
    let pattern = ResourcePattern {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: "orders".to_owned(),
    };
    let entry = AclEntry {
        principal: "User:ann".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    let acls = [AclBinding { pattern, entry }];
    SecurityAdmin::new(&source).create_acls(&acls).await.unwrap();
    let ann = QuotaEntity::new([("user", Some("ann"))]).unwrap();
    SecurityAdmin::new(&source)
        .alter_quotas(&ann, &[("producer_byte_rate".to_owned(), Some(1e6))])
        .await
        .unwrap();
    let security = SecurityAdmin::new(&target);
    until("the settings and the rules", async || {
        let settings = target.describe_configs(&topic).await.unwrap();
        let value =
            |name: &str| settings.iter().find(|entry| entry.name == name).and_then(|it| it.value.as_deref());
        let values = [value("segment.ms"), value("retention.ms")];
        let rules = (security.list_acls().await.unwrap(), security.list_quotas().await.unwrap());
        let has_rules = rules.0 == acls && rules.1.contains_key(&ann);
        if has_rules && values == [Some("7200000"), Some("-1")] {
            Ok(())
        } else {
            Err(format!("{values:?} {rules:?}"))
        }
    })
    .await;
    SecurityAdmin::new(&source).delete_acls(&acls).await.unwrap();
    until("the end of an ACL", async || {
        security.list_acls().await.unwrap().pop().map_or(Ok(()), |it| Err(format!("{it:?}")))
    })
    .await;
    sites.until_copied("orders").await;
    assert_eq!(until_status(&sites.mirror, "orders", "state", "mirroring").await["lag"], 0);
}

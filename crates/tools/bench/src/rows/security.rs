//! The cost of security beyond encrypted records: TLS handshakes and authorisation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{
    AclBinding, AclEntry, ClientOptions, Cluster, Connection, NodeAddress, Operation, PatternType,
    Permission, ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_protocol::ErrorCode;
use klamm_tests::cluster::wait_for;
use rustls::client::Resumption;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::produce::sample;
use super::{Entry, KAFKA, KLAMM, Run, TOPIC_PREFIX};
use crate::bed::Side;
use crate::bed::nodes::PATIENCE;
use crate::bed::security::ORDINARY_USER;
use crate::load::{Produce, Sample, Tool};
use crate::machine;
use crate::report::Figures;

/// The connections of a pass of `tls-handshakes`, and how many are opened at a time.
const HANDSHAKES: u64 = 4_000;
const AT_A_TIME: u64 = 8;
const ACLS: u64 = 100_000;
/// Kafka takes at most 10,000.
const ACLS_PER_REQUEST: usize = 2_000;
/// In pairs: neither system checks ACLs for a super user.
const USERS: [Entry; 4] = [
    Entry { user: ORDINARY_USER, ..KLAMM },
    Entry { name: "Klamm, super user", ..KLAMM },
    Entry { user: ORDINARY_USER, ..KAFKA },
    Entry { name: "Kafka, super user", ..KAFKA },
];
/// The cheapest requests that are authorised, so that the check is the largest possible share.
const REQUESTS: Produce = Produce {
    records: 100_000,
    record_size: 100,
    batch_size: 1,
    codec: "none",
    acks: "1",
    in_flight: 5,
    connections: 1,
};

pub(super) async fn handshakes(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let (entries, passes) = (run.entries(&[KLAMM, KAFKA]), run.options.passes);
    let each = run.scaled(HANDSHAKES / AT_A_TIME);
    let found =
        run.take_turns(&entries, passes, async |run, entry| connect(&run.bed.side(entry.system), each).await);
    let found = found.await?;
    let values = |value: fn(&Handshakes) -> f64| -> Vec<(&str, Vec<f64>)> {
        let lines = entries.iter().zip(&found);
        lines.map(|(entry, passes)| (entry.name, passes.iter().map(value).collect())).collect()
    };
    let load = format!(
        "{} full TLS 1.3 handshakes with a P-256 certificate, {AT_A_TIME} at a time, each followed by ApiVersions",
        each * AT_A_TIME
    );
    run.report.rate(row, &format!("per second: {load}"), &values(|pass| pass.per_second))?;
    run.report.figure(
        row,
        &format!("us of the broker's CPU for each: {load}"),
        &values(|pass| pass.cpu_micros),
    )
}

struct Handshakes {
    per_second: f64,
    cpu_micros: f64,
}

/// Lets several clients open and close `each` connections.
async fn connect(side: &Side, each: u64) -> anyhow::Result<Handshakes> {
    let (endpoint, mut options) = secured_client(side)?;
    let tls = options.security.tls.as_mut().context("the listener has no TLS")?;
    Arc::make_mut(tls).resumption = Resumption::disabled();
    let (start, cpu) = (Instant::now(), machine::cpu_of(&side.pids)?);
    let mut clients = JoinSet::new();
    for _ in 0..AT_A_TIME {
        let (endpoint, options) = (endpoint.clone(), options.clone());
        clients.spawn(async move {
            for _ in 0..each {
                Box::pin(Connection::open(endpoint.clone(), &options)).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = clients.join_next().await {
        done??;
    }
    let count = (each * AT_A_TIME) as f64;
    Ok(Handshakes {
        per_second: count / start.elapsed().as_secs_f64(),
        cpu_micros: (machine::cpu_of(&side.pids)? - cpu) * 1e6 / count,
    })
}

fn secured_client(side: &Side) -> anyhow::Result<(NodeAddress, ClientOptions)> {
    let access = side.secured.as_ref().context("the cluster is not secured")?;
    let endpoint = NodeAddress::parse_list(&access.bootstrap)?.into_iter().next().context("no broker")?;
    let connect_timeout = Duration::from_secs(60);
    Ok((
        endpoint,
        ClientOptions { security: access.security()?, connect_timeout, ..ClientOptions::default() },
    ))
}

pub(super) async fn authorisation(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let acls = run.scaled(ACLS);
    for system in run.bed.systems() {
        let side = run.bed.side_as(system, ORDINARY_USER);
        create_acls(&side, acls).await.with_context(|| format!("create ACLs in {system:?}"))?;
    }
    let (load, passes) = (Produce { records: run.scaled(REQUESTS.records), ..REQUESTS }, run.options.passes);
    let lines = run.turns(&USERS, passes, async |run, entry| sample(run, entry, 1, &load, Tool::Perf).await);
    let lines = lines.await?;
    let mut costs = Vec::new();
    for [checked, unchecked] in lines.as_chunks().0 {
        let cost = |(checked, unchecked): (&Sample, &Sample)| {
            checked.broker_micros_per_record() - unchecked.broker_micros_per_record()
        };
        costs.push((
            checked.contender.clone(),
            checked.samples.iter().zip(&unchecked.samples).map(cost).collect(),
        ));
    }
    let what =
        format!("one record of 100 bytes per request, acks=1, 5 in flight, allowed by one of {acls} ACLs");
    run.add_table(row, what, Tool::Perf, Figures::Throughput, lines)?;
    // One by one: a ratio of two differences near zero means nothing.
    for (name, cost) in costs {
        run.report.figure(row, "us of CPU per request above that of a super user", &[(&name, cost)])?;
    }
    Ok(())
}

/// Creates `count` ACLs, the last of which lets the user of `side` write. Checks that the user is refused without it.
async fn create_acls(side: &Side, count: u64) -> anyhow::Result<()> {
    let admin = SecurityAdmin::new(&side.admin);
    let other = |number: u64| {
        let pattern = if number.is_multiple_of(10) { PatternType::Prefixed } else { PatternType::Literal };
        may_write(&format!("user{}", number % 1_000), pattern, format!("{TOPIC_PREFIX}{number}-other"))
    };
    for acls in (1..count).map(other).collect::<Vec<_>>().chunks(ACLS_PER_REQUEST) {
        admin.create_acls(acls).await?;
    }
    let (endpoint, options) = secured_client(side)?;
    let client = Cluster::new(vec![endpoint], options);
    let is_refused = async || {
        let response = client.metadata(Some(&[format!("{TOPIC_PREFIX}absent")])).await;
        let refused = ErrorCode::TopicAuthorizationFailed.code();
        response.map(|response| response.topics.iter().any(|topic| topic.error_code == refused))
    };
    ensure!(is_refused().await?, "a user without an ACL is not refused");
    admin.create_acls(&[may_write(ORDINARY_USER, PatternType::Prefixed, TOPIC_PREFIX.to_owned())]).await?;
    let applied = wait_for("the last ACL is applied", PATIENCE, async || match is_refused().await {
        Ok(false) => Ok(()),
        Ok(true) => Err("the user is refused".to_owned()),
        Err(error) => Err(error.to_string()),
    });
    Ok(applied.await?)
}

fn may_write(user: &str, pattern: PatternType, name: String) -> AclBinding {
    AclBinding {
        pattern: ResourcePattern { resource: ResourceType::Topic, pattern, name },
        entry: AclEntry {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Write,
            permission: Permission::Allow,
        },
    }
}

//! The ways in which an operator undoes a deletion, each while all applications run.

use std::fs;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles};
use klamm_tests::node_process::binary;
use klamm_tests::stores::TestStore;
use klamm_tests::{disk, rounds, setup, skip};
use klamm_types::Timestamp;
use tokio::time::sleep;

use super::applications::{Applications, Clients, values};
use super::reports::{none, sent_at};
use super::site::{self, EXPOSURE, Site, delete, edit_settings, klamm, must, once, until};
use crate::tier::PATIENCE;
use crate::tier::restore::start_all;

/// A retention that outlasts the lag of the consumers and of the uploads.
const RETENTION_MS: i64 = 20_000;
const PLAIN_LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Case {
    /// A client has created the name again.
    TakenName,
    /// Records wait for all consumers.
    Backlog,
    /// The topic comes back under another name.
    OtherName,
    /// Its retention passes while the topic is in the trash.
    PassedRetention,
    /// Its ACLs are removed with it.
    RemovedAcls,
    /// Its only broker is drained meanwhile.
    DrainedBroker,
    /// All replicas that were in sync lose their logs meanwhile.
    AcceptedLoss,
    /// The disks are 87% full.
    FullDisks,
    /// A tiered topic has a wrong retention for a while, and is trimmed too.
    WrongRetention,
}

const CASES: [Case; 9] = [
    Case::TakenName,
    Case::Backlog,
    Case::OtherName,
    Case::PassedRetention,
    Case::RemovedAcls,
    Case::DrainedBroker,
    Case::AcceptedLoss,
    Case::FullDisks,
    Case::WrongRetention,
];

#[tokio::test]
async fn applications_survive_an_undelete_whose_name_is_taken() {
    let test = "applications_survive_an_undelete_whose_name_is_taken";
    let Some(clients) = skip::unless(test, Clients::install()) else { return };
    let store = TestStore::directory().unwrap();
    let mut site = Site::start(spec(1, &store), store, &binary().unwrap()).await;
    Box::pin(run(&mut site, &clients, Case::TakenName)).await;
}

#[ignore = "takes minutes"]
#[tokio::test]
async fn applications_survive_every_undo() {
    let test = "applications_survive_every_undo";
    let Some(clients) = skip::unless(test, disk::available().and_then(|()| Clients::install())) else {
        return;
    };
    let store = TestStore::directory().unwrap();
    let count = rounds::number_in("KLAMM_UNDO_NODES").map_or(3, |count| u16::try_from(count).unwrap());
    let mut site = Site::start(spec(count, &store).on_disks(), store, &binary().unwrap()).await;
    let chosen = rounds::number_in("KLAMM_UNDO_CASES").map(|digits| digits.to_string());
    for (digit, case) in ('1'..).zip(CASES) {
        if chosen.as_ref().is_none_or(|digits| digits.contains(digit)) {
            eprintln!("case {digit}: {case:?} in {}", site.cluster.path().display());
            Box::pin(run(&mut site, &clients, case)).await;
        }
    }
}

/// The applications and the operator need no login. Two tenants log in at the port that a registry would have.
fn spec(count: u16, store: &TestStore) -> ClusterSpec {
    let listeners = "PLAINTEXT://127.0.0.1:{client},TENANTS://127.0.0.1:{registry}";
    let users = format!("{PLAIN_LOGIN} user_allowed=\"secret\" user_denied=\"secret\";");
    site::spec(count, store)
        .with("klamm.trash.retention.ms", "86400000")
        .with("auto.create.topics.enable", "true")
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", listeners)
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TENANTS:SASL_PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("listener.name.tenants.plain.sasl.jaas.config", &users)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
}

/// Turns the automatic creation of topics off, so that the name of a deleted topic stays free.
async fn stop_creating_topics(site: &mut Site) {
    let name = "auto.create.topics.enable";
    let (_, value) = site.spec.settings.iter_mut().find(|(setting, _)| setting == name).unwrap();
    if std::mem::replace(value, "false".to_owned()) == "true" {
        site::kill_all(&mut site.cluster);
        for id in site.cluster.ids() {
            edit_settings(&site.cluster, id, &format!("{name}=true"), &format!("{name}=false"));
        }
        start_all(&mut site.cluster).await;
    }
}

async fn run(site: &mut Site, clients: &Clients, case: Case) {
    if case != Case::TakenName {
        stop_creating_topics(site).await;
    }
    let topic = &format!("{case:?}").to_lowercase();
    let settings = match case {
        Case::PassedRetention => " -c segment.ms=2000",
        Case::WrongRetention => " -c segment.ms=2000 -c remote.storage.enable=true",
        Case::DrainedBroker => " -r 1 -c min.insync.replicas=1",
        _ => "",
    };
    must(&site.cluster, &format!("topic create {topic} -p 2{settings}")).await;
    let created_at = setup::now();
    let applications = Applications::start(clients, &site.cluster, topic).await;
    let mut trial = Trial { cluster: &mut site.cluster, applications, topic };
    match case {
        Case::TakenName => trial.take_name().await,
        Case::Backlog => {
            trial.delete_with_backlog().await;
            trial.undelete("");
        }
        Case::OtherName => trial.use_other_name().await,
        Case::PassedRetention => trial.pass_retention(created_at).await,
        Case::RemovedAcls => trial.remove_acls().await,
        Case::DrainedBroker => trial.drain_broker(&site.spec).await,
        Case::AcceptedLoss => trial.accept_loss().await,
        Case::FullDisks => trial.fill_disks().await,
        Case::WrongRetention => trial.shorten_retention().await,
    }
    trial.applications.verify(trial.cluster).await;
    must(trial.cluster, "cluster health").await;
    trial.applications.remove(trial.cluster).await;
}

struct Trial<'a> {
    cluster: &'a mut Cluster,
    applications: Applications,
    topic: &'a str,
}

impl Trial<'_> {
    async fn delete(&mut self) -> String {
        let said = delete(self.cluster, self.topic).await;
        self.applications.notice_deletion().await;
        said
    }

    async fn delete_with_backlog(&mut self) -> String {
        self.applications.build_backlog(self.cluster).await;
        self.delete().await
    }

    /// One command must be enough.
    fn undelete(&self, flags: &str) {
        once(self.cluster, &format!("topic undelete {}{flags}", self.topic));
    }

    /// The new topic has one partition fewer, and all applications work with it before the undelete.
    async fn take_name(&mut self) {
        self.applications.build_backlog(self.cluster).await;
        delete(self.cluster, self.topic).await;
        let deleted_at = setup::now();
        self.applications.write(self.cluster).await;
        self.applications.process_since(deleted_at).await;
        self.undelete("");
        self.applications.other_topics.push(format!("{}-interim", self.topic));
    }

    /// The producers have no work during the deletion, so they still know the id by its old name.
    async fn use_other_name(&mut self) {
        let other = format!("{}-old", self.topic);
        self.applications.pause_producers().await;
        self.applications.process().await;
        self.delete().await;
        self.undelete(&format!(" --as {other}"));
        let renamed_at = setup::now();
        self.applications.resume_producers();
        sleep(EXPOSURE).await;
        once(self.cluster, &format!("topic create {} -p 2", self.topic));
        self.applications.write(self.cluster).await;
        let found = values(self.cluster, &other).unwrap();
        none("the other name has taken", found.iter().filter(|value| sent_at(value) > renamed_at)).unwrap();
        self.applications.other_topics.push(other);
    }

    async fn pass_retention(&mut self, created_at: Timestamp) {
        self.applications.build_backlog(self.cluster).await;
        let retention_ms = setup::now().0 - created_at.0 + RETENTION_MS;
        once(self.cluster, &format!("topic alter {} -c retention.ms={retention_ms} --yes", self.topic));
        self.delete().await;
        sleep(Duration::from_millis(retention_ms.cast_unsigned())).await;
        self.undelete("");
        sleep(EXPOSURE).await;
    }

    /// Runs a command as one of the tenants.
    fn run_as(&self, user: &str, line: &str) -> Result<String, String> {
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={PLAIN_LOGIN} username=\"{user}\" password=\"secret\";\n"
        );
        fs::write(self.cluster.home(1).join(user), login).unwrap();
        let server = self.cluster.registry_endpoint(1);
        klamm(self.cluster, &format!("{line} --command-config {user} --bootstrap-server {server}"))
    }

    async fn remove_acls(&mut self) {
        let topic = self.topic;
        let read = format!("topic consume {topic} --count 1");
        once(self.cluster, &format!("acl deny denied read --on topic/{topic}"));
        once(self.cluster, "acl allow denied all --on topic/*");
        once(self.cluster, &format!("acl allow allowed read --on topic/{topic}"));
        until("the ACLs", async || self.run_as("allowed", &read)).await;
        let refusal = self.run_as("denied", &read).unwrap_err();

        self.delete_with_backlog().await;
        for user in ["allowed", "denied"] {
            once(self.cluster, &format!("acl remove {user} --on topic/{topic}"));
        }
        self.run_as("denied", &format!("topic undelete {topic} --as copy --yes")).unwrap_err();
        self.undelete(" --yes");
        until("the ACLs", async || self.run_as("allowed", &read)).await;
        assert_eq!(self.run_as("denied", &read), Err(refusal));
    }

    async fn drain_broker(&mut self, spec: &ClusterSpec) {
        let topic = self.topic;
        self.cluster.add_node(spec, 4, NodeRoles::Broker).unwrap();
        self.cluster.wait_ready().await.unwrap();
        once(self.cluster, &format!("partition move {topic}-0=4 {topic}-1=4 --wait"));
        self.delete_with_backlog().await;
        once(self.cluster, "node drain 4 --yes");
        self.undelete("");
        self.applications.verify(self.cluster).await;
        site::remove_broker(self.cluster, 4).await;
    }

    /// Node 3 has all records, but the cluster cannot know that.
    async fn accept_loss(&mut self) {
        self.applications.build_backlog(self.cluster).await;
        self.applications.pause_producers().await;
        setup::until_in_sync(&self.cluster.admin(), self.topic).await;
        self.cluster.node(3).terminate(PATIENCE).await.unwrap();
        once(self.cluster, &format!("topic delete {} --yes", self.topic));
        self.applications.notice_deletion().await;
        self.cluster.node(3).restart().unwrap();
        for id in [1, 2] {
            self.cluster.wait_ready().await.unwrap();
            setup::until_all_in_sync(self.cluster).await;
            self.cluster.node(id).terminate(PATIENCE).await.unwrap();
            for log in site::logs_of(self.cluster, id, self.topic) {
                fs::remove_dir_all(log).unwrap();
            }
            self.cluster.node(id).restart().unwrap();
        }
        self.cluster.wait_ready().await.unwrap();
        self.applications.resume_producers();
        self.until_trash("two incomplete partitions", |listed| {
            listed.contains("\"incomplete_partitions\":2")
        })
        .await;
        let refusal = klamm(self.cluster, &format!("topic undelete {}", self.topic)).unwrap_err();
        assert!(refusal.contains("--accept-loss"), "{refusal}");
        self.undelete(" --accept-loss --yes");
    }

    async fn until_trash(&self, what: &str, holds: impl Fn(&str) -> bool) {
        until(what, async || {
            let listed = klamm(self.cluster, "topic list --deleted --json")?;
            holds(&listed).then_some(()).ok_or(listed)
        })
        .await;
    }

    /// A small topic stays in the trash as promised. For a large one the command makes no promise.
    async fn fill_disks(&mut self) {
        let promise = "klamm topic undelete";
        once(self.cluster, "topic create large -p 1");
        for _ in 0..30 {
            once(self.cluster, &format!("topic produce large --value {}", "x".repeat(100_000)));
        }
        let disks: Vec<_> = self.cluster.ids().map(|id| self.cluster.home(id).join("data")).collect();
        for data in &disks {
            let space = rustix::fs::statvfs(data).unwrap();
            disk::fill_but(&data.join("filler"), space.f_blocks * space.f_frsize / 100 * 13).unwrap();
        }
        let said = delete(self.cluster, "large").await;
        assert!(!said.contains(promise), "{said}");
        self.until_trash("the eviction", |listed| !listed.contains("large")).await;

        let said = self.delete_with_backlog().await;
        assert!(said.contains(promise), "{said}");
        // Brokers look at their free space every ten seconds.
        sleep(Duration::from_secs(10) + EXPOSURE).await;
        self.undelete("");
        for data in disks {
            fs::remove_file(data.join("filler")).unwrap();
        }
    }

    /// The retention stays until it has deleted records that are newer than the mistake, so no backup has them all.
    async fn shorten_retention(&mut self) {
        let topic = self.topic;
        once(self.cluster, &format!("topic alter {topic} -c retention.ms={RETENTION_MS} --yes"));
        let limit = setup::now().plus_millis(RETENTION_MS / 2);
        until("the deletion of newer records", async || {
            none("the topic has", values(self.cluster, topic)?.iter().filter(|value| sent_at(value) < limit))
        })
        .await;
        once(self.cluster, &format!("topic alter {topic} -c retention.ms=-1"));
        self.applications.process().await;
        once(self.cluster, &format!("topic trim {topic} --before @{} --yes", limit.0 + RETENTION_MS / 4));
        once(self.cluster, &format!("tier recover {topic}"));
        self.applications.other_topics.push(format!("{topic}-recovered"));
    }
}

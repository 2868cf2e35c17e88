//! One seed of the campaign: the mistakes, how an operator puts each right, and the checks in between.

use std::fs;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, NodeRoles};
use klamm_tests::setup;
use klamm_types::{Offset, SplitMix64};
use tokio::time::sleep;

use super::applications::{Applications, Clients};
use super::erasure;
use super::ledger::Ledger;
use super::site::{
    AHEAD, EXPOSURE, KEEP_ALL, Site, delete, edit_settings, kill_all, klamm, move_disks, must, once,
    remove_broker, restart, take_snapshots, until,
};
use crate::tier::copies::{assert_refuses_to_start, copy_disks};
use crate::tier::restore::{start_all, stated_end, wipe};

const RECOVER: &str = "quorum recover --config server.properties --from old.backup";
const MISTAKES_PER_SEQUENCE: usize = 2;
/// How long another history runs. Its deletions would begin after three intervals of backups.
const EXPOSURE_OF_HISTORY: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug)]
enum Mistake {
    /// One clock is 30 days ahead.
    ClockJump,
    /// One broker starts without the default that keeps everything.
    ShorterDefault,
    /// The store's directory is empty for a while.
    Unmount,
    /// One broker has a directory of its own as the store.
    OwnDirectory,
    /// All replicas lose `partition.metadata`.
    LostIds,
    /// Tiering is turned off after one broker has been rebuilt, and that broker then leads.
    TieringOff,
    Trim,
    ShorterRetention,
    /// The topics are deleted.
    Deletion,
    /// The topics are deleted, and others get their names.
    TakenNames,
    /// A broker whose file has none of the cluster's defaults joins, leads, and is removed.
    BareBroker,
    /// Copies of the disks are started at other addresses, and get a quorum of their own when they refuse. They
    /// run on the cluster's store, beside it or while it is stopped.
    Clone,
    /// Snapshots of all nodes run in place of the cluster.
    Rollback,
    /// After the loss of all disks, `quorum recover` starts from an old backup before `restore` is run.
    Recovery,
    /// After the loss of all disks, `restore` is run with files that lack the default.
    RestoreWithoutDefault,
}

/// Their number is odd, so that each comes first both with and without a grace.
const MISTAKES: [Mistake; 15] = [
    Mistake::ClockJump,
    Mistake::ShorterDefault,
    Mistake::Unmount,
    Mistake::OwnDirectory,
    Mistake::LostIds,
    Mistake::TieringOff,
    Mistake::Trim,
    Mistake::ShorterRetention,
    Mistake::Deletion,
    Mistake::TakenNames,
    Mistake::BareBroker,
    Mistake::Clone,
    Mistake::Rollback,
    Mistake::Recovery,
    Mistake::RestoreWithoutDefault,
];

pub(super) struct Sequence<'a> {
    site: &'a mut Site,
    random: SplitMix64,
    has_grace: bool,
    /// Whether the records of the tiered topic leave the disks as soon as they are uploaded.
    trims: bool,
    plain: Ledger,
    tiered: Ledger,
    /// They end with the history of the cluster, since the manual has all clients restarted after a restore.
    applications: Option<Applications>,
}

impl<'a> Sequence<'a> {
    pub(super) async fn run(site: &'a mut Site, clients: &Clients, seed: u64) {
        let mut random = SplitMix64::new(seed);
        let plain = Ledger::new(&format!("plain{seed}"), random.one_in(2));
        let tiered = Ledger::new(&format!("tiered{seed}"), random.one_in(2));
        let trims = !random.one_in(3);
        // Consecutive seeds begin with each mistake in turn, so a short campaign has them all.
        let mut mistakes = vec![MISTAKES[usize::try_from(seed).unwrap() % MISTAKES.len()]];
        mistakes.extend((1..MISTAKES_PER_SEQUENCE).filter_map(|_| random.pick(&MISTAKES)));
        let mut sequence =
            Self { site, random, has_grace: seed % 2 == 1, trims, plain, tiered, applications: None };
        let grace_ms = if sequence.has_grace { 86_400_000 } else { 0 };
        must(sequence.cluster(), &format!("config set brokers klamm.trash.retention.ms={grace_ms}")).await;
        sequence.create_topics().await;
        for (step, mistake) in mistakes.into_iter().enumerate() {
            eprintln!(
                "seed {seed}, grace {grace_ms}: {mistake:?} in {}",
                sequence.cluster().path().display()
            );
            if matches!(mistake, Mistake::Rollback | Mistake::Recovery | Mistake::RestoreWithoutDefault) {
                sequence.remove_applications().await;
            } else if sequence.applications.is_none() {
                let topic = format!("orders{seed}.{step}");
                sequence.create_orders(&topic).await;
                sequence.applications = Some(Applications::start(clients, sequence.cluster(), &topic).await);
            }
            sequence.write_and_upload().await;
            Box::pin(sequence.make(mistake)).await;
            sequence.until_well().await;
            if let Some(applications) = &mut sequence.applications {
                applications.verify(&sequence.site.cluster).await;
            }
        }
        sequence.remove_applications().await;
        erasure::assert_records_go(sequence.site, seed, sequence.has_grace).await;
        erasure::assert_topics_go(sequence.site, &sequence.names()).await;
        eprintln!("seed {seed} has passed");
    }

    async fn remove_applications(&mut self) {
        if let Some(applications) = self.applications.take() {
            applications.remove(self.cluster()).await;
        }
    }

    async fn make(&mut self, mistake: Mistake) {
        let node = u16::try_from(self.random.below(3)).unwrap() + 1;
        match mistake {
            Mistake::ClockJump => self.move_clock(node).await,
            Mistake::ShorterDefault => self.run_with_setting(node, KEEP_ALL, "log.retention.hours=1\n").await,
            Mistake::Unmount => self.unmount().await,
            Mistake::OwnDirectory => self.use_own_directory(node).await,
            Mistake::LostIds => self.lose_ids().await,
            Mistake::TieringOff => self.turn_tiering_off(node).await,
            Mistake::Trim => self.trim().await,
            Mistake::ShorterRetention => self.shorten_retention().await,
            Mistake::Deletion => self.delete_topics(false).await,
            Mistake::TakenNames => self.delete_topics(true).await,
            Mistake::BareBroker => self.add_bare_broker().await,
            Mistake::Clone => self.run_clone().await,
            Mistake::Rollback => self.roll_back().await,
            Mistake::Recovery => self.recover_from_old_backup().await,
            Mistake::RestoreWithoutDefault => self.restore_without_default().await,
        }
    }

    fn cluster(&self) -> &Cluster {
        &self.site.cluster
    }

    fn names(&self) -> String {
        format!("{} {}", self.plain.at.topic, self.tiered.at.topic)
    }

    /// Each append closes a segment, so that a few records are enough for retention and uploads.
    async fn create_topics(&self) {
        let local = if self.trims { "" } else { " -c local.retention.bytes=-2" };
        for (ledger, more) in
            [(&self.plain, ""), (&self.tiered, &*format!(" -c remote.storage.enable=true{local}"))]
        {
            let retention = if ledger.is_archive { "" } else { " -c retention.ms=604800000" };
            let line = format!("topic create {} -p 1 -c segment.ms=1{retention}{more}", ledger.at.topic);
            must(self.cluster(), &line).await;
        }
    }

    /// Creates the topic of the applications, which is tiered in most sequences.
    async fn create_orders(&self, topic: &str) {
        let settings = format!(
            "-c retention.ms=604800000 -c retention.bytes=-1 -c remote.storage.enable={}",
            self.trims
        );
        must(self.cluster(), &format!("topic create {topic} -p 2 -c segment.ms=5000 {settings}")).await;
    }

    /// Returns whether all records were acknowledged.
    async fn write(&mut self) -> bool {
        let plain = self.plain.write(&self.site.cluster, &mut self.random).await;
        let tiered = self.tiered.write(&self.site.cluster, &mut self.random).await;
        plain + tiered == 6
    }

    /// Writes records, and waits until a restore would have those of the tiered topic.
    async fn write_and_upload(&mut self) {
        until("acknowledged records", async || self.write().await.then_some(()).ok_or_else(String::new))
            .await;
        until("a backup with all records", async || {
            let plan = klamm(self.cluster(), "restore --config server.properties --dry-run")?;
            (stated_end(&plan, &self.tiered.at) >= Some(self.tiered.end().0)).then_some(()).ok_or(plan)
        })
        .await;
    }

    async fn read(&self) -> Result<(), String> {
        self.plain.read(self.cluster()).await?;
        self.tiered.read(self.cluster()).await
    }

    /// Lets the mistake do its harm. Then every record must be readable, or the cluster must report a problem.
    async fn expose(&self, time: Duration) {
        sleep(time).await;
        until("all records, or a problem", async || match self.read().await {
            Err(missing) if klamm(self.cluster(), "cluster health").is_ok() => {
                Err(format!("healthy, but {missing}"))
            }
            _ => Ok(()),
        })
        .await;
    }

    async fn until_well(&self) {
        until("a healthy cluster", async || {
            let health = klamm(self.cluster(), "cluster health --brokers 3");
            if health.as_ref().is_err_and(|problems| problems.contains("[stray-logs]")) {
                // The records must be readable without these logs.
                klamm(self.cluster(), "partition strays --remove --yes")?;
            }
            health
        })
        .await;
        until("all records", async || self.read().await).await;
    }

    /// Asks for `node` as the leader of both topics. The cluster may have reasons to refuse.
    fn prefer(&self, node: u16) {
        let replicas = [0, 1, 2].map(|step| ((node - 1 + step) % 3 + 1).to_string()).join(",");
        let [plain, tiered] = [&self.plain.at, &self.tiered.at];
        let _ = klamm(
            self.cluster(),
            &format!("partition move {plain}={replicas} {tiered}={replicas} --wait --timeout 5"),
        );
        let _ = klamm(self.cluster(), &format!("partition elect {plain} {tiered}"));
    }

    /// Waits until all replicas are in sync, which health may not show while there is a finding.
    async fn until_in_sync(&mut self) {
        self.site.cluster.wait_ready().await.unwrap();
        setup::until_in_sync(&self.cluster().admin(), self.plain.at.topic.as_str()).await;
    }

    async fn move_clock(&mut self, node: u16) {
        self.prefer(node);
        let ahead = self.cluster().home(node).join(AHEAD);
        fs::write(&ahead, "").unwrap();
        self.write().await;
        self.expose(EXPOSURE).await;
        fs::remove_file(ahead).unwrap();
    }

    /// Lets `node` lead for a while with another text in its file.
    async fn run_with_setting(&mut self, node: u16, right: &str, wrong: &str) {
        edit_settings(self.cluster(), node, right, wrong);
        restart(&mut self.site.cluster, node);
        self.until_in_sync().await;
        self.prefer(node);
        self.write().await;
        self.expose(EXPOSURE).await;
        edit_settings(self.cluster(), node, wrong, right);
        restart(&mut self.site.cluster, node);
    }

    async fn add_bare_broker(&mut self) {
        let mut bare = self.site.spec.clone();
        let is_default = |name: &str| {
            name.starts_with("log.") || name.starts_with("klamm.trash.") || name == "min.insync.replicas"
        };
        bare.settings.retain(|(name, _)| !is_default(name) || name == "log.retention.check.interval.ms");
        self.site.cluster.add_node(&bare, 4, NodeRoles::Broker).unwrap();
        self.site.cluster.wait_ready().await.unwrap();
        let [plain, tiered] = [&self.plain.at, &self.tiered.at];
        must(self.cluster(), &format!("partition move {plain}=4,1,2 {tiered}=4,2,3 --wait")).await;
        must(self.cluster(), &format!("partition elect {plain} {tiered}")).await;
        self.write().await;
        self.expose(EXPOSURE).await;
        remove_broker(&mut self.site.cluster, 4).await;
    }

    async fn use_own_directory(&mut self, node: u16) {
        let own = self.site.directory("-own");
        fs::create_dir(&own).unwrap();
        let right = format!("{}\n", self.site.directory("").display());
        self.run_with_setting(node, &right, &format!("{}\n", own.display())).await;
        fs::remove_dir_all(own).unwrap();
    }

    async fn unmount(&mut self) {
        let [store, away, hidden] = ["", "-away", "-hidden"].map(|suffix| self.site.directory(suffix));
        fs::rename(&store, &away).unwrap();
        fs::create_dir_all(&store).unwrap();
        self.write().await;
        self.expose(EXPOSURE).await;
        fs::rename(&store, &hidden).unwrap();
        fs::rename(&away, &store).unwrap();
        fs::remove_dir_all(hidden).unwrap();
    }

    async fn lose_ids(&mut self) {
        kill_all(&mut self.site.cluster);
        for id in self.cluster().ids() {
            for ledger in [&self.plain, &self.tiered] {
                let log = self.cluster().home(id).join("data").join(ledger.at.to_string());
                fs::remove_file(log.join("partition.metadata")).unwrap();
            }
        }
        start_all(&mut self.site.cluster).await;
        self.expose(Duration::ZERO).await;
    }

    async fn turn_tiering_off(&mut self, node: u16) {
        self.site.cluster.node(node).kill().unwrap();
        fs::remove_dir_all(self.cluster().home(node).join("data")).unwrap();
        self.site.cluster.node(node).restart().unwrap();
        self.until_well().await;
        let alter = format!("topic alter {} -c remote.storage.enable", self.tiered.at.topic);
        let warning =
            must(self.cluster(), &format!("{alter}=false -c remote.log.delete.on.disable=true")).await;
        // The operator agrees to the command's count. Trimming may add to it until the change is made.
        let counted = warning.split_once("this deletes ").map(|(_, rest)| rest.split(' ').next().unwrap());
        self.tiered.give_up_oldest(counted.map_or(0, |count| count.parse().unwrap()));
        if self.trims {
            self.tiered.give_up_below(self.tiered.end());
        }
        self.prefer(node);
        self.write().await;
        self.expose(EXPOSURE).await;
        must(self.cluster(), &format!("{alter}=true")).await;
    }

    async fn trim(&mut self) {
        let kept = self.random.below(3).cast_signed();
        let recovered = self.tiered.recovered_below(Offset(self.tiered.end().0 - kept), "recovered");
        for ledger in [&mut self.plain, &mut self.tiered] {
            let before = Offset(ledger.end().0 - kept);
            must(&self.site.cluster, &format!("topic trim {} --before {before} --yes", ledger.at.topic))
                .await;
            ledger.give_up_below(before);
        }
        self.write().await;
        self.expose(EXPOSURE).await;
        self.recover(&recovered).await;
    }

    /// With a grace, the deleted records of the tiered topic must come back from the store.
    async fn recover(&self, recovered: &Ledger) {
        if self.has_grace {
            let name = &recovered.at.topic;
            once(self.cluster(), &format!("tier recover {} --as {name}", self.tiered.at.topic));
            until("the recovered records", async || recovered.read(self.cluster()).await).await;
            once(self.cluster(), &format!("topic delete {name} --permanently --yes"));
        }
    }

    /// Sets a day of retention for all brokers. That is a request to delete the archives, and no other topic.
    async fn shorten_retention(&mut self) {
        let recovered = self.tiered.recovered_below(self.tiered.end(), "recovered");
        let warnings = must(self.cluster(), "config set brokers log.retention.ms=86400000").await;
        for ledger in [&mut self.plain, &mut self.tiered] {
            let is_named = warnings.contains(&format!("records of {}:", ledger.at.topic));
            assert_eq!(is_named, ledger.is_archive, "{}: {warnings}", ledger.at);
            if ledger.is_archive {
                ledger.give_up_below(ledger.end());
                let earliest = format!("topic consume {} --from beginning", ledger.at.topic);
                let is_empty = |records: String| records.is_empty().then_some(()).ok_or(records);
                until("the deletion", async || klamm(&self.site.cluster, &earliest).and_then(is_empty)).await;
            }
        }
        self.expose(Duration::ZERO).await;
        must(self.cluster(), "config unset brokers log.retention.ms").await;
        for id in self.cluster().ids() {
            let get = format!("config get broker/{id} log.retention.ms");
            let is_unset = |shown: String| (!shown.contains("86400000")).then_some(()).ok_or(shown);
            until("the old default", async || klamm(self.cluster(), &get).and_then(is_unset)).await;
        }
        if self.tiered.is_archive {
            self.recover(&recovered).await;
        }
    }

    /// With a grace the topics come back. Without one the applications must go on with a new topic.
    async fn delete_topics(&mut self, takes_names: bool) {
        let mut applications = self.applications.take().unwrap();
        let cluster = &self.site.cluster;
        if self.has_grace {
            applications.build_backlog(cluster).await;
        } else {
            applications.give_up_records().await;
        }
        let topics = format!("{} {}", self.names(), applications.topic);
        for topic in topics.split(' ') {
            delete(cluster, topic).await;
        }
        applications.notice_deletion().await;
        if takes_names || !self.has_grace {
            self.create_topics().await;
            self.create_orders(&applications.topic).await;
            let created_at = setup::now();
            applications.write(cluster).await;
            applications.process_since(created_at).await;
        }
        if self.has_grace {
            sleep(EXPOSURE).await;
            for topic in topics.split(' ') {
                let aside = format!("{topic}-aside{}", applications.other_topics.len());
                once(cluster, &format!("topic undelete {topic} --aside {aside}"));
                applications.other_topics.extend(takes_names.then_some(aside));
            }
        } else {
            for ledger in [&mut self.plain, &mut self.tiered] {
                ledger.give_up_below(ledger.end());
            }
        }
        self.applications = Some(applications);
    }

    /// A command that makes objects of the tiered topic garbage in a copy of the cluster. The copy may be
    /// unable to carry it out.
    fn misuse(&mut self) -> String {
        let topic = &self.tiered.at.topic;
        match self.random.below(3) {
            0 => format!("topic delete {topic} --permanently --yes --timeout 5"),
            1 => format!("topic trim {topic} --before end --yes --timeout 5"),
            _ => format!("topic produce {topic} --value other --timeout 5"),
        }
    }

    async fn run_clone(&mut self) {
        let mut clone = self.site.take_staging().await;
        copy_disks(&mut self.site.cluster, &clone);
        assert_refuses_to_start(&mut clone).await;
        for id in clone.ids() {
            let config = clone.home(id).join("server.properties");
            must(&clone, &format!("quorum rejoin --config {}", config.display())).await;
        }
        must(&clone, "quorum recover --config server.properties").await;
        let runs_alone = self.random.one_in(2);
        if runs_alone {
            kill_all(&mut self.site.cluster);
        } else if self.random.one_in(2) {
            self.write_and_upload().await;
        }
        start_all(&mut clone).await;
        let _ = klamm(&clone, &self.misuse());
        if runs_alone {
            sleep(EXPOSURE_OF_HISTORY).await;
            start_all(&mut self.site.cluster).await;
        }
        self.expose(if runs_alone { Duration::ZERO } else { EXPOSURE_OF_HISTORY }).await;
        self.site.return_staging(clone);
        must(self.cluster(), "tier claim --yes").await;
    }

    async fn roll_back(&mut self) {
        take_snapshots(&mut self.site.cluster);
        self.write_and_upload().await;
        kill_all(&mut self.site.cluster);
        move_disks(self.cluster(), "data", "original");
        move_disks(self.cluster(), "snapshot", "data");
        start_all(&mut self.site.cluster).await;
        let line = self.misuse();
        let _ = klamm(self.cluster(), &line);
        self.expose(EXPOSURE_OF_HISTORY).await;
        kill_all(&mut self.site.cluster);
        move_disks(self.cluster(), "original", "data");
        start_all(&mut self.site.cluster).await;
        must(self.cluster(), "tier claim --yes").await;
    }

    async fn recover_from_old_backup(&mut self) {
        must(self.cluster(), "metadata backup --config server.properties old.backup").await;
        self.write_and_upload().await;
        self.lose_all_disks();
        if klamm(self.cluster(), RECOVER).is_ok() {
            start_all(&mut self.site.cluster).await;
            self.expose(EXPOSURE_OF_HISTORY).await;
            self.lose_all_disks();
        }
        self.restore().await;
    }

    async fn restore_without_default(&mut self) {
        let without = "log.retention.hours=168\n";
        self.lose_all_disks();
        for id in self.cluster().ids() {
            edit_settings(self.cluster(), id, KEEP_ALL, without);
        }
        self.restore().await;
        self.write().await;
        self.expose(EXPOSURE).await;
        kill_all(&mut self.site.cluster);
        for id in self.cluster().ids() {
            edit_settings(self.cluster(), id, without, KEEP_ALL);
        }
        start_all(&mut self.site.cluster).await;
    }

    /// Nothing can bring the records of the plain topic back.
    fn lose_all_disks(&mut self) {
        wipe(&mut self.site.cluster);
        self.plain.give_up_below(self.plain.end());
    }

    async fn restore(&mut self) {
        must(self.cluster(), "restore --config server.properties --yes").await;
        start_all(&mut self.site.cluster).await;
    }
}

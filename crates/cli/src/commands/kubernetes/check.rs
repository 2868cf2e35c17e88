//! `klamm kubernetes check`: refuses a revision of the Helm chart before it changes anything.
//!
//! This file asks Kubernetes and the cluster, and `rules` judges their responses.

mod revision;
mod rules;

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::PlannerAdmin;
use klamm_client::duration::seconds;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use ureq::http::Method;

use self::revision::{Revision, Rule};
use self::rules::{Live, VOTERS, text};
use super::api::{Api, ApiArgs};
use crate::exit::{Exit, Failure};
use crate::session::ConnectArgs;

const TICK: Duration = Duration::from_secs(2);

/// The revision to check.
#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// The JSON in which the chart describes the revision.
    #[arg(value_name = "FILE")]
    revision: PathBuf,
    /// Wait up to this long until the nodes can restart: seconds, or a duration such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u32::MAX), default_value_t = 30)]
    wait: u32,
    #[command(flatten)]
    api: ApiArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) async fn run(args: &CheckArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let unusable = |source: std::io::Error| Failure::File { path: args.revision.clone(), source };
    let bytes = fs::read(&args.revision).map_err(unusable)?;
    let revision: Revision = serde_json::from_slice(&bytes).map_err(|error| unusable(error.into()))?;
    let mut check = Check { args, api: args.api.connect()?, revision: &revision, refusals: Vec::new() };
    let live = check.live()?;
    check.objects()?;
    check.refuse(Rule::Identity, live.changed_identity(&revision.nodes));
    let has_secrets = check.needs(&live)?;
    if check.refusals.is_empty() {
        let can_log_in = has_secrets && live.takes_logins_of(&revision.nodes);
        let planner = if can_log_in { check.login().await } else { None };
        check.health(planner.as_ref()).await?;
    }
    for (rule, reason) in &check.refusals {
        writeln!(stdout, "refused ({}): {reason}", format!("{rule:?}").to_lowercase())?;
    }
    Ok(if check.refusals.is_empty() { Exit::Done } else { Exit::Failed })
}

struct Check<'a> {
    args: &'a CheckArgs,
    api: Api,
    revision: &'a Revision,
    refusals: Vec<(Rule, String)>,
}

impl Check<'_> {
    fn applies(&self, rule: Rule) -> bool {
        !self.revision.skip.contains(&rule)
    }

    fn refuse(&mut self, rule: Rule, reason: Option<String>) {
        if self.applies(rule) {
            self.refusals.extend(reason.map(|reason| (rule, reason)));
        }
    }

    /// An object that does not exist is `Null`.
    fn get(&self, kind: &str, name: &str) -> Result<Value, Failure> {
        Ok(self.api.object(kind, name)?.unwrap_or_default())
    }

    fn live(&self) -> Result<Live, Failure> {
        let name = text(&self.revision.nodes["metadata"]["name"]);
        let set = self.get("StatefulSet", name)?;
        let staying = rules::replicas(&set).min(rules::replicas(&self.revision.nodes));
        let pods = (0..staying).map(|id| self.get("Pod", &format!("{name}-{id}")));
        let claims = (0..VOTERS).map(|id| self.get("PersistentVolumeClaim", &format!("data-{name}-{id}")));
        Ok(Live { set, pods: pods.collect::<Result<_, _>>()?, claims: claims.collect::<Result<_, _>>()? })
    }

    /// Helm applies the other objects even if Kubernetes refuses one, so each gets a dry run first.
    fn objects(&mut self) -> Result<(), Failure> {
        if !self.applies(Rule::Objects) {
            return Ok(());
        }
        let revision = self.revision;
        for wanted in [&revision.nodes].into_iter().chain(&revision.others) {
            let kind = text(&wanted["kind"]);
            let name = text(&wanted["metadata"]["name"]);
            let live = self.get(kind, name)?;
            let mut reason = rules::changed_immutable_field(&live, wanted);
            if reason.is_none() {
                // A Role can limit a creation to a name only if it is a server-side apply.
                let method = if live.is_null() { Method::PATCH } else { Method::PUT };
                let rest = format!("/{name}?dryRun=All&fieldManager=klamm");
                let (status, body) = self.api.call(method, kind, &rest, &wanted.to_string())?;
                reason = (!status.is_success()).then(|| rules::explained(text(&body["message"]), &live));
            }
            self.refuse(Rule::Objects, rules::unseen_by_dry_run(&live, wanted).or(reason));
        }
        Ok(())
    }

    /// Returns whether all of them exist.
    fn needs(&mut self, live: &Live) -> Result<bool, Failure> {
        let revision = self.revision;
        let mut all_exist = true;
        for need in &revision.needs {
            let object = self.get(&need.kind, &need.name)?;
            all_exist &= !object.is_null();
            if object.is_null() {
                self.refuse(Rule::Secrets, live.would_lose_own_secret(need, &revision.nodes));
            }
            let reason = match &need.issuer {
                _ if !object.is_null() => need.flaw_of(&object),
                Some(issuer) if !self.get("Secret", issuer)?.is_null() => None,
                _ => live.misses(need),
            };
            self.refuse(Rule::Secrets, reason);
        }
        Ok(all_exist)
    }

    async fn login(&mut self) -> Option<PlannerAdmin> {
        let failure = match self.args.connect.admin().await {
            Ok(admin) => return Some(PlannerAdmin::new(admin)),
            Err(failure) => failure,
        };
        let fix = match &failure {
            Failure::Client(error) if error.is_tls_failure() => {
                "ca.crt of the certificate's Secret must also have the present authority"
            }
            // This revision may be the one that repairs the cluster.
            Failure::Client(error) if error.is_unreachable() => return None,
            _ => {
                "put the password of auth.username into its Secret, or run `klamm metadata reset-password` in a node's pod"
            }
        };
        self.refuse(Rule::Login, Some(format!("{}; {fix}", failure.explanation().cause)));
        None
    }

    async fn health(&mut self, planner: Option<&PlannerAdmin>) -> Result<(), Failure> {
        let deadline = Instant::now() + Duration::from_secs(self.args.wait.into());
        while self.applies(Rule::Health) {
            let live = self.live()?;
            if !live.risks_an_outage(&self.revision.nodes) {
                break;
            }
            let obstacle = match (live.pod_that_is_down(), planner) {
                (None, Some(planner)) => stop_obstacle(planner).await,
                (down, _) => down,
            };
            if obstacle.is_none() || Instant::now() >= deadline {
                let fix = "`klamm why` shows the cause. If this revision mends it, set skipChecks to [health], or give a rollback --no-hooks";
                let reason = obstacle.map(|obstacle| format!("the nodes cannot restart: {obstacle}; {fix}"));
                self.refuse(Rule::Health, reason);
                break;
            }
            sleep(TICK).await;
        }
        Ok(())
    }
}

/// A ready pod may still lack replicas, as when its disk is full.
async fn stop_obstacle(planner: &PlannerAdmin) -> Option<String> {
    match planner.plan(&[], 0).await {
        Ok(plan) => plan?.nodes.iter().find_map(|node| node.stop_obstacles.first().cloned()),
        Err(error) => Some(error.to_string()),
    }
}

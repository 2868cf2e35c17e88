//! `klamm kubernetes pre-stop`: keeps the node of a deleted pod running while the cluster needs it.
//!
//! Kubernetes sends SIGTERM only after this command has ended. So it also protects the cluster from changes that no hook
//! of Helm has checked, such as `kubectl scale`.

mod decision;

use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_client::{GoalChange, Plan, PlannerAdmin};
use klamm_types::BrokerId;
use tokio::time::{Instant, sleep};
use ureq::Agent;
use ureq::http::Method;

use self::decision::{Step, VOTERS, decide};
use super::api::{self, Api, ApiArgs};
use crate::commands::node::{find, goal_key};
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::reassignment::goals::{check_possible, no_planner, preview, progress_text};
use crate::session::ConnectArgs;

const TICK: Duration = Duration::from_secs(1);
/// How long Kubernetes or the cluster may give no answer before a pod that only restarts is let go.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const READINESS_URL: &str = "http://127.0.0.1:9190/readyz";
const READINESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The pod that is being deleted.
#[derive(Debug, clap::Args)]
pub struct PreStopArgs {
    /// The name of this pod.
    #[arg(long, value_name = "NAME-N", value_parser = set_and_number)]
    pod: (String, i32),
    /// End after this time in any case: seconds, or a duration such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u32::MAX))]
    at_most: u32,
    #[command(flatten)]
    api: ApiArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

fn set_and_number(text: &str) -> Result<(String, i32), String> {
    let parts = text.rsplit_once('-').and_then(|(set, number)| Some((set, number.parse().ok()?)));
    let (set, number) = parts.ok_or("the name of a StatefulSet's pod ends with its number, as in klamm-0")?;
    Ok((super::name(set)?, number))
}

pub(super) async fn run(args: &PreStopArgs) -> Result<Exit, Failure> {
    let deadline = Instant::now() + Duration::from_secs(args.at_most.into());
    let mut hook = Hook { args, serves: node_serves(), planner: None, is_leaving: false };
    let mut answered = Instant::now();
    let mut last_reason = String::new();
    while Instant::now() < deadline {
        let reason = match hook.obstacle().await {
            Ok(None) => break,
            Ok(Some(reason)) => {
                answered = Instant::now();
                reason
            }
            Err(failure) if hook.is_leaving || answered.elapsed() < SILENCE_MAX => failure.to_string(),
            Err(_) => break,
        };
        if reason != last_reason {
            say(&format!("this pod does not stop yet: {reason}"));
            last_reason = reason;
        }
        sleep(TICK).await;
    }
    Ok(Exit::Done)
}

fn node_serves() -> bool {
    let config = Agent::config_builder().proxy(None).timeout_global(Some(READINESS_TIMEOUT)).build();
    // A node that is only slow may still be needed.
    matches!(Agent::new_with_config(config).get(READINESS_URL).call(), Ok(_) | Err(ureq::Error::Timeout(_)))
}

struct Hook<'a> {
    args: &'a PreStopArgs,
    serves: bool,
    planner: Option<PlannerAdmin>,
    /// Whether the StatefulSet had no place for this pod at the last look.
    is_leaving: bool,
}

impl Hook<'_> {
    /// Returns why the node must keep running, if it must.
    async fn obstacle(&mut self) -> Result<Option<String>, Failure> {
        let id = BrokerId(self.args.pod.1);
        // The token is read each time, because Kubernetes renews it.
        let Some(step) = self.step(&self.args.api.connect()?)? else { return Ok(None) };
        if self.is_leaving && !matches!(step, Step::RemoveFrom(_)) {
            self.planner().await?.change_goals(&[(goal_key(id), None)]).await?;
        }
        self.is_leaving = matches!(step, Step::RemoveFrom(_));
        match step {
            Step::Stop => Ok(None),
            Step::Wait(reason) => Ok(Some(reason.to_owned())),
            Step::RemoveFrom(first) => remove(self.planner().await?, id, first).await,
            Step::AskController => {
                let plan = plan(self.planner().await?).await?;
                let obstacle = find(&plan, id).and_then(|node| node.stop_obstacles.first());
                let fix =
                    "mend or delete the pod that is down; `bash -c 'kill 1'` in this pod stops it anyway";
                Ok(obstacle.map(|obstacle| format!("{obstacle}; {fix}")))
            }
        }
    }

    /// Returns `None` if the release is uninstalled, which also takes the rights of the pod, or is scaled to 0.
    fn step(&self, api: &Api) -> Result<Option<Step>, Failure> {
        let (name, id) = &self.args.pod;
        let (status, set) = api.call(Method::GET, "StatefulSet", &format!("/{name}"), "")?;
        if matches!(status.as_u16(), 401 | 403 | 404) || set["spec"]["replicas"] == 0 {
            return Ok(None);
        }
        api::check(status, &set)?;
        let voters = (0..VOTERS).map(|voter| api.object("Pod", &format!("{name}-{voter}")));
        Ok(Some(decide(*id, self.serves, &set, &voters.collect::<Result<Vec<_>, _>>()?)))
    }

    async fn planner(&mut self) -> Result<&PlannerAdmin, Failure> {
        let planner = match self.planner.take() {
            Some(planner) => planner,
            None => PlannerAdmin::new(self.args.connect.admin().await?),
        };
        Ok(self.planner.insert(planner))
    }
}

async fn plan(planner: &PlannerAdmin) -> Result<Plan, Failure> {
    planner.plan(&[], 0).await?.ok_or_else(no_planner)
}

/// Removes all nodes from `first` on at once, so that no replica moves from one of them to another. Returns the progress
/// while node `id` has replicas.
async fn remove(planner: &PlannerAdmin, id: BrokerId, first: i32) -> Result<Option<String>, Failure> {
    let plan = plan(planner).await?;
    let leaving = plan.nodes.iter().filter(|node| node.is_broker && node.node_id >= first);
    let goals: Vec<GoalChange> = leaving
        .filter(|node| ["", "drain"].contains(&node.goal.as_str()))
        .map(|node| (goal_key(BrokerId(node.node_id)), Some("remove".to_owned())))
        .collect();
    if goals.is_empty() {
        return Ok(find(&plan, id).filter(|node| node.replicas > 0).map(|_| progress_text(&plan)));
    }
    let assumed = preview(planner, &goals).await?;
    if let Err(refusal) = check_possible(&assumed, |blocked| blocked.leaving.iter().any(|id| *id >= first)) {
        return Ok(Some(format!(
            "{refusal}; scale back, or keep fewer replicas with `klamm topic alter -r`"
        )));
    }
    planner.change_goals(&goals).await?;
    Ok(Some("its replicas move to the pods that stay".to_owned()))
}

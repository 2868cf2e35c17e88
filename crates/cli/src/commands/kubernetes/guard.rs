//! `klamm kubernetes guard`: limits the harm of a revision that no check has refused.
//!
//! Only the scheduler knows whether a pod fits, and `kubectl apply` waits for no check. So this command runs all the time,
//! and keeps such a revision from the pods and Services that still work.

mod decision;

use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use ureq::http::Method;

use super::api::{self, Api, ApiArgs};
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::records::signals::StopSignals;

const TICK: Duration = Duration::from_secs(2);
/// A pod may be unschedulable for a moment while its predecessor goes, so a failure must last this many ticks.
const STUCK_TICKS_MIN: u32 = 4;

/// The release to guard.
#[derive(Debug, clap::Args)]
pub struct GuardArgs {
    /// The name of the release's objects.
    #[arg(value_name = "NAME", value_parser = super::name)]
    name: String,
    #[command(flatten)]
    api: ApiArgs,
}

pub(super) async fn run(args: &GuardArgs) -> Result<Exit, Failure> {
    let mut signals = StopSignals::new()?;
    let mut guard = Guard { name: &args.name, stuck_id: None, stuck_ticks: 0 };
    let mut last_failure = None;
    let mut is_last = false;
    loop {
        // The next revision may have no guard, so a hold ends with this pod. A successor makes it again.
        let was_last = is_last;
        is_last |= timeout(TICK, signals.next()).await.is_ok();
        // The token is read each time, because Kubernetes renews it.
        let failure = guard.look(&args.api.connect()?, is_last).err().map(|failure| failure.to_string());
        if let Some(text) = failure.as_ref().filter(|_| failure != last_failure) {
            say(text);
        }
        last_failure = failure;
        if is_last && (last_failure.is_none() || was_last) {
            return Ok(Exit::Done);
        }
    }
}

struct Guard<'a> {
    name: &'a str,
    stuck_id: Option<usize>,
    stuck_ticks: u32,
}

impl Guard<'_> {
    fn look(&mut self, api: &Api, is_last: bool) -> Result<(), Failure> {
        let name = self.name;
        let Some(set) = api.object("StatefulSet", name)? else { return Ok(()) };
        if is_last {
            return decision::held_at(&set, None).map_or(Ok(()), |set| put(api, "StatefulSet", name, &set));
        }
        self.hold_or_release(api, &set)?;
        reconnect(api, name, &set)?;
        reconnect(api, &format!("{name}-nodes"), &set)?;
        let console = format!("{name}-console");
        api.object("Deployment", &console)?.map_or(Ok(()), |workload| reconnect(api, &console, &workload))
    }

    fn hold_or_release(&mut self, api: &Api, set: &Value) -> Result<(), Failure> {
        let name = self.name;
        let count = set["spec"]["replicas"].as_u64().filter(|_| decision::is_rolling(set)).unwrap_or(0);
        let pods = (0..count).map(|id| api.object("Pod", &format!("{name}-{id}")));
        let stuck = decision::stuck_pod(set, &pods.collect::<Result<Vec<_>, _>>()?);
        self.stuck_ticks = if stuck == self.stuck_id { self.stuck_ticks.saturating_add(1) } else { 1 };
        self.stuck_id = stuck;
        if stuck.is_some() && self.stuck_ticks < STUCK_TICKS_MIN {
            return Ok(());
        }
        let Some(changed) = decision::held_at(set, stuck) else { return Ok(()) };
        put(api, "StatefulSet", name, &changed)?;
        match stuck {
            Some(id) => {
                say(&format!("{name}-{id} does not start, so the pods before it keep their revision"));
            }
            None => say("the rollout goes on"),
        }
        Ok(())
    }
}

fn reconnect(api: &Api, name: &str, workload: &Value) -> Result<(), Failure> {
    let changed = api.object("Service", name)?.and_then(|service| decision::reconnected(service, workload));
    let Some(changed) = changed else { return Ok(()) };
    put(api, "Service", name, &changed)?;
    say(&format!(
        "the Service {name} has its selector back; set legacySelectors and nameOverride as at the installation"
    ));
    Ok(())
}

/// Kubernetes refuses this if the object has changed since it was read.
fn put(api: &Api, kind: &str, name: &str, object: &Value) -> Result<(), Failure> {
    let (status, body) = api.call(Method::PUT, kind, &format!("/{name}"), &object.to_string())?;
    api::check(status, &body)
}

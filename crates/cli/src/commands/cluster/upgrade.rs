//! `klamm cluster upgrade`.

use std::io::Write;

use klamm_client::{Admin, ClusterVersions, FeatureDescription, LifecycleAdmin};
use serde::Serialize;

use super::say;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// What changes for clients when `klamm.version` reaches level 1.
const MIN_ISR_NOTICE: &str = "from klamm.version 1 on, a partition with three or more replicas has min.insync.replicas=2, \
    unless its topic or the cluster sets a value. Writes with acks=all then fail while only one replica is in sync. To \
    keep the default of 1, first run `klamm config set brokers min.insync.replicas=1`. A schema registry's topic loses \
    its own min.insync.replicas=1, which you can set again afterwards. Unencrypted metadata backups in the object \
    store also lose their passwords and tokens";

/// The features to raise.
#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// The new levels, such as klamm.version=1. Default: every feature at the highest level that all active
    /// brokers support.
    #[arg(value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    levels: Vec<(String, i16)>,
    /// Only show the changes, and check that the cluster would accept them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The change of one feature, in JSON.
#[derive(Debug, PartialEq, Serialize)]
struct Upgrade {
    feature: String,
    from: i16,
    to: i16,
    applied: bool,
}

fn parse_level(text: &str) -> Result<(String, i16), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, level)| Some((name.to_owned(), level.parse().ok()?)));
    parsed.ok_or("write a feature and a number, as in klamm.version=1")
}

pub(super) fn run(args: &UpgradeArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let (features, obstacles) = block_on(async {
        let admin = args.connect.admin().await?;
        let features = LifecycleAdmin::new(admin.clone()).describe_features().await?;
        Ok::<_, Failure>((features, obstacles(&admin).await))
    })?;
    for obstacle in &obstacles {
        say(obstacle);
    }
    let mut upgrades = plan(&features, &args.levels)?;
    if upgrades.is_empty() {
        say(match obstacles.is_empty() {
            true => "there is nothing to upgrade",
            false => "no feature level can be raised now; `klamm cluster versions` lists all nodes",
        });
        return Ok(Exit::Done);
    }
    if !obstacles.is_empty() {
        say("only feature levels that all nodes support can be raised");
    }
    if upgrades.iter().any(|upgrade| upgrade.feature == "klamm.version" && upgrade.from == 0) {
        say(MIN_ISR_NOTICE);
    }
    let levels: Vec<_> = upgrades.iter().map(|upgrade| (upgrade.feature.clone(), upgrade.to)).collect();
    if !args.dry_run {
        let named: Vec<_> = levels.iter().map(|(name, level)| format!("{name} to {level}")).collect();
        let question =
            format!("raise {}? Programs without these levels can then no longer run.", named.join(", "));
        args.confirm.confirm(&args.connect, &question, "--dry-run shows the changes; --yes makes them")?;
    }
    block_on(async {
        Ok::<_, Failure>(
            LifecycleAdmin::new(args.connect.admin().await?).upgrade_features(&levels, args.dry_run).await?,
        )
    })?;
    for upgrade in &mut upgrades {
        upgrade.applied = !args.dry_run;
    }
    let cells = |row: &Upgrade| {
        let state = if row.applied { "upgraded" } else { "would be upgraded" };
        [row.feature.clone(), row.from.to_string(), row.to.to_string(), state.to_owned()]
    };
    rows::print(stdout, args.format.format(), upgrades, (["FEATURE", "FROM", "TO", "STATE"], cells))?;
    Ok(Exit::Done)
}

/// Names the nodes that are not known to run the newest release. The controller decides which levels they allow.
async fn obstacles(admin: &Admin) -> Vec<String> {
    match ClusterVersions::describe(admin).await {
        Ok(versions) => {
            versions.unfinished_upgrade().into_iter().chain(versions.unknown_versions()).collect()
        }
        Err(error) => vec![format!("could not check the node versions: {error}")],
    }
}

/// The features whose level changes. Without `wanted`, all of them go to their highest level.
fn plan(features: &[FeatureDescription], wanted: &[(String, i16)]) -> Result<Vec<Upgrade>, Failure> {
    let refuse = |message| Failure::Usage { message, hint: "`klamm cluster features` shows the levels" };
    let highest = |feature: &FeatureDescription| feature.level.max(*feature.supported.end());
    let all: Vec<_> = features.iter().map(|feature| (feature.name.clone(), highest(feature))).collect();
    let mut upgrades = Vec::new();
    for (name, to) in if wanted.is_empty() { all.as_slice() } else { wanted } {
        let feature = features.iter().find(|feature| feature.name == *name);
        let feature = feature.ok_or_else(|| refuse(format!("there is no feature {name}")))?;
        let from = feature.level;
        if *to < from {
            return Err(refuse(format!("{name} is at level {from}, so {to} is not an upgrade")));
        }
        if *to > highest(feature) {
            return Err(refuse(format!("not all brokers support {name} above level {}", highest(feature))));
        }
        if *to > from {
            upgrades.push(Upgrade { feature: name.clone(), from, to: *to, applied: false });
        }
    }
    Ok(upgrades)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_for(wanted: &[&str]) -> Result<Vec<(String, i16, i16)>, String> {
        let features = [
            FeatureDescription { name: "a".to_owned(), level: 30, supported: 27..=33 },
            FeatureDescription { name: "b".to_owned(), level: 1, supported: 0..=1 },
        ];
        let wanted: Vec<_> = wanted.iter().map(|text| parse_level(text).unwrap()).collect();
        let upgrades = plan(&features, &wanted).map_err(|failure| failure.message())?;
        Ok(upgrades.into_iter().map(|upgrade| (upgrade.feature, upgrade.from, upgrade.to)).collect())
    }

    #[test]
    fn features_go_to_the_given_or_the_highest_level() {
        assert_eq!(plan_for(&[]), Ok(vec![("a".to_owned(), 30, 33)]));
        assert_eq!(plan_for(&["a=31", "b=1"]), Ok(vec![("a".to_owned(), 30, 31)]));
    }

    #[test]
    fn lower_unsupported_and_unknown_levels_are_refused() {
        assert_eq!(plan_for(&["a=5"]).unwrap_err(), "a is at level 30, so 5 is not an upgrade");
        assert_eq!(plan_for(&["a=34"]).unwrap_err(), "not all brokers support a above level 33");
        assert_eq!(plan_for(&["c=1"]).unwrap_err(), "there is no feature c");
        assert!(parse_level("a=4.4-IV2").is_err());
    }
}

//! `klamm cluster features`.

use std::io::Write;

use klamm_client::LifecycleAdmin;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// How to show the features.
#[derive(Debug, clap::Args)]
pub struct FeaturesArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A feature, in JSON.
#[derive(Serialize)]
struct FeatureRow {
    feature: String,
    level: i16,
    supported_min: i16,
    supported_max: i16,
}

pub(super) async fn run(args: &FeaturesArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let features = LifecycleAdmin::new(args.connect.admin().await?).describe_features().await?;
    let features = features.into_iter().map(|feature| FeatureRow {
        feature: feature.name,
        level: feature.level,
        supported_min: *feature.supported.start(),
        supported_max: *feature.supported.end(),
    });
    let cells = |row: &FeatureRow| {
        [
            row.feature.clone(),
            row.level.to_string(),
            format!("{} to {}", row.supported_min, row.supported_max),
        ]
    };
    rows::print(stdout, args.format.format(), features, (["FEATURE", "LEVEL", "SUPPORTED"], cells))?;
    Ok(Exit::Done)
}

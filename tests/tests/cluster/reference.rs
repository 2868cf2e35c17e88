//! Runs the campaign of `tests/reference`, which operates a cluster shaped like production.

use std::process::Command;

use klamm_tests::scripts::run_isolated;
use klamm_tests::tools::{Jars, python3, workspace};
use klamm_tests::{disk, rounds, skip};

#[ignore = "a long campaign"]
#[test]
fn the_reference_deployment_survives_the_manuals_procedures() {
    let test = "the_reference_deployment";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let Some(python) = skip::unless(test, python3()) else { return };
    let jars = Jars::of_pom("streams", &workspace().join("tests/applications/streams/pom.xml"));
    let Some(jars) = skip::unless(test, jars) else { return };
    for seed in 1..=rounds::number_in("KLAMM_REFERENCE_SEEDS").unwrap_or(5) {
        let mut campaign = Command::new(&python);
        campaign.args(["-B", "tests/reference/campaign.py"]).arg(jars.directory()).arg(seed.to_string());
        assert!(run_isolated(&campaign).unwrap().success(), "seed {seed}");
    }
}

//! A few seeds of the simulation, so that `cargo test` has some. `cargo xtask check` and the soak run more.

#[test]
fn simulated_clusters_keep_their_promises() {
    let totals = klamm_sim::run_seeds(1_000, 40, 1, 1, &|_| {});
    assert_eq!(totals.violations, []);
    assert_eq!(totals.runs, 40);
    assert!(totals.acknowledged > 1_000, "the runs get somewhere: {totals:?}");
    assert_eq!(klamm_sim::run_mistakes(0..30, 1, 1).violations, []);
}

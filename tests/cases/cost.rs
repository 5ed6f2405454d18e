//! The counted cost of small requests.

use std::time::Duration;

use roadstead_tests::{Run, registry};

#[test]
fn small_requests_stay_within_their_budgets_of_allocations() {
    Run::new(concat!(env!("CARGO_MANIFEST_DIR"), "/cost/run"))
        .arg("--allocations")
        .arg(registry::program())
        .deadline(Duration::from_mins(4))
        .ok();
}

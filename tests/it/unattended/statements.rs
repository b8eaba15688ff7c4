//! What a site says about itself is true. `cargo xtask chaos --statements` runs all scenarios.

use kvorum_chaos::statements::{self, Options};
use kvorum_test_support::seed;
use kvorum_tests::admission;
use kvorum_tests::process::{TestDir, kvorum_bin};

/// These scenarios are short, and need neither privileges nor tools.
#[test]
#[ignore = "slow tier"]
fn quick_scenarios_have_no_false_or_missing_statement() {
    let dir = TestDir::new("statements");
    let scenarios = ["blackout-single", "start", "twin-sites"];
    let _members = admission::wait_for_members(3 * scenarios.len());

    let findings = statements::run(&Options {
        binary: kvorum_bin(),
        dir: dir.path().to_owned(),
        scenarios: scenarios.map(str::to_owned).to_vec(),
        seed: seed(),
        duration: None,
        parallel: 3,
    });
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

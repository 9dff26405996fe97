//! Runs the scenario tests of `harness/scenarios.rs`. Each must pass, and must fail with its mutant.

use merganser_tests::scenarios::SCENARIOS;

#[test]
fn every_scenario_passes() {
    for scenario in &SCENARIOS {
        let (check, trace) = scenario.run(None);
        assert!(check.is_ok(), "{}: {check:?}\n{trace}", scenario.report);
    }
}

#[test]
#[ignore = "long: runs each scenario with its mutant"]
fn every_scenario_detects_its_mutant() {
    for scenario in &SCENARIOS {
        let (check, _) = scenario.run(Some(scenario.bug));
        assert!(check.is_err(), "{:?} is not detected by {}", scenario.bug, scenario.report);
    }
}

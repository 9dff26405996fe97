//! A corpus of broken and lawful merges, which measures what the checker finds with its default settings.
//!
//! The checker must report each broken merge under the expected law, and find nothing in the lawful ones.
//!
//! The merges are native functions, so the tests need no Wasm toolchain; a panic stands for a trap.
//! `tests/laws.rs` checks compiled plugins.

mod lattices;
mod losses;
mod replicated_types;
mod resolvers;
mod three_way;

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::checker::{Checker, Subject};
use super::{Corpus, Law, Options, Report, Verdict, search};
use crate::call::{Answer, Base, Call, Failure, KeyInfo, Operation, RejectionKind, Sibling, Stats};
use crate::limits::Limits;
use crate::plugin::World;

/// The default of `merganser plugin check`.
const CASES: u32 = 300;
/// The cases of the check at upload. Three-way cases are slow, so their tests make do with these.
const CASES_AT_UPLOAD: u32 = 100;
/// Most bugs show in this many cases, which saves the tests the large ones.
const CASES_FIRST: u32 = 25;

/// A plugin whose values are text. `None` is a rejection.
#[derive(Clone, Copy)]
struct Native {
    world: World,
    validate: fn(&str) -> bool,
    generate: fn(&[u8]) -> Option<String>,
    resolve: fn(&KeyInfo, &[Sibling]) -> Answer,
    three_way: fn(&KeyInfo, &Base, &Sibling, &Sibling) -> Answer,
    merge: fn(&KeyInfo, &[&str]) -> Option<String>,
    fingerprint: fn(&str) -> Option<String>,
    apply: fn(Option<&str>, &Operation) -> Option<String>,
    query: fn(&str, &[u8]) -> String,
    retire: fn(&str, &[u64]) -> String,
    report: fn() -> Option<crate::Report>,
    /// The declared edits, as JSON.
    edits: &'static str,
}

const NOTHING: Native = Native {
    world: World::Lattice,
    validate: |_| true,
    generate: |_| None,
    resolve: |_, _| Answer::Delete,
    three_way: |_, _, _, _| Answer::Delete,
    merge: |_, _| None,
    fingerprint: |_| None,
    apply: |_, _| None,
    query: |state, _| state.into(),
    retire: |state, _| state.into(),
    report: || None,
    edits: "{}",
};

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("valid values are text")
}

impl Subject for Native {
    fn call(&self, call: Call) -> (Result<Answer, Failure>, Stats, Option<crate::Report>) {
        let rejected = || Answer::Rejected { kind: RejectionKind::Malformed, message: "malformed".into() };
        let value = |state: Option<String>| state.map_or_else(rejected, |state| Answer::Value(state.into()));
        let answer = catch_unwind(AssertUnwindSafe(|| match &call {
            Call::Validate { value, .. } if std::str::from_utf8(value).is_ok_and(self.validate) => {
                Answer::Valid
            }
            Call::Validate { .. } => rejected(),
            Call::Resolve { key, siblings } => (self.resolve)(key, siblings),
            Call::ThreeWay { key, base, left, right } => (self.three_way)(key, base, left, right),
            Call::Merge { key, states } => {
                value((self.merge)(key, &states.iter().map(|state| text(state)).collect::<Vec<_>>()))
            }
            Call::Fingerprint { state, .. } => {
                Answer::Fingerprint((self.fingerprint)(text(state)).map(Bytes::from))
            }
            Call::Fits { .. } => Answer::Valid,
            Call::Apply { state, operation, .. } => {
                value((self.apply)(state.as_deref().map(text), operation))
            }
            Call::Retire { state, actors, .. } => value(Some((self.retire)(text(state), actors))),
            Call::Query { state, path, .. } => value(Some((self.query)(text(state), path))),
        }));
        // About what parsing costs in Wasm. The checker limits its work by fuel.
        let stats = Stats { fuel: 10_000 + 300 * call.input_bytes(), ..Stats::default() };
        (answer.map_err(|_| Failure::Trap("panic".into())), stats, (self.report)())
    }

    fn generate(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        let value = catch_unwind(|| (self.generate)(seed)).map_err(|_| Failure::Trap("panic".into()))?;
        Ok(value.map(Bytes::from))
    }

    fn generate_operation(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        let amount = 1 + seed.first().unwrap_or(&0) % 9;
        Ok((self.world == World::ReplicatedType).then(|| amount.to_string().into()))
    }
}

fn with_checker<T>(plugin: &Native, body: impl FnOnce(&Checker<'_>) -> T) -> T {
    let limits = Limits::default();
    let mut checker = Checker::new(plugin, plugin.world, &limits, &KeyInfo::default(), None);
    checker.edits = serde_json::from_str(plugin.edits).unwrap();
    body(&checker)
}

fn check(plugin: &Native, cases: u32) -> Report {
    with_checker(plugin, |checker| search::run(checker, &Corpus::default(), Options::new(1, cases)))
}

/// What the checker must say about a merge.
#[derive(Clone, Copy, Debug)]
enum Expected {
    Lawful,
    Refused(Law),
    Warned(Law),
    /// Refused or warned about under any law, so it fails the check of a new project.
    Flagged,
    NotChecked,
}

fn assert_all(rows: &[(&str, Expected, Native)]) {
    let mut wrong = Vec::new();
    for (name, expected, plugin) in rows {
        let is_right = |report: &Report| {
            let verdict = |law| &report.finding(law).expect("the law applies").verdict;
            match *expected {
                Expected::Lawful => {
                    report.is_complete() && !report.refused() && report.warnings().count() == 0
                }
                Expected::Flagged => report.refused() || report.warnings().count() > 0,
                Expected::Refused(law) => matches!(verdict(law), Verdict::Refused(_)),
                Expected::Warned(law) => matches!(verdict(law), Verdict::Warned(_)) && !report.refused(),
                Expected::NotChecked => !report.is_complete() && !report.refused(),
            }
        };
        // A longer check starts with the same cases, so it finds all that a short one does.
        let is_found_early =
            matches!(expected, Expected::Flagged | Expected::Refused(_) | Expected::Warned(Law::Lossless));
        let early = is_found_early.then(|| check(plugin, CASES_FIRST)).filter(is_right);
        let cases = if plugin.world == World::ThreeWay { CASES_AT_UPLOAD } else { CASES };
        let report = early.unwrap_or_else(|| check(plugin, cases));
        if !is_right(&report) {
            wrong.push(format!("{name}: expected {expected:?}\n{report}"));
        }
        for finding in &report.findings {
            if let Verdict::Refused(example) | Verdict::Warned(example) = &finding.verdict {
                let replayed = with_checker(plugin, |checker| {
                    search::replay(checker, example.found_under, example.case.clone())
                });
                if replayed.is_none_or(|(law, _)| law != finding.law) {
                    wrong.push(format!(
                        "{name}: the counterexample of {:?} does not replay\n{report}",
                        finding.law
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn more_cases_use_more_values() {
    let [few, many] = [10, 100].map(|cases| check(&lattices::SET, cases).values);
    assert!(many > 3 * few, "{few} and {many}");
}

#[test]
fn a_check_that_is_past_its_deadline_tries_nothing_and_says_so() {
    let (limits, deadline) = (Limits::default(), Some(std::time::Instant::now()));
    let checker = Checker::new(&lattices::SET, World::Lattice, &limits, &KeyInfo::default(), deadline);
    let report = search::run(&checker, &Corpus::default(), Options::new(1, CASES));
    assert!(report.deadline_passed && !report.is_complete() && report.cases() == 0, "{report}");
}

/// A plugin on a machine so busy that one call runs out of time.
struct Stalled(Native, std::cell::Cell<u32>);

impl Subject for Stalled {
    fn call(&self, call: Call) -> (Result<Answer, Failure>, Stats, Option<crate::Report>) {
        self.1.update(|calls| calls + 1);
        if self.1.get() == 200 { (Err(Failure::Timeout), Stats::default(), None) } else { self.0.call(call) }
    }

    fn generate(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        self.0.generate(seed)
    }

    fn generate_operation(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        self.0.generate_operation(seed)
    }
}

#[test]
fn a_call_that_times_out_makes_the_check_incomplete_and_refuses_nothing() {
    let (plugin, limits) = (Stalled(lattices::SET, 0.into()), Limits::default());
    let checker = Checker::new(&plugin, World::Lattice, &limits, &KeyInfo::default(), None);
    let mut report = search::run(&checker, &Corpus::default(), Options::new(1, 10));
    assert!(report.timed_out && !report.is_complete() && !report.refused(), "{report}");
    report.settings.deny_warnings = true;
    assert_eq!(report.denied(), []);
}

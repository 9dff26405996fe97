//! The search for counterexamples: runs the rounds, and turns their outcomes into a [`Report`].

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::call::Answer;
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome, Stop, Violation};
use crate::laws::difference::describe;
use crate::laws::evaluate::{evaluate, evaluate_if_valid};
use crate::laws::law::Law;
use crate::laws::pool::{Pool, Shape};
use crate::laws::report::{Counterexample, Finding, Report, Results, Verdict};
use crate::laws::shrink::shrink;
use crate::laws::{Corpus, Options};
use crate::plugin::{PluginHash, World};

/// The sizes of large values, in turn. The last is close to the limit of a value.
const LARGE_BYTES: [usize; 16] = [
    300, 5_000, 300, 1_200, 70_000, 300, 5_000, 1_200, 20_000, 300, 5_000, 1_200, 70_000, 300, 5_000,
    1_000_000,
];
/// Once a call has used this much fuel, values stay below 20 kB, so that a slow plugin is checked in time.
const SLOW_CALL_FUEL: u64 = 100_000_000;
/// With this many distinct values, a merge must give more than one result (L9).
const VALUES_FOR_CONSTANT_MIN: usize = 8;
/// L9 is decided only after this many results.
const RESULTS_MIN: u32 = 20;

struct Search<'a> {
    checker: &'a Checker<'a>,
    findings: Vec<Finding>,
    results: Results,
    /// Up to two distinct results of L9's cases.
    distinct: BTreeSet<Bytes>,
    /// The first case of L9 and its result.
    example: Option<(Case, Answer)>,
}

pub(super) fn run(checker: &Checker<'_>, corpus: &Corpus, options: Options<'_>) -> Report {
    let laws: Vec<Law> = Law::ALL.into_iter().filter(|law| law.applies_to(checker.world)).collect();
    let findings = laws.iter().map(|&law| Finding { law, cases: 0, verdict: Verdict::NotTried }).collect();
    let mut search =
        Search { checker, findings, results: Results::default(), distinct: BTreeSet::new(), example: None };

    let mut pool = Pool::new(checker, options.seed, corpus.operations.clone());
    let samples = corpus.values.iter().enumerate();
    let rejected_samples =
        samples.filter_map(|(at, value)| Some((at, pool.add_original(value.clone()).err()?))).collect();
    for conflict in corpus.conflicts.iter().filter(|_| checker.world == World::Resolver) {
        let case = Case { key: checker.default_key.clone(), items: conflict.clone(), ..Case::default() };
        if case.values().into_iter().all(|value| pool.add_original(value).is_ok()) {
            laws.iter().for_each(|&law| search.try_case(law, case.clone()));
        }
    }
    pool.fill();

    let mut rounds = 0;
    while rounds < options.cases && !checker.is_past_deadline() && !search.has_failing_calls() {
        let shape = shape_of(rounds, checker);
        pool.grow();
        for &law in &laws {
            // The largest values are slow, so only the laws that they most often violate get them.
            let is_huge = matches!(shape, Shape::Large(100_000..));
            let is_plain = law == Law::Merges || is_huge && !matches!(law, Law::Order | Law::Idempotent);
            if search.is_open(law)
                && let Some(case) = pool.case(law, if is_plain { Shape::Few } else { shape })
            {
                search.try_case(law, case);
            }
        }
        std::mem::take(&mut pool.failed).into_iter().for_each(|case| search.try_case(Law::Resources, case));
        rounds += 1;
        (options.progress)(rounds);
    }
    search.decide_merges(pool.len());
    for finding in &mut search.findings {
        if finding.verdict == Verdict::Holds && pool.len() < 2 {
            finding.verdict = Verdict::NotTried;
        }
    }
    Report {
        world: Some(checker.world),
        findings: search.findings,
        rejected_samples,
        rejected_generated: pool.rejected_generated,
        values: pool.len(),
        results: search.results,
        deadline_passed: rounds < options.cases && checker.is_past_deadline(),
        most: checker.most.get(),
        budget_needed: checker.budget_needed.get(),
        ..Report::empty(PluginHash([0; 32]), options.seed)
    }
}

fn shape_of(round: u32, checker: &Checker<'_>) -> Shape {
    match round % 10 {
        3 => Shape::Many,
        7 => match LARGE_BYTES[round as usize / 10 % LARGE_BYTES.len()] {
            20_000.. if checker.most.get().fuel > SLOW_CALL_FUEL => Shape::Large(LARGE_BYTES[0]),
            size => Shape::Large(size),
        },
        _ => Shape::Few,
    }
}

pub(super) fn replay(checker: &Checker<'_>, found_under: Law, case: Case) -> Option<(Law, Counterexample)> {
    // The states that the author vouched for are not recorded, so these count as such.
    checker.originals.borrow_mut().extend(case.values());
    let violation = match evaluate_if_valid(checker, found_under, &case) {
        Err(Stop::Violated(violation)) => *violation,
        Ok(()) if found_under == Law::Merges => match result_of(checker, &case).ok()? {
            answer @ (Answer::Delete | Answer::Unresolved(_)) => unmerged(&answer),
            _ => return None,
        },
        _ => return None,
    };
    Some((
        violation.law.unwrap_or(found_under),
        Counterexample::new(checker.world, found_under, case, violation),
    ))
}

/// Returns the plugin's result for a case.
fn result_of(checker: &Checker<'_>, case: &Case) -> Outcome<Answer> {
    match checker.world {
        World::Resolver => checker.resolve(&case.items),
        _ => checker.merge(&case.values().iter().collect::<Vec<_>>()).map(Answer::Value),
    }
}

fn unmerged(answer: &Answer) -> Violation {
    Violation::new("concurrent values are not merged", describe(answer), "a value")
}

impl Search<'_> {
    fn finding(&mut self, law: Law) -> &mut Finding {
        self.findings
            .iter_mut()
            .find(|finding| finding.law == law)
            .expect("only laws that apply are evaluated")
    }

    /// Returns whether another case could change the verdict on `law`.
    fn is_open(&mut self, law: Law) -> bool {
        let is_binding = law.refuses(self.checker.world);
        match self.finding(law).verdict {
            Verdict::Refused(_) => false,
            Verdict::Warned(_) => is_binding,
            Verdict::Holds | Verdict::NotTried => true,
        }
    }

    /// Returns whether L8 is violated and calls are slow. A plugin that loops uses all its fuel in each case,
    /// and is refused already.
    fn has_failing_calls(&mut self) -> bool {
        !self.is_open(Law::Resources) && self.checker.most.get().fuel >= SLOW_CALL_FUEL
    }

    fn try_case(&mut self, law: Law, mut case: Case) {
        let checker = self.checker;
        if self.has_failing_calls() {
            return;
        }
        let mut outcome = Err(Stop::Inapplicable);
        if case.key != checker.default_key {
            outcome = evaluate_if_valid(checker, law, &case);
        }
        // The plugin may accept these values only for the default key.
        if outcome == Err(Stop::Inapplicable) {
            case.key = checker.default_key.clone();
            outcome = evaluate(checker, law, &case);
        }
        match outcome {
            Ok(()) => {
                let finding = self.finding(law);
                finding.cases += 1;
                if finding.verdict == Verdict::NotTried {
                    finding.verdict = Verdict::Holds;
                }
                if law == Law::Merges {
                    self.count_result(case);
                }
            }
            Err(Stop::Violated(violation)) => self.record(law, case, *violation, true),
            Err(Stop::Inapplicable) => {}
        }
    }

    /// Records a violation, unless its law already has one that is as serious.
    fn record(&mut self, found_under: Law, case: Case, violation: Violation, can_shrink: bool) {
        let (checker, law) = (self.checker, violation.law.unwrap_or(found_under));
        let is_warning = violation.is_warning || !law.refuses(checker.world);
        let finding = self.finding(law);
        match finding.verdict {
            Verdict::Refused(_) => return,
            Verdict::Warned(_) if is_warning => return,
            _ => finding.cases += 1,
        }
        let (case, violation) =
            if can_shrink { shrink(checker, found_under, case, violation) } else { (case, violation) };
        let example = Box::new(Counterexample::new(checker.world, found_under, case, violation));
        finding.verdict = if is_warning { Verdict::Warned(example) } else { Verdict::Refused(example) };
    }

    fn count_result(&mut self, case: Case) {
        let Ok(answer) = result_of(self.checker, &case) else { return };
        match &answer {
            Answer::Keep { value, .. } | Answer::Value(value) => {
                self.results.merged += 1;
                if self.distinct.len() < 2 {
                    let is_state = self.checker.world != World::Resolver;
                    self.distinct.extend(if is_state {
                        self.checker.identity(value).ok()
                    } else {
                        Some(value.clone())
                    });
                }
            }
            Answer::Delete => self.results.deleted += 1,
            _ => self.results.unresolved += 1,
        }
        let is_merged = |answer: &Answer| matches!(answer, Answer::Keep { .. } | Answer::Value(_));
        if self.example.as_ref().is_none_or(|(_, known)| is_merged(known) && !is_merged(&answer)) {
            self.example = Some((case, answer));
        }
    }

    /// Decides the part of L9 that no single case can violate: that merges happen, and use their input.
    fn decide_merges(&mut self, values: usize) {
        let Results { merged, deleted, unresolved } = self.results;
        let total = merged + deleted + unresolved;
        let Some((case, answer)) = self.example.take().filter(|_| total >= RESULTS_MIN) else { return };
        let violation = if merged == 0 {
            unmerged(&answer)
        } else if merged * 10 < total {
            unmerged(&answer).warning()
        } else if self.distinct.len() < 2 && values >= VALUES_FOR_CONSTANT_MIN {
            let reason = "all merges have the same result or fingerprint";
            Violation::new(reason, describe(&answer), "a result that depends on the input")
        } else {
            return;
        };
        self.record(Law::Merges, case, violation, false);
    }
}

//! The search for counterexamples: runs the rounds, and turns their outcomes into a [`Report`].

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::call::{Answer, Call, Sibling};
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Stop, Violation};
use crate::laws::evaluate::{evaluate, evaluate_if_valid};
use crate::laws::law::{Law, has_siblings};
use crate::laws::loss;
use crate::laws::merges::{self, Tally};
use crate::laws::pool::{Pool, Shape};
use crate::laws::report::{Counterexample, Finding, Report, Verdict};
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
/// L11 gets several cases in each round, because they are cheap, and each tests only a few places of a value.
const LOSS_CASES: usize = 3;
/// The size of L11's largest cases.
const LOSS_BYTES_MAX: usize = 70_000;
/// How many binary cases must each lose an edit before L11 counts as violated.
const UNCOMBINED_MIN: u32 = 10;

struct Search<'a> {
    checker: &'a Checker<'a>,
    findings: Vec<Finding>,
    tally: Tally,
    /// The latest result of a three-way merge, which becomes an input of later cases.
    result: Option<Bytes>,
    /// The first binary case of L11 that lost an edit, and the number of such cases.
    uncombined: Option<(Case, Violation, u32)>,
}

pub(super) fn run(checker: &Checker<'_>, corpus: &Corpus, options: Options<'_>) -> Report {
    let laws: Vec<Law> = Law::ALL.into_iter().filter(|law| law.applies_to(checker.world)).collect();
    let findings = laws.iter().map(|&law| Finding { law, cases: 0, verdict: Verdict::NotTried }).collect();
    let mut search = Search { checker, findings, tally: Tally::default(), result: None, uncombined: None };

    let mut pool = Pool::new(checker, options.seed, corpus.operations.clone());
    let samples = corpus.values.iter().enumerate();
    let rejected_samples =
        samples.filter_map(|(at, value)| Some((at, pool.add_original(value.clone()).err()?))).collect();
    for conflict in corpus.conflicts.iter().filter(|_| checker.world == World::Resolver) {
        let case = Case { key: checker.default_key.clone(), items: conflict.clone(), ..Case::default() };
        if case.values().into_iter().all(|value| pool.add_original(value).is_ok()) {
            for &law in laws.iter().filter(|law| **law != Law::Lossless) {
                search.try_case(law, case.clone());
            }
        }
    }
    pool.fill();
    let mut loss_cases = loss::Cases::new(checker, options.seed, pool.models());

    let mut rounds = 0;
    while rounds < options.cases && !checker.is_past_deadline() && !search.has_failing_calls() {
        let shape = shape_of(rounds, checker);
        pool.grow();
        for &law in &laws {
            if law == Law::Lossless {
                search.try_losses(&mut loss_cases, shape);
            } else if search.is_open(law)
                && let Some(case) =
                    pool.case(law, if takes(law, shape, checker.world) { shape } else { Shape::Few })
            {
                search.try_case(law, case);
            }
        }
        if let Some(result) = search.result.take() {
            pool.add_result(result);
        }
        std::mem::take(&mut pool.failed).into_iter().for_each(|case| search.try_case(Law::Resources, case));
        rounds += 1;
        (options.progress)(rounds);
    }
    let deadline_passed = rounds < options.cases && checker.is_past_deadline();
    if let Some((case, violation)) = search.tally.decide(checker, deadline_passed) {
        search.record(Law::Merges, case, violation, false);
    }
    search.decide_uncombined();
    search.compare_fingerprints(pool.values());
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
        results: search.tally.results,
        rounds,
        deadline_passed,
        timed_out: checker.timed_out.get(),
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

/// Returns whether `law` gets cases of this shape.
fn takes(law: Law, shape: Shape, world: World) -> bool {
    match (law, shape) {
        // The largest values are slow, so only the laws that they most often violate get them.
        (_, Shape::Large(100_000..)) => matches!(law, Law::Order | Law::Idempotent),
        (Law::Merges, _) => world == World::ThreeWay,
        _ => true,
    }
}

pub(super) fn replay(checker: &Checker<'_>, found_under: Law, case: Case) -> Option<(Law, Counterexample)> {
    // The states that the author vouched for are not recorded, so these count as such.
    checker.originals.borrow_mut().extend(case.values());
    let outcome = evaluate_if_valid(checker, found_under, &case)
        .and_then(|result| result.map_or(Ok(()), |answer| merges::replay(checker, &case, &answer)));
    let Err(Stop::Violated(violation)) = outcome else { return None };
    Some((
        violation.law.unwrap_or(found_under),
        Counterexample::new(checker.world, found_under, case, *violation),
    ))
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
    /// and is refused already. A call that timed out would do so again.
    fn has_failing_calls(&mut self) -> bool {
        let has_timeout = self.checker.timed_out.get()
            && matches!(self.finding(Law::Resources).verdict, Verdict::Warned(_));
        has_timeout || !self.is_open(Law::Resources) && self.checker.most.get().fuel >= SLOW_CALL_FUEL
    }

    fn try_losses(&mut self, cases: &mut loss::Cases<'_>, shape: Shape) {
        for number in 0..LOSS_CASES {
            let large = match shape {
                // One case of the largest size is enough, because it is slow.
                Shape::Large(size) if size < LOSS_BYTES_MAX || number == 0 => Some(size.min(LOSS_BYTES_MAX)),
                _ => None,
            };
            if self.is_open(Law::Lossless)
                && let Some(case) = cases.draw(large)
            {
                self.try_case(Law::Lossless, case);
            }
        }
    }

    /// Two bytes of a binary value may belong to one field, so a lost edit counts only if no case kept both.
    fn decide_uncombined(&mut self) {
        if let Some((case, violation, UNCOMBINED_MIN..)) = self.uncombined.take()
            && self.finding(Law::Lossless).cases == 0
        {
            self.record(Law::Lossless, case, violation, false);
        }
    }

    /// Examines the values that share a fingerprint. Two values of one case rarely do, even if it is weak.
    fn compare_fingerprints<'v>(&mut self, values: impl Iterator<Item = &'v Bytes>) {
        let checker = self.checker;
        if has_siblings(checker.world) {
            return;
        }
        let mut known = BTreeMap::new();
        for value in values {
            let Ok(Answer::Fingerprint(Some(fingerprint))) =
                checker.call(|key| Call::Fingerprint { key, state: value.clone() })
            else {
                return;
            };
            let Some(other) = known.insert(fingerprint, value) else { continue };
            let items = (1..).zip([other, value]).map(|(actor, state)| Sibling {
                dots: vec![(actor, 1)],
                millis: 0,
                logical: 0,
                content: Some(state.clone()),
                content_type: None,
            });
            let case = Case { key: checker.default_key.clone(), items: items.collect(), ..Case::default() };
            if let Err(Stop::Violated(violation)) = evaluate(checker, Law::Lossless, &case)
                && violation.law == Some(Law::Canonical)
            {
                return self.record(Law::Lossless, case, *violation, true);
            }
        }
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
            Ok(result) => {
                let finding = self.finding(law);
                finding.cases += 1;
                if finding.verdict == Verdict::NotTried {
                    finding.verdict = Verdict::Holds;
                }
                if let Some(answer) = result {
                    if let (Answer::Keep { value, .. }, World::ThreeWay) = (&answer, checker.world) {
                        self.result = Some(value.clone());
                    }
                    self.tally.count(checker, case, answer);
                }
            }
            Err(Stop::Violated(violation)) if violation.reason == loss::NEVER_COMBINES => {
                self.uncombined.get_or_insert((case, *violation, 0)).2 += 1;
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
        let (case, violation) = if can_shrink && !checker.timed_out.get() {
            shrink(checker, found_under, case, violation)
        } else {
            (case, violation)
        };
        let example = Box::new(Counterexample::new(checker.world, found_under, case, violation));
        finding.verdict = if is_warning { Verdict::Warned(example) } else { Verdict::Refused(example) };
    }
}

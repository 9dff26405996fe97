//! Shrinks a counterexample to fewer items and steps, and then to fewer and simpler bytes, as long as it
//! remains valid and violates the same law.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::call::Base;
use crate::laws::case::{Case, canonical};
use crate::laws::checker::{Checker, Stop, Violation};
use crate::laws::evaluate::evaluate_if_valid;
use crate::laws::law::{Law, has_siblings};
use crate::laws::mutate::{elements, unnested};

/// The maximum number of candidates to try.
const ATTEMPTS_MAX: u32 = 1_500;
/// The fuel after which no further candidate is tried: about a second of CPU.
const FUEL_MAX: u64 = 2_000_000_000;
/// The longest value whose bytes are simplified one by one.
const SIMPLIFIED_BYTES_MAX: usize = 16;

/// Returns the smallest case found that has the same kind of violation as `case`.
pub(super) fn shrink(checker: &Checker<'_>, law: Law, case: Case, violation: Violation) -> (Case, Violation) {
    // L11 names the place of a loss, so a large example is still clear.
    let fuel = if law == Law::Lossless { FUEL_MAX / 10 } else { FUEL_MAX };
    let fuel_end = checker.fuel.get().saturating_add(fuel);
    let time_kept = checker.time_left().map(|left| left / 5 * 4);
    let mut shrinker =
        Shrinker { checker, law, case, violation, attempts_left: ATTEMPTS_MAX, fuel_end, time_kept };
    loop {
        let before = shrinker.case.clone();
        shrinker.pass();
        if shrinker.case == before {
            return (shrinker.case, shrinker.violation);
        }
    }
}

struct Shrinker<'a> {
    checker: &'a Checker<'a>,
    law: Law,
    case: Case,
    violation: Violation,
    attempts_left: u32,
    fuel_end: u64,
    /// How much of the time before the deadline is kept for the other laws.
    time_kept: Option<Duration>,
}

fn without(bytes: &[u8], range: Range<usize>) -> Bytes {
    [&bytes[..range.start], &bytes[range.end..]].concat().into()
}

/// Returns `bytes` without these elements and their separators.
fn without_elements(bytes: &[u8], unwanted: &BTreeSet<&[u8]>) -> Bytes {
    let (mut kept, mut from) = (Vec::new(), 0);
    for element in elements(bytes).into_iter().filter(|element| unwanted.contains(&bytes[element.clone()])) {
        kept.extend_from_slice(&bytes[from..element.start]);
        from = element.end;
        match bytes.get(from) {
            Some(b',' | b';' | b'\n') => from += 1,
            _ => drop(kept.pop_if(|last| *last == b',')),
        }
    }
    [&kept, &bytes[from..]].concat().into()
}

impl Shrinker<'_> {
    /// Tries every kind of reduction once.
    fn pass(&mut self) {
        self.remove_runs(|case| case.items.len(), |case, run| drop(case.items.drain(run)));
        self.remove_runs(|case| case.steps.len(), |case, run| drop(case.steps.drain(run)));
        let key = self.checker.default_key.clone();
        self.attempt(|case| case.key = key);
        self.attempt(|case| case.items.iter_mut().for_each(|item| item.content_type = None));
        self.attempt(|case| {
            for (number, item) in (1..).zip(&mut case.items) {
                (item.dots, item.millis, item.logical) = (vec![(number, 1)], 1_000, 0);
            }
        });
        self.attempt(|case| {
            if let Some(Base::Value { content_type, .. }) = &mut case.base {
                *content_type = None;
            }
        });
        while self.attempt(|case| {
            for content in case.contents() {
                *content = unnested(content).unwrap_or_else(|| content.clone());
            }
        }) {}
        let count = self.case.contents().len();
        if (self.case.base.is_some() || self.law == Law::Lossless) && count > 0 {
            self.remove_shared_elements();
        }
        // Changing one value alone would add edits, which hide those that are lost.
        if self.law == Law::Lossless {
            return;
        }
        for at in 0..count {
            self.remove_elements(at);
        }
        // A tie needs what the values have in common, so remove that from all of them at once.
        self.remove_runs(
            |case| case.contents().iter().map(|content| content.len()).min().unwrap_or(0),
            |case, run| {
                case.contents().into_iter().for_each(|content| *content = without(content, run.clone()))
            },
        );
        for at in 0..count {
            self.remove_runs(
                |case| case.contents()[at].len(),
                |case, run| {
                    let content = case.contents().swap_remove(at);
                    *content = without(content, run);
                },
            );
            self.simplify(at);
        }
    }

    /// Removes runs of the first value's elements from all values, which leaves the edits of a base intact.
    fn remove_shared_elements(&mut self) {
        self.remove_runs(
            |case| elements(case.contents()[0]).len(),
            |case, run| {
                let first = case.contents()[0].clone();
                let unwanted = elements(&first).drain(run).map(|element| &first[element]).collect();
                case.contents()
                    .into_iter()
                    .for_each(|content| *content = without_elements(content, &unwanted));
            },
        );
    }

    /// Removes runs of elements together with their separators, which keeps JSON and lists valid.
    fn remove_elements(&mut self, at: usize) {
        for edge in [|element: &Range<usize>| element.start, |element: &Range<usize>| element.end] {
            self.remove_runs(
                |case| elements(case.contents()[at]).len().saturating_sub(1),
                |case, run| {
                    let content = case.contents().swap_remove(at);
                    let all = elements(content);
                    *content = without(content, edge(&all[run.start])..edge(&all[run.end]));
                },
            );
        }
    }

    /// Tries to remove runs from a sequence, longest first.
    fn remove_runs(&mut self, length: impl Fn(&mut Case) -> usize, remove: impl Fn(&mut Case, Range<usize>)) {
        let mut left = length(&mut self.case);
        let mut run = left;
        while run > 0 {
            let mut from = 0;
            while from < left && self.can_go_on() {
                let to = left.min(from + run);
                match self.attempt(|case| remove(case, from..to)) {
                    true => left = length(&mut self.case),
                    false => from = to,
                }
            }
            // A long sequence that survives many cuts needs its length; leave attempts for the others.
            run = if left > 32 * run { 0 } else { run / 2 };
        }
    }

    fn simplify(&mut self, at: usize) {
        let length = self.case.contents()[at].len();
        for index in (0..length).filter(|_| length <= SIMPLIFIED_BYTES_MAX) {
            for plain in *b"a0" {
                self.attempt(|case| {
                    let content = case.contents().swap_remove(at);
                    if !b"ab01".contains(&content[index]) {
                        *content = [&content[..index], &[plain], &content[index + 1..]].concat().into();
                    }
                });
            }
        }
    }

    fn can_go_on(&self) -> bool {
        self.attempts_left > 0
            && self.checker.fuel.get() < self.fuel_end
            && self.checker.time_left().zip(self.time_kept).is_none_or(|(left, kept)| left > kept)
    }

    /// Keeps the changed case if it still has the violation, and returns whether it does.
    fn attempt(&mut self, change: impl FnOnce(&mut Case)) -> bool {
        let mut case = self.case.clone();
        change(&mut case);
        if case == self.case || !self.can_go_on() {
            return false;
        }
        self.attempts_left -= 1;
        let has_equal_values = || {
            let values: Vec<_> = case.items.iter().filter(|item| item.content.is_some()).cloned().collect();
            values.len() != canonical(values).len()
        };
        if has_siblings(self.checker.world) && has_equal_values() {
            return false;
        }
        match evaluate_if_valid(self.checker, self.law, &case) {
            Err(Stop::Violated(found))
                if (found.law, found.is_warning) == (self.violation.law, self.violation.is_warning)
                    && (self.law != Law::Lossless || found.reason == self.violation.reason) =>
            {
                (self.case, self.violation) = (case, *found);
                true
            }
            _ => false,
        }
    }
}

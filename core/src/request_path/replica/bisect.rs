//! Finds the operand that makes a join fail, by bisection.
//!
//! ```text
//!   a join of all fails ─▶ each is validated again ─▶ the largest is joined with half of the rest, with
//!                                                     the other half, with quarters of a half that fails …
//! ```
//!
//! Successful joins are kept. An operand is quarantined if it fails to join with a base that has joined
//! others. If the largest operand joins with none of several, the largest is quarantined. Of two that do not
//! join, the smaller is.

use crate::model::version::{DotSet, Fragments};

/// The state of the search after a failed join.
pub(super) struct Bisection {
    base: DotSet,
    /// Whether the base has joined with another operand.
    proven: bool,
    groups: Vec<Vec<DotSet>>,
    doubted: Vec<DotSet>,
    failing: Vec<(DotSet, String)>,
}

/// The next step of the search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Validate(DotSet),
    Join(Vec<DotSet>),
    /// The search is over. Quarantine these operands, for these reasons.
    Quarantine(Vec<(DotSet, String)>),
}

impl Bisection {
    /// Starts a search among the operands of a failed join.
    pub(super) fn of(operands: &[DotSet]) -> Bisection {
        let dots = |claim: &DotSet| claim.spans().iter().map(|span| span.upto - span.after).sum::<u64>();
        let (mut base, mut most) = (DotSet::new(), 0);
        for claim in operands {
            if dots(claim) > most {
                (base, most) = (claim.clone(), dots(claim));
            }
        }
        let backoff = operands.iter().filter(|claim| **claim != base).cloned().collect();
        let doubted = operands.to_vec();
        Bisection { base, proven: false, groups: vec![backoff], doubted, failing: Vec::new() }
    }

    /// Returns the next step, given the key's current fragments.
    pub(super) fn next(&mut self, now: &Fragments) -> Step {
        while let Some(claim) = self.doubted.pop() {
            if now.valid().any(|fragment| fragment.claim == claim) {
                return Step::Validate(claim);
            }
        }
        let valid: Vec<&DotSet> = now.valid().map(|fragment| &fragment.claim).collect();
        let Some(base) = valid.iter().copied().find(|claim| self.base.within(claim)).cloned() else {
            return Step::Quarantine(Vec::new());
        };
        while let Some(group) = self.groups.pop() {
            let mut operands: Vec<DotSet> =
                group.into_iter().filter(|claim| *claim != base && valid.contains(&claim)).collect();
            if !operands.is_empty() {
                operands.insert(0, base);
                return Step::Join(operands);
            }
        }
        let mut failing = std::mem::take(&mut self.failing);
        if !self.proven && failing.len() > 1 {
            failing.truncate(1);
            failing[0].0 = base;
        }
        Step::Quarantine(failing)
    }

    /// Records that a requested join succeeded.
    pub(super) fn joined(&mut self, operands: &[DotSet]) {
        self.proven = true;
        self.base = DotSet::union(operands.iter());
    }

    /// Records that a requested join failed because of its operands.
    pub(super) fn failed(&mut self, operands: &[DotSet], reason: &str) {
        let group = operands.get(1..).unwrap_or_default();
        match group {
            [] => {}
            [one] => self.failing.push((one.clone(), reason.to_owned())),
            several => {
                let (first, second) = several.split_at(several.len() / 2);
                self.groups.push(second.to_vec());
                self.groups.push(first.to_vec());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::{FragmentValue, Stamp, ValidationStatus};
    use bytes::Bytes;

    fn dot(actor: u64) -> Dot {
        Dot { actor: ActorId(actor), counter: 1 }
    }

    /// Runs a search in which any join that includes one of `bad` fails.
    fn search(count: u64, bad: &[u64]) -> (Vec<u64>, Fragments, usize) {
        let mut state = Fragments::default();
        for actor in 1..=count {
            state.put(
                dot(actor),
                0,
                Stamp::default(),
                FragmentValue::new(Bytes::from(vec![b'x']), ValidationStatus::valid(1)),
            );
        }
        let fails = |claims: &[DotSet]| {
            let of = |actor: &u64| claims.iter().any(|claim| claim.contains(dot(*actor)));
            bad.iter().any(of)
        };
        let all: Vec<DotSet> = state.iter().map(|fragment| fragment.claim.clone()).collect();
        let mut bisection = Bisection::of(&all);
        let (mut joins, mut validated) = (0, 0);
        loop {
            match bisection.next(&state) {
                Step::Validate(_) => validated += 1,
                Step::Join(operands) => {
                    joins += 1;
                    if fails(&operands) {
                        bisection.failed(&operands, "it does not join");
                    } else {
                        state.joined(
                            &operands,
                            FragmentValue::new(Bytes::from(vec![b'x']), ValidationStatus::valid(1)),
                        );
                        bisection.joined(&operands);
                    }
                }
                Step::Quarantine(quarantined) => {
                    assert_eq!(validated, count as usize);
                    let named =
                        |(claim, _): &(DotSet, String)| (1..=count).find(|actor| claim.contains(dot(*actor)));
                    return (quarantined.iter().filter_map(named).collect(), state, joins);
                }
            }
        }
    }

    #[test]
    fn the_operand_that_no_join_takes_in_is_found_and_the_others_are_joined() {
        for bad in [2, 17, 40] {
            let (quarantined, state, joins) = search(40, &[bad]);
            assert_eq!((quarantined, state.len()), (vec![bad], 2), "{bad} and the join of the others");
            assert!(joins <= 14, "{joins} joins of 40 operands");
        }
        let (mut quarantined, state, _) = search(40, &[3, 30]);
        quarantined.sort_unstable();
        assert_eq!((quarantined, state.len()), (vec![3, 30], 3));
    }

    #[test]
    fn where_the_largest_joins_with_none_it_is_the_largest() {
        let (quarantined, state, _) = search(5, &[1]);
        assert_eq!((quarantined, state.len()), (vec![1], 5), "the others are joined next");
        assert_eq!(search(2, &[2]).0, [2], "of two the smaller");
    }
}

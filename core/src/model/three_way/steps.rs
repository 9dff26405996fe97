//! Searches the kept values for the steps of a replay, and puts them in order (R23).
//!
//! A step is used only if the lineage of `before` is exactly what `after` shares with the result so far. No write is
//! therefore skipped or applied twice. Two further rules hold as long as the values that they need are kept:
//!
//! - A step spans no join. Two joins can choose different winners, and that difference is nobody's edit. A put
//!   without a base may contain such a choice too, so it belongs in the trunk. If several versions have one, its step
//!   starts from a merge of the siblings that its client saw.
//! - An edit with several copies is applied after the writes that precede any of them, so none of those undoes it.
//!
//! This module tries the rules from the strictest on, and `trunk` runs each search.

use super::deleted::Deleted;
use super::kept::Kept;
use super::trunk::Replay;
use super::{Place, Resends, retries, winners_can_differ};
use crate::base::id::Dot;
use crate::model::version::{Past, Siblings};
use std::cell::LazyCell;
use std::cmp::Reverse;

/// How many versions are tried as the trunk. Another one helps if only its own steps are no longer kept.
const TRUNKS_MAX: usize = 3;
/// How many versions are tried as the trunk before a guess is accepted.
const EXACT_TRUNKS_MAX: usize = 16;

/// The value to start from, and the steps that add all other writes.
pub(super) struct Plan {
    pub(super) start: Place,
    pub(super) steps: Vec<Step>,
    /// Whether an attempt takes the place of a retry that had seen more writes, and so may have made another change.
    pub(super) displaces_retry: bool,
    /// The attempts that are passed before their retries, although the writes in between may have built on them.
    pub(super) left_out: Vec<Dot>,
}

impl Plan {
    pub(super) fn is_guess(&self) -> bool {
        self.displaces_retry || !self.left_out.is_empty() || self.steps.iter().any(|step| step.is_guess)
    }
}

/// The values before and after one or more writes.
pub(super) struct Step {
    pub(super) before: Before,
    pub(super) after: Place,
    /// Whether the two may also differ in something that none of the writes has changed.
    pub(super) is_guess: bool,
    /// Whether the writes count as earlier than the result so far (see `retries`).
    pub(super) is_earlier: bool,
}

/// The value from which a step starts.
#[derive(PartialEq)]
pub(super) enum Before {
    Nothing,
    Kept(Place),
    /// The merge of these versions, with a base for each after the first.
    Merged(Vec<Place>, Vec<Before>),
}

/// Which steps a search accepts.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Accepts {
    /// Those that are shown to consist of runs of edits with a known base.
    Runs,
    /// Also those in which a missing value may hide a join.
    Edits,
    /// Also those with a client's own merge of siblings.
    Resolutions,
    /// Also those that span a join.
    Joins,
}

/// The rules of one search.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) resends: &'a Resends,
    /// The copies that are applied only when no other step is possible.
    pub(super) postponed: &'a [Dot],
    /// The same, for copies that a join has already put in order. They may stay in the trunk.
    pub(super) joined: &'a [Dot],
    pub(super) accepts: Accepts,
    /// What may be skipped when no step is possible.
    pub(super) deleted: Option<&'a Deleted>,
}

/// Returns the ways to join the versions, best first. There can be several, because the values of one may be too large to
/// restore. `pasts` are those of the state's values, in the order in which they are joined, followed by those of its
/// hidden versions.
pub(super) fn find(state: &Siblings, pasts: &[Past], resends: &Resends) -> Vec<Plan> {
    let attempts = resends.with_attempts(state);
    let kept = Kept::of(state, pasts, &attempts);
    let versions = Vec::from_iter((0..kept.chains.len()).map(|version| &kept.at((version, 0)).lineage));
    // A hidden retry is not replayed, but its other attempt must still follow what the retry overwrote.
    let mut holders = versions.clone();
    for ((dot, _), past) in state.hidden().zip(&pasts[versions.len()..]) {
        if !kept.abandoned.contains(dot) && !versions.iter().any(|version| version.dots.contains(*dot)) {
            holders.push(&past.ancestors()[0].lineage);
        }
    }
    let (copies, joined) = (attempts.unjoined(&holders), attempts.joined(&versions));

    let basic = Rules { resends, postponed: &[], joined: &[], accepts: Accepts::Joins, deleted: None };
    let mut trunks = Vec::from_iter(0..versions.len().min(TRUNKS_MAX));
    // Stored versions without lists of requests are joined by the basic rule alone.
    if !state.lists_requests() {
        return search(&kept, basic, &[Accepts::Joins], &trunks);
    }
    // The version with the most writes needs the fewest steps.
    trunks.extend((TRUNKS_MAX..versions.len()).max_by_key(|version| versions[*version].depth()));
    trunks.extend((TRUNKS_MAX..versions.len()).find(|version| {
        kept.without_base
            .iter()
            .any(|dot| versions[*version].dots.contains(*dot) && !versions[0].dots.contains(*dot))
    }));

    let mut accepted = vec![Accepts::Edits];
    if !kept.without_base.is_empty() && winners_can_differ(state) {
        accepted.push(Accepts::Resolutions);
    }
    accepted.push(Accepts::Joins);

    let mut preferred = Vec::new();
    if !attempts.is_empty() {
        let unordered = Rules { resends: &attempts, ..basic };
        // An attempt that is already joined still counts, because its value may be kept as a step.
        if !copies.is_empty() || !joined.is_empty() {
            preferred.push(Rules { postponed: &copies, joined: &joined, ..unordered });
        }
        preferred.push(unordered);
    }

    let deleted = LazyCell::new(|| Deleted::of(state, pasts));
    for rules in preferred.into_iter().chain([basic]) {
        let mut plans = search(&kept, rules, &accepted, &trunks);
        if plans.is_empty() && deleted.is_some() {
            // A skipped delete removes nothing from the trunk, so the one that has seen the most should be the trunk's own.
            let successors =
                (0..versions.len()).filter_map(|it| Some((pasts[it].deleted()?.depth(), Reverse(it))));
            let first = successors.max().map(|(_, Reverse(version))| version);
            let trunks = Vec::from_iter(first.into_iter().chain(trunks.iter().copied()));
            plans = search(&kept, Rules { deleted: deleted.as_ref(), ..rules }, &accepted, &trunks);
        }
        if !plans.is_empty() {
            for plan in &mut plans {
                retries::mark_late_steps(plan, &kept, &attempts);
            }
            return plans;
        }
    }
    Vec::new()
}

/// Like [`find`], for one way to treat copies and deletes. It tries the `accepted` kinds of steps in turn.
fn search(kept: &Kept, rules: Rules, accepted: &[Accepts], trunks: &[usize]) -> Vec<Plan> {
    let needs_proof = winners_can_differ(kept.state);
    let mut plans = Vec::new();
    for &accepts in accepted {
        let rules = Rules { accepts, ..rules };
        let mut found = trunks.iter().find_map(|trunk| Replay::onto(kept, rules, *trunk));
        if let Some(plan) = &mut found {
            for step in &mut plan.steps {
                step.is_guess = needs_proof && (step.is_guess || !kept.proves(step, rules));
            }
        }
        // Shorter steps or another trunk may avoid the guess. Skipping a delete only for that would undo it.
        let may_improve = accepts == Accepts::Edits && rules.deleted.is_none();
        if needs_proof && may_improve && found.as_ref().is_none_or(Plan::is_guess) {
            let exact = Rules { accepts: Accepts::Runs, ..rules };
            let mut candidates =
                (0..kept.chains.len()).filter(|trunk| *trunk < EXACT_TRUNKS_MAX || trunks.contains(trunk));
            let proven = candidates.find_map(|trunk| Replay::onto(kept, exact, trunk));
            // A search that was cut short may have overlooked the copy of an edit that it should have chosen.
            if let Some(proven) = proven.filter(|_| !kept.work.is_exhausted()) {
                let starts_with_attempt = |Plan { start, .. }: &Plan| {
                    kept.has_lone_attempt(&kept.at(*start).lineage, kept.pasts[start.0].deleted(), rules)
                };
                // The guess comes first if only it lets a retry count instead of its abandoned attempt.
                if starts_with_attempt(&proven)
                    && found.as_ref().is_some_and(|guess| !starts_with_attempt(guess))
                {
                    plans.extend(found.replace(proven));
                } else {
                    plans.push(proven);
                }
            }
        }
        if let Some(plan) = found {
            plans.push(plan);
            break;
        }
    }
    plans
}

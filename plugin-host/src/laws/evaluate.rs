//! Evaluates one law on one case, in any world.

use crate::call::Answer;
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome, Stop};
use crate::laws::law::Law;
use crate::laws::{history, lattice, loss, resolver, three_way};
use crate::plugin::World;

/// Evaluates `law`, assuming that the plugin accepts the case's values. L8 does not assume that, because
/// `validate` itself must not fail on any input. For L9, returns the plugin's result.
pub(super) fn evaluate(checker: &Checker<'_>, law: Law, case: &Case) -> Outcome<Option<Answer>> {
    checker.with_key(&case.key, || {
        if let Some(seed) = &case.generator_seed {
            return checker.generate(seed).map(|_| None);
        }
        if !checker.edits.allow(case) {
            return Err(Stop::Inapplicable);
        }
        if law == Law::Resources {
            checker.assume_valid(&case.inputs())?;
        }
        match (checker.world, law) {
            (_, Law::Lossless) => loss::evaluate(checker, case)?,
            _ if !law.applies_to(checker.world) => return Err(Stop::Inapplicable),
            (_, Law::Merges) => return result_of(checker, case).map(Some),
            (_, Law::Inflation) => history::evaluate(checker, case)?,
            (World::Resolver, _) => resolver::evaluate(checker, law, &case.items)?,
            (World::ThreeWay, _) => three_way::evaluate(checker, law, case)?,
            (World::Lattice | World::ReplicatedType, _) => lattice::evaluate(checker, law, &case.values())?,
        }
        Ok(None)
    })
}

/// Like [`evaluate`], for a case whose values may be invalid.
pub(super) fn evaluate_if_valid(checker: &Checker<'_>, law: Law, case: &Case) -> Outcome<Option<Answer>> {
    if law != Law::Resources {
        checker.with_key(&case.key, || checker.assume_valid(&case.inputs()))?;
    }
    evaluate(checker, law, case)
}

/// Returns the plugin's result for all items of a case.
pub(super) fn result_of(checker: &Checker<'_>, case: &Case) -> Outcome<Answer> {
    match checker.world {
        _ if case.items.len() < 2 => Err(Stop::Inapplicable),
        World::Resolver => checker.resolve(&case.items),
        World::ThreeWay => three_way::result_of(checker, case),
        World::Lattice | World::ReplicatedType => {
            checker.merge(&case.values().iter().collect::<Vec<_>>()).map(Answer::Value)
        }
    }
}

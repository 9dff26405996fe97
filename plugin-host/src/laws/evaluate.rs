//! Evaluates one law on one case, in any world.

use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome, Stop};
use crate::laws::law::Law;
use crate::laws::{history, lattice, resolver};
use crate::plugin::World;

/// Evaluates `law`, assuming that the plugin accepts the case's values. L8 does not assume that, because
/// `validate` itself must not fail on any input.
pub(super) fn evaluate(checker: &Checker<'_>, law: Law, case: &Case) -> Outcome {
    checker.with_key(&case.key, || {
        if let Some(seed) = &case.generator_seed {
            return checker.generate(seed).map(drop);
        }
        if law == Law::Resources {
            checker.assume_valid(&case.values())?;
        }
        match (checker.world, law) {
            _ if !law.applies_to(checker.world) => Err(Stop::Inapplicable),
            (_, Law::Inflation) => history::evaluate(checker, case),
            (World::Resolver, _) => resolver::evaluate(checker, law, &case.items),
            _ => lattice::evaluate(checker, law, &case.values()),
        }
    })
}

/// Like [`evaluate`], for a case whose values may be invalid.
pub(super) fn evaluate_if_valid(checker: &Checker<'_>, law: Law, case: &Case) -> Outcome {
    if law != Law::Resources {
        checker.with_key(&case.key, || checker.assume_valid(&case.values()))?;
    }
    evaluate(checker, law, case)
}

//! The calls of a module that answer one call of core.
//!
//! A three-way conflict takes one for each pair of values. A merged value is then validated, and so is a stored state
//! that a query or an operation could not decode.

use super::three_way::Conflict;
use super::unreadable;
use merganser_core::model::plugin::MergeReport;
use merganser_plugin_host::{Answer, Call, Failure, Limits, Report, Stats, World, validation};

/// The result of one call of a module.
pub(super) type Step = (Result<Answer, Failure>, Stats, Option<Report>);

/// The result of all steps.
pub(super) struct Outcome {
    pub(super) answer: Result<Answer, Failure>,
    pub(super) stats: Stats,
    pub(super) report: Option<Box<MergeReport>>,
}

/// Has `step` make each call of a module of this `world`. It also gets the fuel that the earlier ones have used.
pub(super) fn run(
    world: Option<World>,
    limits: &Limits,
    call: &Call,
    conflict: Option<&Conflict>,
    mut step: impl FnMut(&Call, u64) -> Step,
) -> Outcome {
    let mut stats = Stats::default();
    let mut step = |call: &Call| {
        // No further call starts once the calls together have taken as long as one may.
        if u128::from(stats.micros) > limits.cpu_time.as_micros() && matches!(call, Call::ThreeWay { .. }) {
            return (Err(Failure::Timeout), None);
        }
        let (answer, used, report) = step(call, stats.fuel);
        stats += used;
        (answer, report)
    };
    let (mut answer, report) = match conflict.filter(|_| world == Some(World::ThreeWay)) {
        Some(conflict) => conflict.merge(call.key(), &mut step),
        None => (step(call).0, None),
    };
    if unreadable::undecodable(&answer).is_some()
        && let Some(call) = unreadable::validation(call)
        && let Some(message) = unreadable::undecodable(&step(&call).0)
    {
        answer = Ok(Answer::Unresolved(unreadable::reason(message)));
    }
    if let Some(call) = validation::of_result(call, &answer) {
        answer = validation::judge(answer, step(&call).0);
    }
    Outcome { answer, stats, report }
}

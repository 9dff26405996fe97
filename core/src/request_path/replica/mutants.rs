//! The deliberate bugs of this component that take more than a line (see `base::mutant`).

use super::Neighbours;
use crate::base::mutant::mutant;
use crate::model::target::Target;
use crate::protocol::event::{Durability, Effect};
use crate::runtime::step::{Component, StepContext};

/// Logs a change in a batch of its own, after the change has been stored.
pub(super) fn log_late(ctx: &mut StepContext, components: &mut impl Neighbours, target: &Target) {
    if mutant!(ctx, LogInLaterBatch) {
        let ticket = ctx.ticket(Component::Replica);
        let ops = Vec::from_iter(components.log_change(ctx, ticket, target, None));
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }
}

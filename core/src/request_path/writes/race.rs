//! Races between conditional writes of one key.
//!
//! A condition is checked by a read before the write, so two writes can both pass it. Two mechanisms limit the damage:
//!
//! - **Keyspaces with siblings.** Once W replicas hold a conditional write, its coordinator reads R replicas again and reports the
//!   concurrent versions that it finds. With R + W > N, the later of two such reads sees the other write, so at least one
//!   of the two replies counts more than one sibling.
//! - **`lww` keyspaces.** A register is written without being read, so no loaded state orders two writes at one coordinator.
//!   [`LocalRegisters`] does that for the keys that have a conditional write in progress.

use super::{Action, Awaits, Condition, Write, Writes};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::catalog::Policy;
use crate::model::quorum::{Count, Scope};
use crate::model::request::{Acks, Problem};
use crate::model::version::{Context, KeyState, Register};
use crate::request_path::admitted::{Admitted, PreReadResult};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The newest register that this node has written, for each `lww` key with a conditional write in progress.
#[derive(Default)]
pub(super) struct LocalRegisters(BTreeMap<Bytes, LocalRegister>);

#[derive(Default)]
struct LocalRegister {
    conditional_writes: usize,
    newest: Register,
}

impl LocalRegisters {
    /// Starts to track the key of `write`, if it is a conditional write of a register.
    pub(super) fn track(&mut self, write: &Write) {
        if write.is_conditional_register() {
            self.0.entry(write.target.storage_key.clone()).or_default().conditional_writes += 1;
        }
    }

    /// Undoes [`LocalRegisters::track`] when the write ends.
    pub(super) fn release(&mut self, write: &Write) {
        let key = &write.target.storage_key;
        if let Some(local) = self.0.get_mut(key).filter(|_| write.is_conditional_register()) {
            local.conditional_writes -= 1;
            if local.conditional_writes == 0 {
                self.0.remove(key);
            }
        }
    }

    /// Records a register that this node has just written.
    pub(super) fn record(&mut self, storage_key: &Bytes, register: &Register) {
        if let Some(local) = self.0.get_mut(storage_key) {
            local.newest.sync(register);
        }
    }

    /// Refuses `write` if this node has written a register that its read did not see and that breaks its condition.
    pub(super) fn check(
        &self,
        cluster_view: &ClusterView,
        now: Millis,
        write: &Write,
    ) -> Result<(), Problem> {
        let (Some(condition), Some(context), Some(local)) =
            (write.condition, &write.context, self.0.get(&write.target.storage_key))
        else {
            return Ok(());
        };
        let newest = KeyState::Lww(local.newest.clone());
        if Condition::Unchanged.holds(now, context, &newest) || condition.holds(now, context, &newest) {
            return Ok(());
        }
        Err(Problem::Changed {
            is_conclusive: false,
            context: cluster_view.context_token_for_state(&write.target, &newest, now),
        })
    }
}

impl Write {
    fn is_conditional_register(&self) -> bool {
        self.condition.is_some() && self.target.entry.settings.policy == Policy::Lww
    }
}

impl Writes {
    /// Replies to a write that has met its quorum, after a second read if it may have raced.
    pub(super) fn quorum_met(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        acks: Acks,
    ) {
        let write = self.writes.get_mut(&op).expect("a write that ends leaves its replication");
        let Awaits::Replicas { applied_write, .. } = std::mem::replace(&mut write.awaits, Awaits::Key) else {
            unreachable!("a write is acknowledged only after it was sent with its dot");
        };
        write.awaits = Awaits::SiblingCount { applied_write, acks };
        if write.condition.is_none() || write.is_conditional_register() || mutant!(ctx, RaceUnreported) {
            return self.succeed(ctx, cluster_view, op);
        }
        let need = Count::of_reads(&write.target.entry.settings).within(Scope::Local);
        let required = cluster_view.requirement(&write.target, need);
        let (target, deadline) = (write.target.clone(), write.deadline.max(ctx.now));
        let admitted = Admitted { origin: Origin::Owner, target, need, sloppy: false, deadline, required };
        self.actions.push(Action::PreRead { write: op, admitted, at_least: Context::default() });
    }

    /// Handles the second read. Without R replies it is unknown whether the write raced, so its outcome is
    /// uncertain.
    pub(super) fn count_siblings(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        pre_read: &PreReadResult,
    ) {
        let Some(Awaits::SiblingCount { applied_write, .. }) =
            self.writes.get_mut(&op).map(|it| &mut it.awaits)
        else {
            return;
        };
        let (Ok(()), KeyState::Causal(found)) = (&pre_read.quorum, &pre_read.state) else {
            return self.give_up(ctx, cluster_view, op);
        };
        // Versions with equal bytes count separately: two clients that take a lock often write the same value.
        let concurrent = found.iter().filter(|(dot, version)| {
            *dot != applied_write.issued.dot
                && !applied_write.seen.contains(*dot)
                && !version.is_expired(pre_read.viewed_at)
        });
        applied_write.siblings = applied_write.siblings.max(1 + concurrent.count() as u32);
        self.succeed(ctx, cluster_view, op);
    }
}

//! Feeds the checker of sessions (C30), and decides when a read in a session may fail as `Stale`.

use super::clients::Attempt;
use super::levels::Entry;
use super::world::World;
use crate::exemptions::Exemption;
use crate::history::{KeyIndex, OpIndex};
use crate::properties::{Check, c30_sessions};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::catalog::Policy;
use merganser_core::model::request::{Operation, Problem, Request};
use merganser_core::model::version::Context;

/// How long the simulated nodes remember what they have collected.
pub(super) const GC_MARKER_MS: u64 = 60_000;

/// Returns the context that a read must cover. The simulated clients pass at most one.
fn session_token(request: &Request) -> Option<&Bytes> {
    match &request.operation {
        Operation::Get { at_least, .. } | Operation::Query { at_least, .. } => at_least.first(),
        _ => None,
    }
}

impl World {
    /// Checks C30 for a read that had to cover its client's earlier context.
    pub(super) fn check_session(&mut self, attempt: usize, shown: &Bytes, versions: &[Dot]) -> Check {
        let Attempt { op, request, .. } = &self.attempts[attempt];
        let op = *op;
        let Some(asked) = session_token(request) else { return Ok(()) };
        let key = self.history.ops[op].key;
        let (asked, shown) = (self.decode_context(key, asked)?, self.decode_context(key, shown)?);
        self.count("read in a session");
        // A lattice merges writes instead of replacing them.
        if !matches!(self.history.keys[key].policy, Policy::Lattice(_)) {
            c30_sessions::on_versions(&self.history, op, &asked, versions)?;
        }
        c30_sessions::on_read(&self.history, op, &asked, &shown)
    }

    /// Returns whether an attempt has failed as `Stale`, and may do so although nothing fails.
    pub(super) fn may_be_stale(&self, attempt: usize, problem: &Problem) -> bool {
        matches!(problem, Problem::Stale { .. })
            && (Exemption::SessionAhead.applies_if(self.attempts[attempt].begun_ahead)
                || Exemption::SessionCollected.applies_if(self.names_forgotten_write(attempt))
                || Exemption::RetriedPatchInDoubt.applies_if(self.is_patch_in_doubt(attempt)))
    }

    /// Returns whether a read's session has seen a write that none of the primaries which it may ask has now. The
    /// write may be lost, or still be in a hint or in another datacenter.
    pub(super) fn is_session_ahead(&self, op: OpIndex, entry: Entry, request: &Request) -> bool {
        let Some(asked) = self.session_context(entry.key, request) else { return false };
        let asked = Context { seen: asked.required(), ..asked };
        let is_ahead = |datacenter: Option<Datacenter>| {
            c30_sessions::on_read(&self.history, op, &asked, &self.held_by_primaries(entry.key, datacenter))
                .is_err()
        };
        match self.local_datacenters(entry, request.level) {
            Some(datacenters) => datacenters.into_iter().any(|datacenter| is_ahead(Some(datacenter))),
            None => is_ahead(None),
        }
    }

    /// Returns what the primaries of a key have seen, in one datacenter or in all.
    fn held_by_primaries(&self, key: KeyIndex, datacenter: Option<Datacenter>) -> Context {
        let mut held = Context::default();
        for node in self.primaries(key).into_iter().filter_map(|id| self.node_of(id)) {
            let machine = &self.machines[node];
            if datacenter.is_none_or(|datacenter| machine.datacenter == datacenter)
                && let Some(state) =
                    machine.kept_state(&self.options, &self.history.keys[key].storage_key, &[])
            {
                held.seen.join(&state.seen());
                held.stamp = held.stamp.max(Some(state.stamp()));
            }
        }
        held
    }

    /// Returns whether a read's session names a collected write, of which a primary may know nothing.
    fn names_forgotten_write(&self, attempt: usize) -> bool {
        let Attempt { entry, request, .. } = &self.attempts[attempt];
        let (Some(asked), Some(&round_us)) =
            (self.session_context(entry.key, request), self.first_round_us.get(&entry.key))
        else {
            return false;
        };
        let removed = c30_sessions::removed(&self.history, entry.key);
        let is_collected = match asked.stamp {
            Some(_) => asked.stamp <= removed.stamp,
            None => asked.seen.minus(&removed.seen) != asked.seen,
        };
        let has_restarted = |node: usize| {
            self.machines[node].process.as_ref().is_none_or(|process| process.begun_us >= round_us)
        };
        let has_expired = self.now_us - round_us >= GC_MARKER_MS * 1_000;
        let mut primaries = self.primaries(entry.key).into_iter().filter_map(|id| self.node_of(id));
        is_collected && (has_expired || primaries.any(has_restarted) || !self.moves.is_still_since(round_us))
    }

    fn session_context(&self, key: KeyIndex, request: &Request) -> Option<Context> {
        self.decode_context(key, session_token(request)?).ok()
    }
}

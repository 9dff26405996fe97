//! Write-back: the key's owner stores a resolution as an ordinary put (R3), limited by a circuit breaker
//! (R11).
//!
//! Only the first live primary of a key stores a resolver's result. If every replica did, each would issue a
//! dot, and the key would never converge. The owner waits for some time after the last client write, so that
//! clients with older contexts can still supersede their own sibling.
//!
//! A link that is down does not mean that a node is dead, so a primary stores nothing while gossip shows that
//! an earlier primary is alive. Every would-be owner has read a majority, so some member is linked to both
//! and relays their heartbeats. Two owners can therefore coexist only for as long as heartbeats take to
//! spread, and R4 makes that harmless.
//!
//! Lattices need none of this, because their joins issue no dot.

mod schedule;
mod sweep;

use super::driver::at_majority;
use super::{Change, Write, Writes};
use crate::base::id::{Dot, Millis, NodeId};
use crate::base::mutant::mutant;
use crate::cluster::membership::MemberState;
use crate::cluster::metadata::MetadataService;
use crate::cluster::view;
use crate::model::catalog::Policy;
use crate::model::plugin::PluginAnswer;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Context, KeyState, Receipt, Shown, Siblings, Stamp, expiry};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::admitted::{Admitted, PreReadResult};
use crate::request_path::class::FlowKind;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer, Timers};
use bytes::Bytes;
use schedule::Schedule;
use std::collections::BTreeSet;

/// The maximum number of write-backs of a key without a client write (R11).
const GENERATIONS_MAX: u32 = 8;
/// The maximum number of tripped keys that are remembered. Beyond it, some are reported again.
const TRIPPED_MAX: usize = 10_000;
/// The minimum cooldown after an attempt, which otherwise equals the key's write-back delay. It prevents a
/// busy loop when a resolution cannot be stored, for example on a full disk or without a majority.
const COOLDOWN_MS_MIN: u64 = 100;
/// The maximum cooldown once their table is half full. A full table would hold up all write-backs.
const COOLDOWN_MS_MAX: u64 = 5_000;
/// The maximum number of ended cooldowns removed in one step.
const ENDED_COOLDOWNS_MAX: usize = 1_024;
/// The recheck interval while an earlier primary is unreachable but not known to be down.
const DOUBT_MS: u64 = 500;
/// How long write-backs wait while client load is high.
const YIELD_MS: u64 = 50;
/// The maximum number of due keys examined in one step.
const BATCH: usize = 32;

/// The keys that are scheduled for write-back, and the circuit breaker's state.
#[derive(Default)]
pub(crate) struct WriteBacks {
    /// A key that does not fit waits until the `sweep` finds it.
    due: Schedule,
    tripped: BTreeSet<Bytes>,
    /// Keys whose write-backs an operator has resumed. Their generation count restarts.
    rearmed: BTreeSet<Bytes>,
    /// When each recently attempted key may be attempted again.
    cooldowns: Schedule,
    /// When the shared timer fires next.
    next: Option<Millis>,
    /// How many more keys may be examined in this step.
    batch_left: usize,
    pub(crate) sweep: sweep::Sweep,
}

/// Returns whether this node is the first reachable primary. An earlier primary may still be alive.
fn may_own(cluster_view: &ClusterView, primaries: &[NodeId]) -> bool {
    primaries.iter().find(|node| cluster_view.is_reachable(**node)) == Some(&cluster_view.config.node)
}

/// Returns whether this node is the first live primary. A key has no owner while members may read from two
/// sets of primaries.
pub(super) fn owns(cluster_view: &ClusterView, target: &Target, primaries: &[NodeId]) -> bool {
    let mut earlier = primaries.iter().take_while(|node| **node != cluster_view.config.node);
    let is_first_live = earlier.all(|node| cluster_view.membership.state_of(*node) == MemberState::Down);
    may_own(cluster_view, primaries)
        && cluster_view.replica_map(target).second_set(target.token).is_none()
        && (is_first_live || mutant!(cluster_view.config, TwoOwners))
}

/// Returns when a write-back's delay ends. It counts from the last write, or from now if that lies in the future.
fn delay_end(now: Millis, latest: Stamp, delay_ms: u32) -> Millis {
    Millis(latest.millis.min(now.0)).after(u64::from(delay_ms))
}

impl WriteBacks {
    /// Returns the number of keys that wait for their write-back.
    pub(crate) fn scheduled(&self) -> usize {
        self.due.len()
    }

    /// Schedules a write-back for a key whose latest sibling has this timestamp.
    pub(crate) fn conflict_seen(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        target: &Target,
        latest: Stamp,
    ) {
        let Some(delay_ms) = target.write_back_delay_ms() else { return };
        if !may_own(cluster_view, cluster_view.primaries(target)) {
            return;
        }
        if self.due.len() >= ctx.config.write_back_keys_max && self.due.get(&target.storage_key).is_none() {
            ctx.counters.write_backs_overflowed += 1;
            return self.sweep.request(ctx);
        }

        let cooldown_end = self.cooldowns.get(&target.storage_key).unwrap_or_default();
        let at = delay_end(ctx.now, latest, delay_ms).max(ctx.now).max(cooldown_end);
        self.due.set(target.storage_key.clone(), at);
        self.wake(ctx.timers(), at);
    }

    /// Moves the timer that all keys share to `at`, if that is earlier.
    fn wake(&mut self, timers: &mut Timers, at: Millis) {
        match self.next {
            Some(next) if next <= at => return,
            Some(next) => timers.clear(next, Timer::WriteBack),
            None => {}
        }
        self.next = Some(at);
        timers.set(at, Timer::WriteBack);
    }

    /// Handles the timer. Returns whether write-backs may start now, given the number of requests in flight.
    pub(crate) fn woken(&mut self, ctx: &mut StepContext, in_flight: usize) -> bool {
        let (now, config) = (ctx.now, ctx.config);
        (self.next, self.batch_left) = (None, BATCH);
        for _ in 0..ENDED_COOLDOWNS_MAX {
            if self.cooldowns.take_due(now).is_none() {
                break;
            }
        }
        // Cooldowns take memory too, so they limit how many reads may start.
        let yields =
            ctx.load().is_busy(in_flight, config) || self.cooldowns.len() >= config.write_back_keys_max;
        if yields {
            self.wake(ctx.timers(), now.after(YIELD_MS));
        }
        !yields
    }

    /// Returns the read for the next due key, or `None` if there are no more in this step.
    pub(crate) fn next_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
    ) -> Option<Admitted> {
        let now = ctx.now;
        while self.batch_left > 0 {
            self.batch_left -= 1;
            let Some(storage_key) = self.due.take_due(now) else {
                let at = self.due.earliest()?;
                self.wake(ctx.timers(), at);
                return None;
            };
            let Some((keyspace, key)) = storage_key::parse_object(&storage_key) else { continue };
            let entry = cluster_view.metadata_service.by_id(keyspace);
            // Skip a dropped keyspace, so that it can be restored unchanged, conflicts included.
            let Some(entry) = entry.and_then(|entry| cluster_view.metadata_service.by_name(&entry.name))
            else {
                continue;
            };
            let target = Target::new(entry, &key);
            let primaries = cluster_view.primaries(&target);
            if !matches!(target.entry.settings.policy, Policy::Resolver(_))
                || !may_own(cluster_view, primaries)
            {
                continue;
            }
            if !owns(cluster_view, &target, primaries) {
                self.due.set(storage_key, now.after(DOUBT_MS));
                continue;
            }
            let mut cooldown_ms = u64::from(target.write_back_delay_ms().unwrap_or(0)).max(COOLDOWN_MS_MIN);
            if self.cooldowns.len() >= ctx.config.write_back_keys_max / 2 {
                cooldown_ms = cooldown_ms.min(COOLDOWN_MS_MAX);
            }
            self.cooldowns.set(storage_key, now.after(cooldown_ms));
            return Some(at_majority(ctx, cluster_view, Origin::Owner, target));
        }
        self.wake(ctx.timers(), now.after(1));
        None
    }

    /// Returns the generation for a resolution of these siblings, or `None` if the breaker has tripped (R11).
    fn generation(&mut self, ctx: &mut StepContext, target: &Target, siblings: &Siblings) -> Option<u32> {
        let storage_key = &target.storage_key;
        // Any client write among the siblings restarts the count.
        let receipts: Option<Vec<u32>> = siblings
            .iter()
            .map(|(_, version)| version.receipt.as_ref().map(|receipt| receipt.generation))
            .collect();
        let mut generation = receipts.and_then(|generations| generations.into_iter().max()).unwrap_or(0) + 1;
        if generation <= GENERATIONS_MAX {
            self.rearmed.remove(storage_key);
        } else if self.rearmed.contains(storage_key) {
            generation = 1;
        } else {
            if self.tripped.len() >= TRIPPED_MAX {
                self.tripped.pop_first();
            }
            if self.tripped.insert(storage_key.clone()) {
                ctx.counters.breakers += 1;
                let (keyspace, key) = (target.entry.name.clone(), target.key.clone());
                ctx.effects.push(Effect::Notice(Notice::BreakerTripped { keyspace, key }));
            }
            return None;
        }
        self.tripped.remove(storage_key);
        Some(generation)
    }

    /// Returns the keys of a keyspace whose write-backs have stopped, as far as this node remembers.
    pub(crate) fn stopped_in(&self, metadata_service: &MetadataService, keyspace: &str) -> Vec<Bytes> {
        let Some(entry) = metadata_service.by_name(keyspace) else { return Vec::new() };
        let is_in = |key: &&Bytes| storage_key::parse_object(key).is_some_and(|(of, _)| of == entry.id);
        self.tripped.iter().filter(is_in).cloned().collect()
    }

    /// Resumes the stopped write-backs of a keyspace, after an operator has fixed the cause.
    pub(crate) fn resume(
        &mut self,
        now: Millis,
        timers: &mut Timers,
        metadata_service: &MetadataService,
        keyspace: &str,
    ) {
        for storage_key in self.stopped_in(metadata_service, keyspace) {
            self.tripped.remove(&storage_key);
            self.due.set(storage_key.clone(), now);
            if self.rearmed.len() >= TRIPPED_MAX {
                self.rearmed.pop_first();
            }
            self.rearmed.insert(storage_key);
        }
        self.wake(timers, now);
    }
}

impl Write {
    /// Returns whether this is a write-back whose inputs or policy were replaced while it waited for the plugin or
    /// the conflict log. Storing it would bring back what a client has since overwritten or deleted.
    pub(super) fn is_outdated_resolution(&self, cluster_view: &ClusterView, state: &KeyState) -> bool {
        let (
            Change::Put { receipt: Some(receipt), .. } | Change::Delete { receipt: Some(receipt) },
            KeyState::Causal(siblings),
        ) = (&self.change, state)
        else {
            return false;
        };
        let (known, inputs) =
            (siblings.seen_or_inherited(), Vec::from_iter(siblings.inputs().map(|(dot, _)| *dot)));
        let is_replaced = |input: &Dot| known.contains(*input) && !inputs.contains(input);
        let entry = cluster_view.metadata_service.by_id(self.target.entry.id);
        receipt.merged_from.iter().any(is_replaced) || entry.is_none_or(|entry| entry.epoch != receipt.epoch)
    }
}

impl Writes {
    /// Stores the resolver's result for the siblings that the owner's read found.
    pub(crate) fn store_resolution(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        pre_read: PreReadResult,
        answer: PluginAnswer,
    ) {
        debug_assert!(pre_read.quorum.is_ok(), "R3: an owner stores what it has read at a majority");
        let (live, entry) = (pre_read.state.live_at(pre_read.viewed_at), &pre_read.target.entry);
        let (KeyState::Causal(all), KeyState::Causal(siblings), Some(plugin)) =
            (&pre_read.state, live.as_ref(), entry.settings.policy.plugin())
        else {
            return;
        };
        let Some(generation) = self.write_backs.generation(ctx, &pre_read.target, siblings) else { return };
        let merged_from = siblings.iter().map(|(dot, _)| *dot).collect();
        let receipt = Some(Receipt { merged_from, plugin: plugin.hash, epoch: entry.epoch, generation });
        let change = match view::resolved_value(answer, &view::canonical_siblings(siblings)) {
            Ok((value, content_type)) => {
                let expires_at = expiry::of_resolution(siblings.iter().map(|(_, version)| version));
                Change::Put { value, content_type, receipt, expires_at, base: None }
            }
            Err(PluginAnswer::Delete) => Change::Delete { receipt },
            // The plugin declined or failed, so the siblings stay (R7).
            Err(_) => return,
        };
        let shown = pre_read.target.if_ancestors(|| match &change {
            Change::Put { value, .. } => Shown::of(Some(value)),
            _ => Shown::Nothing,
        });
        let context = Context {
            seen: all.resolved_at(pre_read.viewed_at),
            ..Context::of_state(&pre_read.state, pre_read.viewed_at, shown)
        };
        let inputs = match pre_read.state {
            KeyState::Causal(all) if entry.settings.merge_at_write => Some(Box::new(all)),
            _ => None,
        };
        let admitted = at_majority(ctx, cluster_view, Origin::Owner, pre_read.target);
        self.begin_internal(ctx, cluster_view, admitted, FlowKind::Plain, (context, inputs), change);
    }
}

#[cfg(test)]
mod write_back_test;

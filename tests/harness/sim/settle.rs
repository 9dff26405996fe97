//! The second phase of a run: faults stop, all nodes restart, and the cluster converges through gossip, hints
//! and anti-entropy, without read repair. Then the final properties are checked.
//!
//! The time that C6 allows for convergence is measured in anti-entropy periods.

use super::machine::Machine;
use super::moves;
use super::rot::Rot;
use super::world::World;
use crate::history::KeyIndex;
use crate::properties::{
    self, Check, Final, c6_convergence, c7_hints, c14_progress, c17_small_contexts, c19_checked, violated,
};
use bytes::Bytes;
use merganser_core::Node;
use merganser_core::base::id::{ActorId, KeyspaceId, NodeId};
use merganser_core::base::ring::{ReplicaMap, token};
use merganser_core::model::storage_key;
use merganser_core::model::version::KeyState;

/// The number of anti-entropy periods within which all replicas must agree and all hints must be replayed.
const PERIODS_MAX: u64 = 120;
/// The number of GC periods within which dead actors must leave contexts. At least `RETIRED_US_MIN` is
/// allowed, because checkpoints that failed during faults are retried with backoff.
const COLLECT_PERIODS_MAX: u64 = 1_000;
const RETIRED_US_MIN: u64 = 60_000_000;
/// The time within which operands must be merged. A key whose plugin failed backs off for up to half a
/// minute.
const JOINED_US_MAX: u64 = 120_000_000;
/// The time within which the keys of a dropped or truncated keyspace must leave the disks.
const PURGED_US_MAX: u64 = 60_000_000;
/// How often the simulator polls a condition that it waits for.
pub(super) const POLL_US: u64 = 250_000;
/// The number of anti-entropy periods in which no state may be sent once all replicas agree.
const QUIET_PERIODS: u64 = 3;
/// How many such intervals may still contain repairs.
const QUIET_TRIES: u32 = 10;
/// The longest time for which work begun during faults continues.
pub(super) const LULL_US: u64 = 3_000_000;
/// The longest time for which a process waits for another with the same name.
const NAMESAKE_US_MAX: u64 = 20_000_000;
/// The number of requests per client once the cluster is healthy.
const OPS_IN_HEALTH: u64 = 3;

impl World {
    /// Stops all faults, restarts stopped nodes, and reports all links as up.
    pub(super) fn end_faults(&mut self) -> Check {
        self.faults_enabled = false;
        self.plugins_out = false;
        if self.options.calm == 1 && self.options.repeat_permille + self.options.pipeline_permille > 0 {
            // Healing reconnects all links, which would be a fault for the requests that no client waits for.
            self.run_for(LULL_US)?;
        }
        // A member on a long absence returns only after the others have stopped waiting for it.
        self.run_for(self.back_us.saturating_sub(self.now_us))?;
        self.end_second();
        self.revive();
        self.network.heal();
        (0..self.machines.len()).for_each(|node| self.mark_unreachable(node, false));
        self.trace.note(self.now_us, "==", [1, 0, 0], || "healing".into());
        // Paused processes first receive their pending events, in order.
        let paused = self.machines.iter().filter_map(|machine| machine.paused_until_us);
        let until = paused.max().unwrap_or(self.now_us);
        self.run_for(until - self.now_us)?;
        for node in 0..self.machines.len() {
            self.machines[node].skew_ms = 0;
            self.machines[node].tripwire = None;
            self.rearm(node);
            self.machines[node].fs.heal();
            self.machines[node].disk_slowness = 1;
            self.resume(node);
            if self.machines[node].process.is_none() {
                self.boot(node)?;
            }
        }
        // A boot may have failed because of a pending fault, so try again later.
        self.run_for(100_000)?;
        for node in 0..self.machines.len() {
            if self.machines[node].process.is_none() {
                self.boot(node)?;
            }
        }
        for node in 0..self.machines.len() {
            for peer in 0..self.machines.len() {
                if peer != node {
                    self.report_link(node, peer, true);
                }
            }
        }
        Ok(())
    }

    /// Ends the faults, and waits for the cluster to recover.
    pub(super) fn heal(&mut self) -> Check {
        self.end_faults()?;
        self.settle_membership()?;
        // The end of a long fault may still be scheduled. It corrects a clock or reports links as up again.
        self.run_for(LULL_US.max(self.options.fault_us_max + 2 * POLL_US))?;
        // Corrupted data is unreadable until it is repaired, and a replaced disk does not count for reads
        // until it is rebuilt (R17).
        let is_repaired = |machine: &Machine| {
            let is_rotten = machine.rot.as_ref().is_some_and(Rot::is_noticed);
            !is_rotten && machine.process.as_ref().is_none_or(|process| !process.node.is_rebuilding())
        };
        let is_settled = |world: &World| world.check_reachability().is_ok() && world.are_all_verified();
        let is_decided = |world: &World| {
            world.machines.iter().all(is_repaired) || (world.are_voters_lost() && is_settled(world))
        };
        self.wait_until(self.repair_us_max(), is_decided)?;
        if !self.machines.iter().all(is_repaired) {
            // A rebuild ends with a new plan, for which the operator must first recover a stuck metadata log (R26).
            self.recover_log_if_stuck()?;
            self.wait_until(self.repair_us_max(), |world| world.machines.iter().all(is_repaired))?;
        }
        // After a duplicate process, members wait until the stopped one is marked down before they accept the
        // other. A node keeps an outdated disk until it hears that the others are repaired.
        let is_disputed =
            ["notice NameInUse", "notice OldDisk"].iter().any(|it| self.coverage.contains_key(*it));
        self.wait_until(NAMESAKE_US_MAX, |world| !is_disputed || is_settled(world))?;
        // The process that is finally accepted may have to abandon its disk.
        self.wait_until(self.repair_us_max(), |world| !is_disputed || world.machines.iter().all(is_repaired))
    }

    /// Runs until `condition` holds, or for at most `us_max`.
    pub(super) fn wait_until(&mut self, us_max: u64, condition: impl Fn(&World) -> bool) -> Check {
        let until = self.now_us + us_max;
        while !condition(self) && self.now_us < until {
            self.run_for(POLL_US)?;
        }
        Ok(())
    }

    /// Returns the time allowed for all replicas to converge.
    fn repair_us_max(&self) -> u64 {
        PERIODS_MAX * self.options.anti_entropy_period_ms * 1_000
    }

    /// Checks C14: all nodes reach each other, and a few more requests from every client all succeed.
    pub(super) fn check_progress(&mut self) -> Check {
        self.trace.note(self.now_us, "==", [3, 0, 0], || "all is well".into());
        self.check_reachability()?;
        self.check_requests_succeed()
    }

    /// Checks that a few more requests from every client all succeed.
    pub(super) fn check_requests_succeed(&mut self) -> Check {
        self.healthy = true;
        self.start_clients(self.clients.len() as u64 * OPS_IN_HEALTH);
        while !self.clients_are_done() {
            c14_progress::on_clients(self.now_us)?;
            self.step()?;
        }
        Ok(())
    }

    /// Waits until all replicas agree and all hints are replayed, then checks the final properties.
    pub(super) fn converge(&mut self) -> Check {
        self.check_operators()?;
        self.trace.note(self.now_us, "==", [2, 0, 0], || "coming together".into());
        let begun = self.now_us;
        self.wait_until_converged()?;
        let seconds = (self.now_us - begun).div_ceil(1_000_000);
        self.count(&format!("converged within {seconds:>2} s"));
        if ["fault BitRot", "notice Amnesia"].iter().any(|what| self.coverage.contains_key(*what)) {
            // A node that found data missing has a new actor, which the others still have to learn.
            self.run_for(LULL_US)?;
            // A hint that arrived meanwhile over a slow link still has to be replayed.
            self.wait_until_converged()?;
        }
        self.wait_until_joined()?;
        self.wait_until_small()?;
        // A late message from a dead boot makes that boot look like a duplicate, until the failure detector
        // marks it down.
        self.wait_until(NAMESAKE_US_MAX, |world| {
            !world.has_link_of_two_boots() || world.check_member_views().is_ok()
        })?;
        self.check_member_views()?;
        let ends = self.final_states();
        ends.iter().try_for_each(|end| properties::at_end(&self.history, end))?;
        self.check_listings(&ends)?;
        self.check_watchers()?;
        self.check_conflict_log()?;
        self.check_edits()?;
        let is_purged = |machine: &Machine| !machine.keys_on_disk().iter().any(|key| machine.must_purge(key));
        self.wait_until(PURGED_US_MAX, |world| world.machines.iter().all(is_purged))?;
        // An owner may have written back meanwhile.
        self.wait_until_converged()?;
        self.check_disks()?;
        self.check_trees()?;
        self.check_quiet()
    }

    pub(super) fn wait_until_converged(&mut self) -> Check {
        self.wait_until(self.repair_us_max(), World::is_converged)
    }

    /// Checks C19: all operands get merged. After a boot only the tombstone GC scan finds them, so GC must be
    /// enabled.
    fn wait_until_joined(&mut self) -> Check {
        if self.options.collect_period_ms == 0 {
            return Ok(());
        }
        self.wait_until(JOINED_US_MAX, |world| {
            world.final_states().iter().all(|end| c19_checked::is_joined(&world.history, end))
        })?;
        self.final_states().iter().try_for_each(|end| c19_checked::at_end(&self.history, end))
    }

    /// Checks C17: with tombstone GC enabled, dead actors leave contexts.
    fn wait_until_small(&mut self) -> Check {
        if self.options.collect_period_ms == 0 {
            return Ok(());
        }
        let us_max = (COLLECT_PERIODS_MAX * self.options.collect_period_ms * 1_000).max(RETIRED_US_MIN);
        let is_small = |world: &World| {
            let is_dead = |actor| world.is_dead(actor);
            world.final_states().iter().all(|end| c17_small_contexts::is_small(end, is_dead))
        };
        let begun = self.now_us;
        self.wait_until(us_max, is_small)?;
        if self.now_us > begun {
            let seconds = (self.now_us - begun).div_ceil(1_000_000).next_multiple_of(5);
            self.count(&format!("contexts were small within {seconds:>2} s"));
        }
        self.wait_until_converged()?;
        // A key whose last operand was validated meanwhile can lose its dead actors only now.
        self.wait_until(us_max, |world| is_small(world) && world.is_converged())?;
        self.final_states()
            .iter()
            .try_for_each(|end| c17_small_contexts::at_end(end, |actor| self.is_dead(actor)))
    }

    /// Returns whether any node considers an actor dead.
    fn is_dead(&self, actor: ActorId) -> bool {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.into_iter().any(|process| process.node.is_dead_actor(actor))
    }

    /// Checks the disks: C7, and C12 both on the running nodes and after a power loss.
    fn check_disks(&mut self) -> Check {
        let any = self.machines.iter().find_map(|machine| machine.process.as_ref()).map(|it| &it.node);
        for machine in self.machines.iter() {
            machine.check_durable_writes()?;
            let primaries = |keyspace: KeyspaceId, key: &Bytes| {
                let entry = |node: &Node| node.catalog().stored().find(|it| it.id == keyspace).cloned();
                let replicas = any.and_then(|node| Some(node.replica_map(&entry(node)?)));
                replicas.map_or(Vec::new(), |replicas| replicas.primaries(token(keyspace, key)).to_vec())
            };
            c7_hints::at_end(&machine.name, machine.id, machine.keys_on_disk().into_iter(), primaries)?;
        }
        let seed = self.rng.next();
        self.machines
            .iter()
            .try_for_each(|machine| machine.check_durable_after_power_loss(&self.options, seed))
    }

    /// Checks that anti-entropy eventually stops sending states. It may not stop at once, because an owner
    /// may still write back.
    pub(super) fn check_quiet(&mut self) -> Check {
        let sent =
            |world: &World| world.coverage.get("state sent by an exchange").copied().unwrap_or_default();
        for _ in 0..QUIET_TRIES {
            let before = sent(self);
            self.run_for(QUIET_PERIODS * self.options.anti_entropy_period_ms * 1_000)?;
            if sent(self) == before {
                return Ok(());
            }
        }
        violated("C6", "replicas that are equal go on sending states to one another".into())
    }

    /// Returns whether all members run, have no hints and no detected corruption, and all replicas of all
    /// keys are equal.
    pub(super) fn is_converged(&self) -> bool {
        let is_settled = |machine: &super::machine::Machine| {
            machine.process.is_some()
                && !machine.rot.as_ref().is_some_and(Rot::is_noticed)
                && !machine.keys_on_disk().iter().any(|key| storage_key::is_hint(key))
        };
        self.machines.inside().all(is_settled)
            && self.final_states().iter().all(|end| c6_convergence::agree(&self.history, end))
    }

    /// Returns the durable states of all replicas of every key.
    fn final_states(&self) -> Vec<Final> {
        (0..self.history.keys.len()).map(|key| self.final_state(key)).collect()
    }

    pub(super) fn final_state(&self, key: KeyIndex) -> Final {
        let facts = &self.history.keys[key];
        let kind = facts.policy.kind();
        let mut replicas = Vec::new();
        let mut joined = KeyState::empty(kind);
        for id in self.primaries(key) {
            let Some(node) = self.node_of(id) else { continue };
            let machine = &self.machines[node];
            let state = machine.durable_state(&self.options, &facts.storage_key);
            let state = state.unwrap_or_else(|| KeyState::empty(kind));
            // A reused dot is reported when the state is written or sent.
            let _reused = joined.sync(&state);
            replicas.push((machine.name.clone(), state));
        }
        Final { key, replicas, joined }
    }

    /// Returns the primaries of a key according to the newest metadata.
    pub(super) fn primaries(&self, key: KeyIndex) -> Vec<NodeId> {
        let facts = &self.history.keys[key];
        self.moves.replicas[key].primaries(token(facts.keyspace_id, &facts.key)).to_vec()
    }

    /// Returns the primaries of a key according to one node's ring.
    pub(super) fn primaries_at(&self, node: usize, key: KeyIndex) -> Vec<NodeId> {
        let facts = &self.history.keys[key];
        self.replicas_at(node, key).primaries(token(facts.keyspace_id, &facts.key)).to_vec()
    }

    /// Returns the replicas of a key's keyspace according to one node's metadata.
    pub(super) fn replicas_at(&self, node: usize, key: KeyIndex) -> ReplicaMap {
        match self.machines[node].process.as_ref().map(|process| &process.node) {
            Some(node) => {
                moves::replica_map(&self.first, node.metadata(), node.ring(), &self.history.keys[key])
            }
            None => self.moves.replicas[key].clone(),
        }
    }
}

//! The last stages of a run with consumers: they catch up, all disks are replaced, and those that slept catch up.

use super::{Consumer, TICKET_BIT};
use crate::exemptions::Exemption;
use crate::properties::c37_watches::Mirror;
use crate::properties::{Check, Violation, c54_feeds, violated};
use crate::sim::settle::{LULL_US, POLL_US};
use crate::sim::world::{Due, World};
use bytes::Bytes;
use merganser_core::base::id::{ClientTicket, Millis};
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::request::{
    ChangesReply, Item, Level, Operation, Outcome, Request, SCAN_KEYS_MAX, Scan, Show,
};
use merganser_core::model::storage_key;
use merganser_core::model::version::KeyState;
use merganser_core::protocol::event::Event;
use std::collections::BTreeMap;

/// How many seconds a consumer has to catch up. A write-back or a collection may still be due.
const CATCH_UP_S_MAX: usize = 60;
/// The time within which a replaced disk is complete again.
const REBUILD_US_MAX: u64 = 120_000_000;

impl Consumer {
    /// Returns whether an item has not been delivered, and all its versions are from before a start from now.
    fn has_skipped(&self, item: &Item) -> bool {
        let (Some(replicas), Some(Ok(got))) = (self.skipped.get(&item.key), item.got.as_deref()) else {
            return false;
        };
        let mut dots = got.siblings.iter().flat_map(|sibling| &sibling.dots);
        dots.all(|dot| replicas.iter().any(|seen| seen.contains(*dot)))
    }
}

impl World {
    /// Checks C54 for the consumers that are awake.
    pub(in crate::sim) fn check_consumers(&mut self) -> Check {
        for index in 0..self.consumers.all.len() {
            if !self.consumers.all[index].is_sleepy {
                self.check_consumer(index)?;
            }
        }
        Ok(())
    }

    /// Checks C54 and C56 in a cluster that has converged.
    pub(in crate::sim) fn check_feeds(&mut self) -> Check {
        if self.consumers.all.is_empty() {
            return Ok(());
        }
        // A state that is noted before the consumers catch up has been delivered afterwards.
        let states = self.agreed_states();
        self.check_consumers()?;
        for consumer in self.consumers.all.iter_mut().filter(|consumer| !consumer.is_sleepy) {
            consumer.verified_us = self.now_us;
        }
        // A flipped bit that nothing reads, as in the header of a value file, is never repaired. Until then, the
        // simulator lets no disk be lost.
        let is_sound = self.machines.iter().all(|machine| machine.rot.is_none());
        let has_copies = self.moves.factors.keys().all(|it| !self.has_single_copy(it));
        if self.options.replaces_disks == 1 && is_sound && has_copies {
            self.replace_all_disks(states)?;
        }
        for (index, after) in Vec::from_iter(self.consumers.all.iter().map(|it| it.request.0).enumerate()) {
            if std::mem::take(&mut self.consumers.all[index].is_sleepy) {
                self.schedule(1, Due::Consume { consumer: index, after, fails_over: true });
            }
        }
        self.check_consumers()
    }

    fn check_consumer(&mut self, index: usize) -> Check {
        let (begun_us, mut check) = (self.now_us, Ok(()));
        for _ in 0..CATCH_UP_S_MAX {
            self.run_for(1_000_000)?;
            let has_caught_up = self.consumers.all[index].caught_up_us >= Some(begun_us);
            let differences = if has_caught_up { self.differences(index)? } else { Vec::new() };
            check = c54_feeds::at_end(index, has_caught_up, &differences);
            if check.is_ok() {
                break;
            }
        }
        check
    }

    /// Records what a consumer that starts from now need not get. Like a cache, it discards what it holds.
    pub(super) fn note_start(&mut self, index: usize) {
        let Consumer { keyspace, changes, .. } = &self.consumers.all[index];
        if !changes.from_now {
            return;
        }
        let mut skipped = BTreeMap::new();
        for key in self.keys_of(keyspace) {
            let seen = self.stored_states(keyspace, &key).map(|state| state.seen()).collect();
            skipped.insert(key, seen);
        }
        let consumer = &mut self.consumers.all[index];
        (consumer.skipped, consumer.mirror) = (skipped, Mirror::default());
        self.count("feed started from now");
    }

    /// Describes the keys on which a consumer differs from a scan.
    fn differences(&mut self, index: usize) -> Result<Vec<String>, Violation> {
        let Consumer { keyspace, changes, node, .. } = &self.consumers.all[index];
        let (keyspace, node, mut scanned) = (keyspace.clone(), *node, Mirror::default());
        let show = Show::Values { bytes_max: 1 << 20 };
        let mut scan = Scan { segment: changes.segment, limit: SCAN_KEYS_MAX, show, ..Scan::default() };
        loop {
            let request =
                Request::strict(keyspace.clone(), Bytes::new(), Level::Quorum, Operation::Scan(scan.clone()));
            self.consumers.scanned = None;
            self.feed(node, Event::Client { ticket: ClientTicket(TICKET_BIT), request })?;
            self.wait_until(LULL_US, |world| world.consumers.scanned.is_some())?;
            let page = match self.consumers.scanned.take() {
                Some(Outcome::Scanned(page)) => page,
                other => return Ok(vec![format!("the scan ends with {other:?}")]),
            };
            let mut items = page.items();
            items.retain(|item| !self.consumers.all[index].has_skipped(item));
            scanned.apply(false, &items, false);
            scan.page = page.next;
            if scan.page.is_none() {
                break;
            }
        }
        let (mirror, mut differences) = (&self.consumers.all[index].mirror, Vec::new());
        for key in self.keys_of(&keyspace) {
            let (held, found) = (mirror.get(&key), scanned.get(&key));
            if held != found && !Exemption::ExpiryNotReported.applies_if(self.lacks_only_expiry(index, &key))
            {
                differences.push(format!("{keyspace}/{key:?} is {held:?} instead of {found:?}"));
            }
        }
        Ok(differences)
    }

    /// Returns whether a key has an expired value that cannot be collected, and a consumer got its other values.
    fn lacks_only_expiry(&self, index: usize, key: &Bytes) -> bool {
        let Consumer { keyspace, contexts, node, .. } = &self.consumers.all[index];
        let context = contexts
            .get(key)
            .and_then(|token| self.signer.open(KeyspaceEntry::id_of(keyspace), key, token).ok());
        let delivered = context.unwrap_or_default().seen;
        let now = self.machines[*node].wall(self.now_us);
        self.stored_states(keyspace, key).any(|state| {
            let has_expired = state.next_expiry(Millis(0)).is_some_and(|at| at <= self.latest_clock);
            let is_due =
                self.options.collect_period_ms > 0 && state.collectable_at().is_some_and(|at| at <= now);
            let has_others = match &state {
                KeyState::Causal(it) => it
                    .values()
                    .all(|(dot, version)| version.is_expired(self.latest_clock) || delivered.contains(*dot)),
                _ => true,
            };
            has_expired && !is_due && has_others
        })
    }

    fn keys_of(&self, keyspace: &str) -> Vec<Bytes> {
        let keys = self.history.keys.iter().filter(|key| key.keyspace == keyspace).map(|key| key.key.clone());
        if self.options.is_atomic() { self.atomic.keys.clone() } else { keys.collect() }
    }

    fn stored_states(&self, keyspace: &str, key: &Bytes) -> impl Iterator<Item = KeyState> {
        let storage_key = storage_key::object(KeyspaceEntry::id_of(keyspace), key);
        self.machines.inside().filter_map(move |machine| machine.durable_state(&self.options, &storage_key))
    }

    /// Returns the states of the consumers' keys by storage key. It omits a key whose replicas differ, for example
    /// because one has yet to join its operands: that replica will store a change.
    fn agreed_states(&self) -> BTreeMap<Bytes, KeyState> {
        let mut states = BTreeMap::new();
        for Consumer { keyspace, .. } in &self.consumers.all {
            for key in self.keys_of(keyspace) {
                let mut stored = self.stored_states(keyspace, &key);
                if let Some(first) = stored.next()
                    && stored.all(|state| state == first)
                {
                    states.insert(storage_key::object(KeyspaceEntry::id_of(keyspace), &key), first);
                }
            }
        }
        states
    }

    /// Wipes one disk after another, each when the cluster has recovered from the last. The consumers already have
    /// `states`.
    fn replace_all_disks(&mut self, states: BTreeMap<Bytes, KeyState>) -> Check {
        self.trace.note(self.now_us, "==", [6, 0, 0], || "replacing all disks".into());
        self.consumers.replacing_us = Some(self.now_us);
        self.consumers.quiet_states = Some(states);
        // Every machine that was declared lost has a new disk by now.
        (0..self.machines.len()).for_each(|node| self.machines[node].was_declared_lost = false);
        for node in 0..self.machines.len() {
            let until_us = self.now_us + REBUILD_US_MAX;
            while !(self.has_all_votes() && self.may_lose_a_disk()) {
                if self.now_us > until_us {
                    return violated("C14", format!("a disk is not rebuilt:\n{}", self.describe_transfers()));
                }
                self.run_for(POLL_US)?;
            }
            self.rejoin_empty(node)?;
        }
        self.wait_until(REBUILD_US_MAX, |world| world.has_all_votes() && world.is_converged())?;
        self.count("all disks replaced under consumers");
        self.check_consumers()?;
        self.consumers.quiet_states = None;
        Ok(())
    }

    /// Checks C56 for a reply.
    pub(super) fn check_repeats(&mut self, index: usize, reply: &ChangesReply) -> Check {
        let Consumer { keyspace, is_sleepy, reset_us, .. } = &self.consumers.all[index];
        let Some(before) = self.consumers.quiet_states.as_ref().filter(|_| !is_sleepy) else { return Ok(()) };
        let is_unchanged = |key: &&Bytes| {
            let before = before.get(&storage_key::object(KeyspaceEntry::id_of(keyspace), key));
            before.is_some() && self.stored_states(keyspace, key).all(|state| Some(&state) == before)
        };
        let Some(key) = reply.items.iter().map(|item| &item.key).find(is_unchanged) else { return Ok(()) };
        let is_listing = Some(*reset_us) >= self.consumers.replacing_us;
        let follows_collection = match self.options.is_atomic() {
            true => self.options.collect_period_ms > 0,
            false => !self.first_round_us.is_empty(),
        };
        let spans_datacenters = self.moves.factors[keyspace].iter().count() > 1;
        Exemption::KeyRedelivered
            .excuse(c54_feeds::on_repeat(index, key), is_listing || follows_collection || spans_datacenters)
    }
}

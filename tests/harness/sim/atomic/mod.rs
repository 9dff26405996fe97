//! The runs of `--profile atomic`, whose clients use only an atomic keyspace.
//!
//! Its keys have their own history, because the other properties allow what these forbid. `clients` sends the
//! requests, `replies` records what they show, `votes` checks and disturbs the rounds, and `options` draws the runs.
//! This file has the keys, and the checks at the end of a run.

mod clients;
mod options;
mod replies;
mod votes;

use super::machine::Machine;
use super::options::Options;
use super::rng::SeededRng;
use super::workload::{self, ATOMIC_NAME};
use super::world::World;
use crate::atomic_history::AtomicHistory;
use crate::properties::c52_votes::Accepted;
use crate::properties::{Check, c48_linearizable, c49_revisions, c50_chosen_values, c51_atomic_progress};
use bytes::Bytes;
use clients::{Client, Sent, Task};
use merganser_core::base::id::{KeyspaceId, NodeId, OpId};
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::storage_key;
use merganser_core::model::version::KeyState;
pub(super) use replies::TICKET_BIT;
use std::collections::BTreeMap;

/// The time within which replicas become equal, and within which deleted keys are collected.
const IDLE_US_MAX: u64 = 60_000_000;
/// How many requests a watcher has to catch up at the end.
const CATCH_UP_POLLS_MAX: usize = 15;

/// The part of the world that concerns atomic keys.
pub(super) struct Atomic {
    pub(super) keyspace: KeyspaceId,
    pub(super) keys: Vec<Bytes>,
    pub(super) history: AtomicHistory,
    /// Whether a fault has voided the guarantee. The history is no longer checked then.
    pub(super) is_void: bool,
    clients: Vec<Client>,
    /// All requests. A ticket is an index.
    sent: Vec<Sent>,
    /// The key of each phase, by its proposer and id.
    phases: BTreeMap<(NodeId, OpId), usize>,
    accepted: Accepted,
    rng: SeededRng,
}

impl Atomic {
    pub(super) fn new(options: &Options) -> Atomic {
        let keys = Vec::from_iter((0..options.keys).map(|index| workload::key_of(options, index)));
        let skew_ms = Some(2 * options.skew_ms_max);
        Atomic {
            keyspace: KeyspaceEntry::id_of(ATOMIC_NAME),
            history: AtomicHistory { skew_ms, ..AtomicHistory::default() },
            is_void: false,
            clients: (0..options.clients).map(|_| Client::new(keys.len())).collect(),
            keys,
            sent: Vec::new(),
            phases: BTreeMap::new(),
            accepted: Accepted::default(),
            rng: SeededRng::new(options.seed).fork(17),
        }
    }

    /// Records that a clock has jumped, so that its skew has no bound.
    pub(super) fn clock_jumped(&mut self) {
        self.history.skew_ms = None;
    }

    fn index_of(&self, key: &[u8]) -> Option<usize> {
        self.keys.iter().position(|known| known == key)
    }

    fn storage_key(&self, key: usize) -> Bytes {
        storage_key::object(self.keyspace, &self.keys[key])
    }
}

impl World {
    /// Checks C48 to C50 for the requests so far.
    pub(super) fn check_atomic_history(&self) -> Check {
        let Atomic { history, keys, is_void, .. } = &self.atomic;
        if *is_void || !self.options.is_atomic() {
            return Ok(());
        }
        for key in 0..keys.len() {
            c49_revisions::on_history(history, key)?;
            c48_linearizable::on_history(history, key)?;
            c50_chosen_values::on_history(history, key)?;
        }
        Ok(())
    }

    /// Returns whether every disk has its votes and its change logs, so that the loss of one leaves a majority's.
    pub(super) fn has_all_votes(&self) -> bool {
        let is_whole = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|process| {
                // A node learns only from the metadata that it had an earlier disk which no member remembers.
                let listed = process.node.metadata().layout.disks.get(&machine.id);
                let may_vote = listed.is_none_or(|disk| *disk == process.node.ledger().disk());
                process.joined
                    && !process.node.is_rebuilding()
                    && !self.is_declared_lost(machine)
                    && (may_vote || !self.options.is_atomic())
            })
        };
        !(self.options.is_atomic() || self.options.consumers > 0) || self.machines.inside().all(is_whole)
    }

    /// Reads and then deletes every key in a healthy cluster, and checks C37 and C48 to C51.
    pub(super) fn check_atomic_keys(&mut self) -> Check {
        if !self.options.is_atomic() {
            return Ok(());
        }
        let keys = 0..self.atomic.keys.len();
        self.await_records(c51_atomic_progress::on_idle)?;
        (0..self.clients.len()).try_for_each(|client| self.check_atomic_watcher(client))?;
        self.check_consumers()?;
        for key in keys.clone() {
            self.complete(0, Task::Get(key))?;
            self.complete(0, Task::End(key))?;
        }
        if self.options.collect_period_ms > 0 {
            let now = self.machines[0].wall(self.now_us);
            self.await_records(|key, records| c51_atomic_progress::on_deleted(key, records, now))?;
            self.count("atomic keys collected at the end");
        }
        // A collected key must continue with a higher revision.
        keys.into_iter().try_for_each(|key| self.complete(0, Task::Put(key)))?;
        self.check_atomic_history()
    }

    /// Checks that a client that has watched ends with what a scan returns (C37).
    fn check_atomic_watcher(&mut self, client: usize) -> Check {
        let mut check = Ok(());
        for _ in 0..CATCH_UP_POLLS_MAX {
            if self.atomic.clients[client].cursor.is_empty() {
                break;
            }
            self.complete(client, Task::Watch)?;
            self.complete(client, Task::ScanWatched)?;
            let Client { mirror, scanned, .. } = &self.atomic.clients[client];
            check = mirror.at_end(client, scanned);
            if check.is_ok() {
                break;
            }
            self.run_for(500_000)?;
        }
        check
    }

    /// Has a client perform one task, and waits for the outcome.
    fn complete(&mut self, client: usize, task: Task) -> Check {
        self.clients[client].finished = false;
        self.begin_task(client, task);
        while !self.clients[client].finished {
            self.step()?;
        }
        Ok(())
    }

    /// Waits until the records of every key pass a check.
    fn await_records(&mut self, check: impl Fn(usize, &[(String, KeyState)]) -> Check) -> Check {
        let check_all = |world: &World| {
            (0..world.atomic.keys.len()).try_for_each(|key| {
                let record = |machine: &Machine| {
                    let state = machine.durable_state(&world.options, &world.atomic.storage_key(key))?;
                    Some((machine.name.clone(), state))
                };
                check(key, &Vec::from_iter(world.machines.inside().filter_map(record)))
            })
        };
        self.wait_until(IDLE_US_MAX, |world| check_all(world).is_ok())?;
        check_all(self)
    }
}

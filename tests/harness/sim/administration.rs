//! `--profile administration`, which draws the administrative actions during faults and during one another.
//!
//! It runs the operators of `operators`, `moves` and `upgrade` at once, in two datacenters. This module adds an
//! operator who writes to scratch keyspaces, truncates, drops and restores them, and changes users. `full_disks`
//! fills the disks, and most runs end with a `disaster`.
//!
//! The history does not know the keys of scratch keyspaces. They must not stall a change (C32, C47), and must
//! leave the disks with their keyspace (C7).

use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;
use super::world::{Due, World};
use crate::properties::Check;
use merganser_core::base::id::{ClientTicket, KeyspaceId, RequestId};
use merganser_core::model::catalog::{Catalog, Grant, Policy, Settings};
use merganser_core::model::request::{Basis, Level, MergeOptions, Operation, Request, Sloppiness};
use merganser_core::protocol::admin::{AdminRequest, PrincipalChange};
use merganser_core::protocol::event::Event;
use std::collections::BTreeSet;

const SCRATCH: [&str; 2] = ["scratch-0", "scratch-1"];
const SCRATCH_KEYS: u64 = 8;
/// The restore windows of drops: none, one that ends during the run, and one that outlasts it.
const KEEP_MS: [u64; 3] = [0, 700, 3_600_000];
/// The ticket of a request is this number plus the index of its action.
const TICKETS: u64 = (1 << 62) - 100;

/// An action of this operator.
#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    Put,
    Truncate,
    Drop,
    Restore,
    ChangeUser,
}

const ACTIONS: [Action; 6] =
    [Action::Create, Action::Put, Action::Truncate, Action::Drop, Action::Restore, Action::ChangeUser];

/// The operator's state.
pub(super) struct Administration {
    pub(super) rng: SeededRng,
    /// Every id that a scratch keyspace has had.
    scratch: BTreeSet<KeyspaceId>,
}

impl Administration {
    pub(super) fn new(seed: u64) -> Administration {
        Administration { rng: SeededRng::new(seed).fork(17), scratch: BTreeSet::new() }
    }

    pub(super) fn follow_catalog(&mut self, catalog: &Catalog) {
        self.scratch.extend(SCRATCH.into_iter().filter_map(|name| Some(catalog.keyspaces.get(name)?.id)));
    }

    pub(super) fn is_scratch(&self, keyspace: KeyspaceId) -> bool {
        self.scratch.contains(&keyspace)
    }
}

impl Options {
    /// Enables all operators and full disks. Runs without a disaster may lose single disks instead.
    pub(super) fn tune_for_administration(&mut self, rng: &mut SeededRng) {
        if rng.chance(600) {
            self.tune_for_losses(rng);
        } else {
            self.place_in_datacenters(2, rng);
            self.tune_for_copies(rng);
            (self.ops, self.fewer_copies_permille) = (self.ops / 2, 300);
        }
        self.administration_period_us = rng.between(50_000, 200_000);
        self.operator_period_us = rng.between(300_000, 1_000_000);
        // The key that signs context tokens is rotated.
        self.upgrade = 2;
        (self.faults, self.disk_full_permille) = (self.faults | FaultKind::FullDisk.bit(), 0);
        self.disaster_backup_period_us = self.disaster * rng.between(200_000, 1_000_000);
    }
}

impl World {
    /// Takes the operator's next step, and schedules the one after it.
    pub(super) fn administer(&mut self) -> Check {
        let after = self.administration.rng.between(1, 2 * self.options.administration_period_us);
        self.schedule(after, Due::Administration);
        self.report_full_disks();
        if !self.faults_enabled {
            return Ok(());
        }
        self.may_fill_disks();
        let node = self.administration.rng.below(self.machines.len() as u64) as usize;
        let machine = &self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| machine.paused_until_us.is_none()) else {
            return Ok(());
        };
        let (catalog, rng) = (process.node.catalog(), &mut self.administration.rng);
        let name = SCRATCH[rng.below(SCRATCH.len() as u64) as usize].to_owned();
        let action = match (catalog.keyspaces.contains_key(&name), rng.below(12)) {
            (_, 0) => Action::ChangeUser,
            (false, 1..=7) if catalog.dropped.contains_key(&name) => Action::Restore,
            (false, _) => Action::Create,
            (true, 1) => Action::Truncate,
            (true, 2) => Action::Drop,
            (true, _) => Action::Put,
        };
        let ticket = ClientTicket(TICKETS + action as u64);
        let request = match action {
            Action::Put => {
                let request = scratch_put(name, rng);
                return self.feed(node, Event::Client { ticket, request });
            }
            Action::Create => {
                let settings = Settings::new(if rng.chance(500) { Policy::Siblings } else { Policy::Lww });
                AdminRequest::CreateKeyspace { name, settings, allow_unlawful_plugin: false }
            }
            Action::Truncate => AdminRequest::TruncateKeyspace { name, force: rng.chance(500) },
            Action::Drop => {
                let keep_ms = KEEP_MS[rng.below(KEEP_MS.len() as u64) as usize];
                AdminRequest::DropKeyspace { name, keep_ms, force: rng.chance(500) }
            }
            Action::Restore => AdminRequest::RestoreKeyspace { name },
            Action::ChangeUser => {
                let exists = catalog.principals.as_ref().is_some_and(|it| it.by_name.contains_key(&name));
                let add = PrincipalChange::Add { grants: Grant::all(), token: None, first_operator: None };
                AdminRequest::ChangePrincipal {
                    name,
                    change: if exists { PrincipalChange::Remove } else { add },
                }
            }
        };
        self.trace
            .note(self.now_us, "op", [node as u64, action as u64, 1], || format!("n{node} {request:?}"));
        self.feed(node, Event::Admin { ticket, request })
    }

    /// Counts a reply if its ticket is this operator's, and returns whether it is.
    pub(super) fn count_action(&mut self, ticket: ClientTicket, is_served: bool) -> bool {
        let action = ticket.0.checked_sub(TICKETS).and_then(|index| ACTIONS.get(index as usize));
        let Some(action) = action else { return false };
        self.count(&format!("action {action:?} {}", if is_served { "served" } else { "refused" }));
        if is_served && self.moves.layout.moving.is_some() {
            self.count(&format!("action {action:?} served during a change"));
        }
        true
    }
}

fn scratch_put(keyspace: String, rng: &mut SeededRng) -> Request {
    let operation = Operation::Put {
        value: "scratch".into(),
        content_type: None,
        basis: Basis::Blind,
        request_id: RequestId(u128::from(rng.next()).to_le_bytes()),
        ttl_ms: None,
        base: None,
        merge: MergeOptions::default(),
    };
    Request {
        keyspace,
        key: rng.below(SCRATCH_KEYS).to_string().into(),
        level: Level::Keyspace,
        sloppiness: Sloppiness::Sloppy,
        timeout_ms: Some(500),
        until: None,
        retry_of_ms_ago: None,
        may_be_retry: false,
        lead_ms: None,
        store_by_ms: None,
        entry: None,
        session: None,
        operation,
    }
}

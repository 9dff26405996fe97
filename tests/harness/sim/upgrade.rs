//! A simulated operator who upgrades the cluster's release, or rotates the key that signs context tokens.
//!
//! ```text
//!   upgrade=1   all nodes start on the older release ─▶ they restart on the newer one, and some roll back ─▶ finalized
//!   upgrade=2   the signing key is rotated twice, possibly in quick succession; all issued tokens stay valid
//! ```
//!
//! The operator may request finalization at any time, even while releases are mixed, and rolls no node back
//! afterwards. `properties/c27_releases.rs` checks the messages, and the clients detect invalid tokens.

use super::faults::Undo;
use super::machines::Machines;
use super::options::Options;
use super::rng::SeededRng;
use super::world::{Due, SECRET, World};
use crate::properties::Check;
use merganser_core::base::id::{ClientTicket, NodeId};
use merganser_core::model::catalog::{Catalog, ClusterSettings, ContextKey, Revision};
use merganser_core::model::version::{Stamp, TokenSigner};
use merganser_core::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use merganser_core::protocol::event::Event;

/// The ticket of all requests of this operator, who waits for each reply before sending the next request.
pub(super) const TICKET: ClientTicket = ClientTicket((1 << 62) + (1 << 40));
/// The share of steps that roll a node back to the older release.
const BACK_PERMILLE: u64 = 300;
/// The share of steps that request the change. Key rotations use the lower share below unless links are
/// blocked, so that some nodes usually learn of the new key late.
const REQUEST_PERMILLE: u64 = 400;
const REQUEST_CONNECTED_PERMILLE: u64 = 60;
/// The longest downtime of a node during its restart.
const DOWN_US_MAX: u64 = 60_000;

/// The operator's progress.
pub(super) struct Upgrade {
    rng: SeededRng,
    /// Whether finalization has been requested.
    is_decided: bool,
    /// Whether the last request may have taken effect.
    is_done: bool,
    /// The number of completed key rotations.
    renewals: u64,
    /// All keys that have ever signed context tokens.
    context_keys: Vec<ContextKey>,
}

impl Upgrade {
    pub(super) fn new(rng: SeededRng) -> Upgrade {
        let context_keys = vec![ContextKey::of_secret(SECRET)];
        Upgrade { rng, is_decided: false, is_done: false, renewals: 0, context_keys }
    }
}

/// Sets up the releases or the signing key with which the cluster starts.
pub(super) fn begins_with(options: &Options, catalog: &mut Catalog, machines: &mut Machines) {
    let is_older = options.upgrade == 1;
    for node in 0..machines.len() {
        machines[node].is_older = is_older;
    }
    let revision = Revision { counter: 1, stamp: Stamp::default(), node: NodeId(1) };
    let context_keys = vec![ContextKey { id: 1, secret: [1; 32] }];
    let protocol = machines[0].protocol();
    catalog.cluster_settings = Some(ClusterSettings { revision, protocol, context_keys });
}

impl World {
    /// Takes the operator's next step.
    pub(super) fn step_upgrade(&mut self) -> Check {
        if !self.faults_enabled || self.upgrade.is_done {
            return Ok(());
        }
        let again_us = self.upgrade.rng.between(10_000, 2 * self.options.fault_period_us + 20_000);
        let node = self.upgrade.rng.below(self.machines.len() as u64) as usize;
        let machine = &self.machines[node];
        let is_there = machine.process.is_some() && machine.paused_until_us.is_none();
        let waits = self.options.upgrade == 2 && !self.network.has_blocked_links();
        let ask_permille = if waits { REQUEST_CONNECTED_PERMILLE } else { REQUEST_PERMILLE };
        if is_there && self.upgrade.rng.chance(ask_permille) {
            let request = match self.options.upgrade {
                1 => AdminRequest::Finalize,
                _ => AdminRequest::RenewContextKey { forget_former: false },
            };
            // The request may take effect unless it is rejected, so wait for the reply.
            (self.upgrade.is_decided, self.upgrade.is_done) = (true, true);
            return self.feed(node, Event::Admin { ticket: TICKET, request });
        }
        self.schedule(again_us, Due::Upgrade);
        let machine = &self.machines[node];
        let goes_back = !self.upgrade.is_decided && self.upgrade.rng.chance(BACK_PERMILLE);
        if is_there && self.options.upgrade == 1 && (machine.is_older || goes_back) && self.may_stop() {
            self.count(if machine.is_older { "node upgraded" } else { "node taken back" });
            self.shut_down(node)?;
            self.machines[node].is_older ^= true;
            let down_us = self.upgrade.rng.between(1_000, DOWN_US_MAX);
            self.schedule(down_us, Due::Undo(Undo::Restart { node }));
        }
        Ok(())
    }

    pub(super) fn on_upgrade_reply(&mut self, reply: &AdminReply) {
        match reply {
            AdminReply::Failed(AdminProblem::Uncertain { .. }) => self.count("cluster settings unsure"),
            AdminReply::Failed(_) => {
                self.upgrade.is_done = false;
                self.count("cluster settings refused");
                self.change_cluster_settings_again();
            }
            _ => {
                self.count("cluster settings changed");
                self.upgrade.renewals += u64::from(self.options.upgrade == 2);
                if self.upgrade.renewals == 1 {
                    self.upgrade.is_done = false;
                    self.change_cluster_settings_again();
                }
            }
        }
    }

    fn change_cluster_settings_again(&mut self) {
        let again_us = self.upgrade.rng.between(1_000, 2 * self.options.fault_period_us);
        self.schedule(again_us, Due::Upgrade);
    }

    /// Adds the catalog's signing keys to the simulator's own signer, so that it can verify the nodes'
    /// tokens.
    pub(super) fn learn_context_keys(&mut self, catalog: &Catalog) {
        let keys = &mut self.upgrade.context_keys;
        for key in catalog.cluster_settings.iter().flat_map(|settings| &settings.context_keys) {
            if !keys.contains(key) {
                keys.push(*key);
                self.signer = TokenSigner::new(keys, "");
            }
        }
    }
}

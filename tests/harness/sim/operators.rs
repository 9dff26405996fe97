//! Simulated operators who create, change and drop their own keyspaces through any node while faults happen.
//!
//! The outcome of each request is recorded for C18 (`properties/c18_operators.rs`). Uploading plugins is not
//! simulated.

use super::rng::SeededRng;
use super::settle::POLL_US;
use super::world::{Due, World};
use super::{moves, upgrade};
use crate::exemptions::Exemption;
use crate::properties::c18_operators::{ChangeKind, Outcome, RequestedChange, Setting, at_end};
use crate::properties::{Check, Violation, violated};
use merganser_core::base::id::ClientTicket;
use merganser_core::model::catalog::{CatalogDigest, Change, Policy, Settings};
use merganser_core::model::layout::{ChangeId, Head};
use merganser_core::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use merganser_core::protocol::event::Event;
use std::collections::BTreeMap;

/// The keyspaces that operators change concurrently.
const NAMES: [&str; 3] = ["operated-0", "operated-1", DROPPED];
/// A keyspace that is repeatedly created and dropped, but never changed.
const DROPPED: &str = "dropped";
/// The base of operators' tickets, which keeps them distinct from those of clients.
const TICKETS: u64 = 1 << 62;
/// The ticket of the final requests about the metadata log.
const AT_END: ClientTicket = ClientTicket(TICKETS);
/// The ticket of needless recoveries during faults. They must do no harm, and their replies are ignored.
const IGNORED: ClientTicket = ClientTicket(TICKETS - 1);
const RECOVERY_PERMILLE: u64 = 50;
/// The number of polls within which all nodes must have the same catalog.
const POLLS_MAX: u64 = 200;

/// All requests of the operators.
pub(super) struct Operators {
    requests: Vec<RequestedChange>,
    /// Changes whose reply was `Uncertain`, by their index in `requests`.
    uncertain: BTreeMap<usize, ChangeId>,
    /// The reply to the last request about the metadata log.
    last_reply: Option<AdminReply>,
    rng: SeededRng,
}

impl Operators {
    pub(super) fn new(rng: SeededRng) -> Operators {
        Operators { requests: Vec::new(), uncertain: BTreeMap::new(), last_reply: None, rng }
    }
}

impl World {
    /// Requests one change, or sometimes two at the same instant, and schedules the next.
    pub(super) fn operate(&mut self) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        let after = self.operators.rng.between(1, 2 * self.options.operator_period_us);
        self.schedule(after, Due::Operator);
        let at_once = if self.operators.rng.chance(300) { 2 } else { 1 };
        let name = NAMES[self.operators.rng.below(NAMES.len() as u64) as usize];
        (0..at_once).try_for_each(|_| self.change(name))
    }

    fn change(&mut self, name: &'static str) -> Check {
        let node = self.operators.rng.below(self.machines.len() as u64) as usize;
        let machine = &self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| machine.paused_until_us.is_none()) else {
            return Ok(());
        };
        if self.operators.rng.chance(RECOVERY_PERMILLE) {
            return self.feed(
                node,
                Event::Admin { ticket: IGNORED, request: AdminRequest::Recover { lost: Vec::new() } },
            );
        }
        let knows = process.node.catalog().keyspaces.contains_key(name);
        // Each change is identified by a unique value.
        let number = self.operators.requests.len() as u32 + 1;
        let kind = match self.operators.rng.below(2) {
            _ if !knows => ChangeKind::Create,
            _ if name == DROPPED => ChangeKind::Drop,
            0 => ChangeKind::Set(Setting::SiblingsMax),
            _ => ChangeKind::Set(Setting::KeyRateMax),
        };
        let request = match kind {
            ChangeKind::Create => {
                let mut settings =
                    Settings::new(if number.is_multiple_of(2) { Policy::Siblings } else { Policy::Lww });
                (settings.siblings_max, settings.key_rate_max) = (number, Some(number));
                AdminRequest::CreateKeyspace { name: name.to_owned(), settings, allow_unlawful_plugin: false }
            }
            // No client writes to the operators' keyspaces, so a drop need not wait for a partition to heal.
            ChangeKind::Drop => AdminRequest::DropKeyspace { name: name.to_owned(), keep_ms: 0, force: true },
            ChangeKind::Set(setting) => {
                let change = match setting {
                    // Another configuration begins an epoch.
                    Setting::SiblingsMax => Change {
                        siblings_max: Some(number),
                        plugin_config: Some(number.to_string().into()),
                        ..Change::default()
                    },
                    Setting::KeyRateMax => Change { key_rate_max: Some(Some(number)), ..Change::default() },
                };
                AdminRequest::UpdateKeyspace { name: name.to_owned(), change, if_revision: None }
            }
        };
        let machine = &self.machines[node].name;
        self.trace.note(self.now_us, "op", [node as u64, u64::from(number), 0], || {
            format!("{machine} {name} {kind:?} {number}")
        });
        self.operators.requests.push(RequestedChange {
            name,
            kind,
            at_us: self.now_us,
            outcome: Outcome::Unknown,
        });
        self.feed(node, Event::Admin { ticket: ClientTicket(TICKETS + u64::from(number)), request })
    }

    /// Handles the reply to any operator's request.
    pub(super) fn on_admin_reply(&mut self, ticket: ClientTicket, reply: &AdminReply) {
        if self.backups.has_issued(ticket) {
            self.backups.admin_replies.insert(ticket, reply.clone());
        }
        if self.count_action(ticket, !matches!(reply, AdminReply::Failed(_))) {
            return;
        }
        if ticket == upgrade::TICKET {
            return self.on_upgrade_reply(reply);
        }
        if ticket == moves::TICKET {
            return self.on_move_reply(reply);
        }
        if matches!(reply, AdminReply::MetadataLog(_)) {
            self.count("chain recovered");
        }
        if ticket == AT_END {
            self.operators.last_reply = Some(reply.clone());
        }
        let Some(index) = ticket.0.checked_sub(TICKETS + 1).map(|index| index as usize) else { return };
        let Some(asked) = self.operators.requests.get_mut(index) else { return };
        let (outcome, what) = match reply {
            AdminReply::Failed(AdminProblem::Uncertain { change }) => {
                self.operators.uncertain.insert(index, *change);
                (Outcome::Unknown, "operator unsure")
            }
            AdminReply::Failed(_) => (Outcome::NotDone, "operator refused"),
            _ => (Outcome::Done { at_us: self.now_us }, "operator served"),
        };
        asked.outcome = outcome;
        let is_dropped = asked.kind == ChangeKind::Drop && matches!(outcome, Outcome::Done { .. });
        self.count(what);
        if is_dropped {
            self.count("keyspace dropped");
        }
    }

    /// Checks C18: the metadata log makes progress, all nodes converge on one version, and that version
    /// matches the operators' replies.
    pub(super) fn check_operators(&mut self) -> Check {
        if self.operators.requests.is_empty() {
            return Ok(());
        }
        if self.metadata_log.is_forked || !self.log_makes_progress()? {
            self.recover_log()?;
        }
        self.wait_for("the nodes do not converge on one metadata version", |world| {
            world.survivors().all(|node| world.head(node) == world.head(world.first_survivor()))
        })?;
        let is_lost = self.metadata_log.is_forked || self.metadata_log.has_lost_version;
        if is_lost {
            self.count(if self.metadata_log.is_forked { "fork ended" } else { "version given up" });
        }
        let Some(process) = &self.machines[self.first_survivor()].process else { return Ok(()) };
        let metadata = process.node.metadata();
        for (index, change) in &self.operators.uncertain {
            if metadata.contains(*change) == Some(false) {
                self.operators.requests[*index].outcome = Outcome::NotDone;
            }
        }
        Exemption::MetadataLost.excuse(at_end(&self.operators.requests, &metadata.catalog), is_lost)
    }

    /// Recovers the metadata log if it has forked, or if too few voters still have the disks that it lists.
    pub(super) fn recover_log_if_stuck(&mut self) -> Check {
        if self.metadata_log.is_forked || self.are_voters_lost() { self.recover_log() } else { Ok(()) }
    }

    pub(super) fn are_voters_lost(&self) -> bool {
        let Some(layout) = self.newest_metadata().map(|it| &it.layout).filter(|it| !it.disks.is_empty())
        else {
            return false;
        };
        let nodes = self.machines.iter().filter_map(|it| Some((it.id, &it.process.as_ref()?.node)));
        let voters = nodes.filter(|(id, node)| {
            layout.voters.contains(id) && layout.disks.get(id) == Some(&node.ledger().disk())
        });
        voters.count() < layout.votes_needed()
    }

    fn recover_log(&mut self) -> Check {
        self.final_request(AdminRequest::Recover { lost: Vec::new() })?;
        if self.log_makes_progress()? {
            return Ok(());
        }
        violated("C18", format!("nothing can be changed after a recovery: {:?}", self.operators.last_reply))
    }

    /// Returns whether the next metadata version can be chosen.
    fn log_makes_progress(&mut self) -> Result<bool, Violation> {
        let version = self.head(self.first_survivor()).map_or(0, |head| head.version + 1);
        self.final_request(AdminRequest::GetOutcome {
            change: ChangeId { version, digest: CatalogDigest([0; 16]) },
        })?;
        Ok(self.operators.last_reply == Some(AdminReply::Outcome { holds: false }))
    }

    fn final_request(&mut self, request: AdminRequest) -> Check {
        self.operators.last_reply = None;
        self.feed(self.first_survivor(), Event::Admin { ticket: AT_END, request })?;
        self.wait_for("an operator gets no answer", |world| world.operators.last_reply.is_some())
    }

    fn wait_for(&mut self, failure: &str, condition: impl Fn(&World) -> bool) -> Check {
        self.wait_until(POLLS_MAX * POLL_US, &condition)?;
        if condition(self) { Ok(()) } else { violated("C18", failure.into()) }
    }

    fn first_survivor(&self) -> usize {
        self.survivors().next().unwrap_or(0)
    }

    fn head(&self, node: usize) -> Option<Head> {
        self.machines[node].process.as_ref().map(|process| process.node.metadata().head)
    }
}

//! Operators: they create keyspaces of their own and change them, through any node, while faults happen.
//!
//! In: options (how often), dice. Out: requests by core's door, and what became of each, for C18. Absent: what must hold of
//! them (`properties/c18_operators.rs`), plugins that operators push.

use super::dice::Dice;
use super::settle::LOOK_US;
use super::world::{Due, World};
use super::{moves, upgrade};
use crate::properties::c18_operators::{Asked, Outcome, Setting, Wish, at_end};
use crate::properties::{Check, Violation, broken};
use merganser_core::admin::{AdminProblem, AdminReply, AdminRequest};
use merganser_core::catalog::{CatalogDigest, Change, Policy, Settings};
use merganser_core::event::Event;
use merganser_core::id::ClientTicket;
use merganser_core::layout::{ChangeId, Head};
use std::collections::BTreeMap;

/// Keyspaces that operators fight over.
const NAMES: [&str; 3] = ["operated-0", "operated-1", DROPPED];
/// One that they create and drop again and again, and never change.
const DROPPED: &str = "dropped";
/// Operators' tickets, apart from those of clients.
const TICKETS: u64 = 1 << 62;
/// Of a question about the chain, at the end.
const AT_END: ClientTicket = ClientTicket(TICKETS);
/// Of a recovery that a nervous operator tries amid the faults: it must do no harm, whatever he is told.
const UNHEEDED: ClientTicket = ClientTicket(TICKETS - 1);
const RECOVERY_PERMILLE: u64 = 50;
/// Within so many looks all nodes must have one catalog.
const LOOKS_MAX: u64 = 200;

/// All that operators have asked.
pub(super) struct Operators {
    asked: Vec<Asked>,
    /// Changes that were told as uncertain, by their place in `asked`.
    uncertain: BTreeMap<usize, ChangeId>,
    /// The answer to the last question about the chain itself.
    told: Option<AdminReply>,
    dice: Dice,
}

impl Operators {
    pub(super) fn new(dice: Dice) -> Operators {
        Operators { asked: Vec::new(), uncertain: BTreeMap::new(), told: None, dice }
    }
}

impl World {
    /// The next change of an operator, mostly one and at times two at the same instant.
    pub(super) fn operate(&mut self) -> Check {
        if !self.trouble {
            return Ok(());
        }
        let after = self.operators.dice.between(1, 2 * self.options.operator_period_us);
        self.schedule(after, Due::Operator);
        let at_once = if self.operators.dice.chance(300) { 2 } else { 1 };
        let name = NAMES[self.operators.dice.below(NAMES.len() as u64) as usize];
        (0..at_once).try_for_each(|_| self.change(name))
    }

    fn change(&mut self, name: &'static str) -> Check {
        let node = self.operators.dice.below(self.machines.len() as u64) as usize;
        let machine = &self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| machine.paused_until_us.is_none()) else {
            return Ok(());
        };
        if self.operators.dice.chance(RECOVERY_PERMILLE) {
            return self.feed(
                node,
                Event::Admin { ticket: UNHEEDED, request: AdminRequest::Recover { lost: Vec::new() } },
            );
        }
        let knows = process.node.catalog().keyspaces.contains_key(name);
        // Each change is known by its figure.
        let figure = self.operators.asked.len() as u32 + 1;
        let wish = match self.operators.dice.below(2) {
            _ if !knows => Wish::Create,
            _ if name == DROPPED => Wish::Drop,
            0 => Wish::Set(Setting::SiblingsMax),
            _ => Wish::Set(Setting::KeyRateMax),
        };
        let request = match wish {
            Wish::Create => {
                let mut settings =
                    Settings::new(if figure.is_multiple_of(2) { Policy::Siblings } else { Policy::Lww });
                (settings.siblings_max, settings.key_rate_max) = (figure, Some(figure));
                AdminRequest::CreateKeyspace { name: name.to_owned(), settings }
            }
            Wish::Drop => AdminRequest::DropKeyspace { name: name.to_owned(), keep_ms: 0 },
            Wish::Set(setting) => {
                let change = match setting {
                    // Another configuration begins an epoch.
                    Setting::SiblingsMax => Change {
                        siblings_max: Some(figure),
                        plugin_config: Some(figure.to_string().into()),
                        ..Change::default()
                    },
                    Setting::KeyRateMax => Change { key_rate_max: Some(Some(figure)), ..Change::default() },
                };
                AdminRequest::UpdateKeyspace { name: name.to_owned(), change, if_revision: None }
            }
        };
        let machine = &self.machines[node].name;
        self.trace.note(self.now_us, "op", [node as u64, u64::from(figure), 0], || {
            format!("{machine} {name} {wish:?} {figure}")
        });
        self.operators.asked.push(Asked { name, wish, at_us: self.now_us, outcome: Outcome::Unknown });
        self.feed(node, Event::Admin { ticket: ClientTicket(TICKETS + u64::from(figure)), request })
    }

    /// An operator is told.
    pub(super) fn operator_told(&mut self, ticket: ClientTicket, reply: &AdminReply) {
        if ticket == upgrade::TICKET {
            return self.upgrade_told(reply);
        }
        if ticket == moves::TICKET {
            return self.mover_told(reply);
        }
        if matches!(reply, AdminReply::Chain(_)) {
            self.count("chain recovered");
        }
        if ticket == AT_END {
            self.operators.told = Some(reply.clone());
        }
        let Some(index) = ticket.0.checked_sub(TICKETS + 1).map(|index| index as usize) else { return };
        let Some(asked) = self.operators.asked.get_mut(index) else { return };
        let (outcome, what) = match reply {
            AdminReply::Failed(AdminProblem::Uncertain { change }) => {
                self.operators.uncertain.insert(index, *change);
                (Outcome::Unknown, "operator unsure")
            }
            AdminReply::Failed(_) => (Outcome::NotDone, "operator refused"),
            _ => (Outcome::Done { at_us: self.now_us }, "operator served"),
        };
        asked.outcome = outcome;
        let is_dropped = asked.wish == Wish::Drop && matches!(outcome, Outcome::Done { .. });
        self.count(what);
        if is_dropped {
            self.count("keyspace dropped");
        }
    }

    /// C18: the chain goes on, all nodes come to one document, and what operators were told holds in it.
    pub(super) fn judge_operators(&mut self) -> Check {
        if self.operators.asked.is_empty() {
            return Ok(());
        }
        if self.chain.is_forked || !self.chain_goes_on()? {
            self.ask_at_end(AdminRequest::Recover { lost: Vec::new() })?;
            if !self.chain_goes_on()? {
                return broken(
                    "C18",
                    format!("nothing can be changed after a recovery: {:?}", self.operators.told),
                );
            }
        }
        self.wait_for("the nodes do not come to one document", |world| {
            (1..world.machines.len()).all(|node| world.head(node) == world.head(0))
        })?;
        if self.chain.is_forked || self.chain.has_lost_version {
            self.count(if self.chain.is_forked { "fork ended" } else { "version given up" });
            return Ok(());
        }
        let Some(process) = &self.machines[0].process else { return Ok(()) };
        let document = process.node.document();
        for (index, change) in &self.operators.uncertain {
            if document.holds(*change) == Some(false) {
                self.operators.asked[*index].outcome = Outcome::NotDone;
            }
        }
        at_end(&self.operators.asked, &document.catalog)
    }

    /// Whether the next version can be decided.
    fn chain_goes_on(&mut self) -> Result<bool, Violation> {
        let version = self.head(0).map_or(0, |head| head.version + 1);
        self.ask_at_end(AdminRequest::GetOutcome {
            change: ChangeId { version, digest: CatalogDigest([0; 16]) },
        })?;
        Ok(self.operators.told == Some(AdminReply::Outcome { holds: false }))
    }

    fn ask_at_end(&mut self, request: AdminRequest) -> Check {
        self.operators.told = None;
        self.feed(0, Event::Admin { ticket: AT_END, request })?;
        self.wait_for("an operator gets no answer", |world| world.operators.told.is_some())
    }

    fn wait_for(&mut self, otherwise: &str, is_so: impl Fn(&World) -> bool) -> Check {
        self.wait_until(LOOKS_MAX * LOOK_US, &is_so)?;
        if is_so(self) { Ok(()) } else { broken("C18", otherwise.into()) }
    }

    fn head(&self, node: usize) -> Option<Head> {
        self.machines[node].process.as_ref().map(|process| process.node.document().head)
    }
}

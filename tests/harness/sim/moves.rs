//! An operator who changes the members while clients work and faults happen: invites, adds, re-weighs, replaces, lets leave, gives dead
//! machines up, pauses and aborts. Once faults have stopped, every machine is made a member again.
//!
//! In: options (how often), dice, the newest document. Out: requests by core's door; machines that start and stop. Absent: what must hold
//! (`properties`).

use super::dice::Dice;
use super::faults::{FaultKind, Undo};
use super::machine::Machine;
use super::world::{Due, World};
use crate::history::KeyIndex;
use crate::properties::{Check, c32_moves, c33_unnoticed};
use merganser_core::admin::{AdminReply, AdminRequest, Invitation, Steer, When};
use merganser_core::catalog::CatalogDigest;
use merganser_core::event::Event;
use merganser_core::id::{ClientTicket, Dot, NodeId};
use merganser_core::layout::{Admission, ChangeId, Document, Edit, Layout, Phase};
use merganser_core::ring::{PlanVersion, Ring, token};
use merganser_core::version::KeyState;
use merganser_storage::fs::sim::SimFs;
use std::collections::{BTreeMap, BTreeSet};

/// Of all that this operator asks.
pub(super) const TICKET: ClientTicket = ClientTicket((1 << 62) - 3);
/// Once faults have stopped, the operator looks so often,
const LOOK_US: u64 = 100_000;
/// and all must be at rest after so many looks.
const LOOKS_MAX: u64 = 1_200;
/// A wish that has waited at a node is chosen within so many looks.
const RESTING_LOOKS: u64 = 8;
/// After so many looks without a new document the operator asks for a recovery.
const STUCK_LOOKS: u64 = 100;

/// A process has linked with all members after so long.
const STARTING_US: u64 = 500_000;
/// Both ends of a new link have judged each other after so long.
const GREETING_US: u64 = 50_000;

/// The members as the newest document has them, and their operator.
pub(super) struct Moves {
    pub(super) layout: Layout,
    pub(super) ring: Ring,
    /// The ring before the change under way.
    at_rest: Ring,
    version: u64,
    /// By key: whoever has held it by any ring.
    pub(super) holders: Vec<BTreeSet<NodeId>>,
    /// When the present Join began, and what the primaries of its keys held then.
    pub(super) at_join: (u64, BTreeMap<KeyIndex, Vec<KeyState>>),
    /// By key: the last dot of each actor that had written the key when its node removed the key.
    pub(super) ended: BTreeMap<KeyIndex, Vec<Dot>>,
    /// A machine that is off for good, until the members have given it up.
    pub(super) dead: Option<usize>,
    /// From when on every link stands that was refused.
    linked_us: u64,
    /// The placement of the node whose turn it is, as that turn began.
    pub(super) placed_before: PlanVersion,
    dice: Dice,
}

impl Moves {
    pub(super) fn new(first: &Document, keys: usize, dice: Dice) -> Moves {
        let (layout, holders) = (first.layout.clone(), vec![BTreeSet::new(); keys]);
        Moves {
            ring: layout.ring(),
            at_rest: layout.ring(),
            linked_us: 0,
            placed_before: layout.placed,
            layout,
            version: first.head.version,
            holders,
            at_join: Default::default(),
            ended: BTreeMap::new(),
            dead: None,
            dice,
        }
    }
}

/// The names of the members that have come so far.
fn names(layout: &Layout, admission: Admission) -> Vec<String> {
    let members = layout.members.iter().filter(|member| layout.admission(member.ring.id) == admission);
    members.map(|member| member.name.clone()).collect()
}

impl World {
    /// The operator's next step.
    pub(super) fn move_members(&mut self) -> Check {
        if !self.trouble {
            return Ok(());
        }
        let after = self.moves.dice.between(1, 2 * self.options.move_period_us);
        self.schedule(after, Due::Move);
        let request = match (self.moves.dead, &self.moves.layout.moving) {
            (Some(dead), _) => Some(self.give_up_machine(dead)),
            (None, Some(moving)) if moving.is_paused => Some(AdminRequest::Steer(Steer::Resume)),
            (None, Some(_))
                if self.options.queue_permille > 0 && self.moves.dice.chance(self.options.queue_permille) =>
            {
                self.queueing()
            }
            (None, Some(_)) => match self.moves.dice.below(1_500_000) / self.options.move_period_us {
                0 if self.moves.dice.chance(500) => Some(AdminRequest::Steer(Steer::Abort)),
                0 if self.moves.dice.chance(400) => Some(AdminRequest::Steer(Steer::Pause)),
                0 => return self.kill_for_good(),
                1 => self.invitation(),
                _ => None,
            },
            (None, None) if self.moves.dice.chance(30) => return self.kill_for_good(),
            (None, None) if self.moves.dice.chance(600) && self.invitation().is_some() => self.invitation(),
            (None, None) => self.some_edits(&self.moves.layout.clone()).map(|edits| self.commit(edits)),
        };
        request.map_or(Ok(()), |request| self.ask_any_member(request))
    }

    fn ask_any_member(&mut self, request: AdminRequest) -> Check {
        let is_there = |node: &usize| {
            self.machines[*node].process.is_some() && self.machines[*node].paused_until_us.is_none()
        };
        let there: Vec<usize> = (0..self.machines.len()).filter(is_there).collect();
        let Some(&node) = self.moves.dice.pick(&there) else { return Ok(()) };
        self.trace.note(self.now_us, "mv", [node as u64, 0, 0], || format!("n{node} {request:?}"));
        self.feed(node, Event::Admin { ticket: TICKET, request })
    }

    pub(super) fn mover_told(&mut self, reply: &AdminReply) {
        self.trace.note(self.now_us, "mv", [0, u64::from(matches!(reply, AdminReply::Failed(_))), 1], || {
            format!("{reply:?}")
        });
    }

    fn commit(&self, edits: Vec<Edit>) -> AdminRequest {
        AdminRequest::Commit { digest: self.moves.layout.digest_of(&edits), edits, when: When::Now }
    }

    /// A change behind the pending ones, or none of those any more. A change that waits may be refused, so only the first takes a holder away.
    fn queueing(&mut self) -> Option<AdminRequest> {
        if self.moves.dice.chance(100) {
            return Some(AdminRequest::Steer(Steer::ClearQueue));
        }
        let mut edits = self.some_edits(&self.moves.layout.projected())?;
        if !self.moves.layout.queued.is_empty() {
            edits.retain(|edit| !matches!(edit, Edit::Leave(_) | Edit::Weight(_, 0.0)));
        }
        Some(AdminRequest::Commit {
            digest: self.moves.layout.digest_behind(&edits),
            edits,
            when: When::InTurn,
        })
    }

    /// For the first machine that is no member.
    fn invitation(&self) -> Option<AdminRequest> {
        let name = self
            .machines
            .iter()
            .map(|machine| &machine.member)
            .find(|name| self.moves.layout.member(name).is_none())?;
        let (zone, client_address, peer_address) = Default::default();
        Some(AdminRequest::Invite(Invitation { name: name.clone(), zone, client_address, peer_address }))
    }

    fn names(&self, admission: Admission) -> Vec<String> {
        names(&self.moves.layout, admission)
    }

    /// One to three edits that leave as many members with keys as the faults of this run need.
    fn some_edits(&mut self, layout: &Layout) -> Option<Vec<Edit>> {
        let (mut members, mut candidates) =
            (names(layout, Admission::Member), names(layout, Admission::Candidate));
        let dice = &mut self.moves.dice;
        let weighs =
            |name: &str| u64::from(layout.member(name).is_some_and(|member| member.ring.weight > 0.0));
        let (mut holders, mut edits) = (members.iter().map(|name| weighs(name)).sum::<u64>(), Vec::new());
        for _ in 0..dice.between(1, 3) {
            let choice = dice.below(10);
            if choice < 5
                && let Some(candidate) = candidates.pop()
            {
                holders += 1;
                edits.push(Edit::Add(candidate));
                continue;
            }
            if members.is_empty() {
                break;
            }
            let member = members.swap_remove(dice.below(members.len() as u64) as usize);
            let before = weighs(&member);
            let (after, edit) = match (choice, dice.below(5)) {
                (5 | 6, _) if !candidates.is_empty() => (before, Edit::Replace(member, candidates.remove(0))),
                (_, 0) => (1, Edit::Weight(member, [0.25, 1.0, 3.0][dice.below(3) as usize])),
                (_, 1) => (before, Edit::Zone(member, format!("z{}", dice.below(2)))),
                (_, 2) if before == 1 && dice.chance(300) => (0, Edit::Weight(member, 0.0)),
                _ => (0, Edit::Leave(member)),
            };
            holders = holders + after - before;
            edits.push(edit);
        }
        (holders >= self.options.holders_min()).then_some(edits)
    }

    /// A machine is switched off for good, as the atlas allows a disk to be lost.
    fn kill_for_good(&mut self) -> Check {
        let node = self.moves.dice.below(self.machines.len() as u64) as usize;
        let is_member = self.moves.layout.disks.contains_key(&self.machines[node].id)
            && self.machines[node].process.is_some();
        let is_allowed = self.options.allows(FaultKind::DiskLoss) && self.options.forget_ms == 0;
        if is_member && is_allowed && self.may_stop() && self.may_lose_a_disk() {
            self.strike(FaultKind::DiskLoss, node, 0);
            self.die(node, "KI", None);
            self.history.losses.disk_lost(self.now_us, node);
            self.moves.dead = Some(node);
        }
        Ok(())
    }

    /// The machine's disk is lost; a candidate takes its place, if there is one and no change is under way.
    fn give_up_machine(&mut self, dead: usize) -> AdminRequest {
        let name = self.machines[dead].member.clone();
        let mut edits = vec![Edit::Lose(name.clone())];
        if let Some(candidate) =
            self.names(Admission::Candidate).pop().filter(|_| self.moves.dice.chance(800))
        {
            edits.push(Edit::Replace(name, candidate));
        }
        self.commit(edits)
    }

    /// Whether a request that has begun at a node then must go as if no members changed. A node that starts, joins or leaves may send clients away.
    pub(super) fn is_calm_at(&self, node: usize, begun_us: u64) -> bool {
        let (machine, layout) = (&self.machines[node], &self.moves.layout);
        let has_started = machine.process.as_ref().is_some_and(|it| it.begun_us + STARTING_US <= begun_us);
        let joins = layout.moving.as_ref().is_some_and(|moving| moving.joiners.contains(&machine.id));
        let is_member = layout.has(machine.id) && layout.admission(machine.id) == Admission::Member;
        let stays = is_member && !joins && !layout.is_leaving(machine.id);
        self.options.calm == 1 && has_started && stays && self.moves.linked_us <= begun_us
    }

    /// A link was refused, and is dialled again after so long. A link that is down is a fault, even in a calm run.
    pub(super) fn link_is_missing(&mut self, for_us: u64) {
        self.moves.linked_us = self.moves.linked_us.max(self.now_us + for_us + GREETING_US);
    }

    /// A node has learned a document, which may be the newest.
    pub(super) fn follow_members(&mut self, node: usize, document: &Document) -> Check {
        if self.options.move_period_us == 0 {
            return Ok(());
        }
        // Two nodes gossip only while each takes the other for a member.
        (0..self.machines.len()).for_each(|other| self.may_not_hear(node, other));
        if document.head.version <= self.moves.version {
            return Ok(());
        }
        let (layout, ring) = (&document.layout, document.layout.ring_after(&self.moves.ring));
        self.judge_phase(layout, &ring)?;
        if layout.moving.is_none() {
            if self.moves.layout.moving.as_ref().is_some_and(|moving| moving.record.is_aborted) {
                c33_unnoticed::on_aborted(&self.history, &self.moves.at_rest, &ring)?;
            }
            self.moves.at_rest = layout.ring();
        }
        let was_next = self.moves.layout.queued.first().map(|queued| queued.record.digest);
        if layout.moving.as_ref().is_some_and(|moving| Some(moving.record.digest) == was_next) {
            self.count("queued move began");
        }
        if layout.plan != self.moves.layout.plan {
            self.count(&match (layout.phase(), layout.ended.first()) {
                (Some(Phase::Copy), _) if self.moves.layout.phase() == Some(Phase::Join) => {
                    "move fell back".to_owned()
                }
                (Some(Phase::Join), _) if layout.moving.iter().any(|it| it.record.is_aborted) => {
                    "arc on its way back".to_owned()
                }
                (Some(phase), _) => format!("move in {phase:?}"),
                (None, Some(ended)) if self.moves.layout.moving.is_some() && ended.is_aborted => {
                    "move aborted".to_owned()
                }
                (None, _) if self.moves.layout.moving.is_some() => {
                    format!("move ended with {} members", layout.members.len())
                }
                (None, _) => "member invited".to_owned(),
            });
        }
        (self.moves.layout, self.moves.ring, self.moves.version) =
            (layout.clone(), ring, document.head.version);
        for (key, holders) in self.history.keys.iter().zip(&mut self.moves.holders) {
            holders.extend(
                layout
                    .nodes()
                    .filter(|node| self.moves.ring.holds(*node, token(key.keyspace_id, &key.key), key.n)),
            );
        }
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            if let Some(newcomer) = layout.newcomers.get(&machine.id) {
                machine.invited_at = Some(newcomer.since);
                if std::mem::take(&mut machine.is_outside) {
                    let after = self.moves.dice.below(100_000);
                    self.schedule(after, Due::Undo(Undo::Restart { node }));
                }
            }
            let id = self.machines[node].id;
            if self.moves.dead == Some(node) && !layout.disks.contains_key(&id) {
                self.count("dead machine given up");
                let after = self.moves.dice.below(2_000_000);
                self.schedule(after, Due::Undo(Undo::Restart { node }));
                self.revive();
            }
        }
        Ok(())
    }

    /// The machine that was off for good may start again after all: empty, or against the operator's word with its disk.
    pub(super) fn revive(&mut self) {
        let Some(node) = self.moves.dead.take() else { return };
        self.machines[node].was_given_up = true;
        match self.moves.dice.chance(500) {
            true => self.machines[node].replace_disk(SimFs::new(), false),
            false => self.history.losses.disk_aged(self.now_us, node),
        }
    }

    /// A node removes a key of which it is no primary.
    pub(super) fn judge_drop(
        &mut self,
        node: usize,
        key: KeyIndex,
        dropped: &KeyState,
        primaries: &[NodeId],
    ) -> Check {
        self.count("a former replica dropped a key");
        let last = self.machines[node].process.as_ref().map(|process| process.node.last_dot());
        if let Some(last) =
            last.filter(|last| !matches!(dropped, KeyState::Lww(_)) && dropped.seen().last(last.actor) > 0)
        {
            self.moves.ended.entry(key).or_default().push(last);
        }
        if self.history.losses.disks() > 0 || self.history.losses.is_at_risk() {
            return Ok(());
        }
        let storage_key = &self.history.keys[key].storage_key;
        let present = self.machines.iter().filter(|machine| {
            primaries.contains(&machine.id) && !self.moves.layout.lost.contains_key(&machine.id)
        });
        let held: Vec<_> = present
            .map(|machine| (machine.name.clone(), machine.durable_state(&self.options, storage_key)))
            .collect();
        c32_moves::on_dropped(&self.history, &self.machines[node].name, key, dropped, &held)
    }

    /// A node says that it has left: its process ends, and its machine is wiped.
    pub(super) fn machine_leaves(&mut self, node: usize) -> Check {
        let machine = &self.machines[node];
        let was_lost = machine.was_given_up || self.options.forget_ms > 0;
        match c32_moves::on_left(&machine.name, &machine.keys_on_disk()) {
            Err(_) if was_lost => self.history.losses.disk_lost(self.now_us, node),
            judged => judged?,
        }
        self.count("member left");
        self.die(node, "KI", None);
        let is_invited = self.moves.layout.member(&self.machines[node].member).is_some();
        let machine = &mut self.machines[node];
        machine.replace_disk(SimFs::new(), false);
        (machine.is_outside, machine.was_given_up) = (!is_invited, false);
        self.boot(node)
    }

    /// Faults have stopped: changes under way end, and every machine becomes a member with keys.
    pub(super) fn bring_members_to_rest(&mut self) -> Check {
        if self.options.move_period_us == 0 {
            return Ok(());
        }
        let (mut since, troubled) = ((self.moves.version, 0), self.moves.version);
        for look in 0..LOOKS_MAX {
            let layout = &self.moves.layout;
            let witnesses = self
                .names(Admission::Member)
                .into_iter()
                .filter(|name| layout.member(name).is_some_and(|it| it.ring.weight == 0.0));
            let edits: Vec<Edit> = layout
                .obvious_edits()
                .into_iter()
                .chain(witnesses.map(|name| Edit::Weight(name, 1.0)))
                .collect();
            let has_newest = |machine: &Machine| {
                machine.process.as_ref().is_some_and(|process| {
                    process.joined && process.node.document().head.version == self.moves.version
                })
            };
            if since.0 != self.moves.version {
                since = (self.moves.version, look);
            }
            let request = match &layout.moving {
                _ if (look - since.1) % STUCK_LOOKS >= STUCK_LOOKS - 10 => {
                    Some(AdminRequest::Recover { lost: Vec::new() })
                }
                Some(moving) => (moving.is_paused || (look - since.1) % STUCK_LOOKS == 5)
                    .then_some(AdminRequest::Steer(Steer::Resume)),
                None if !layout.queued.is_empty() => None,
                None if self.invitation().is_some() => self.invitation(),
                None if !self.names(Admission::Invited).is_empty() => None,
                None if !edits.is_empty() => Some(self.commit(edits)),
                // A voter may have accepted a commit that nobody has chosen yet.
                None if self.moves.version == troubled => {
                    let change = ChangeId { version: troubled + 1, digest: CatalogDigest([0; 16]) };
                    Some(AdminRequest::GetOutcome { change })
                }
                None if self.machines.iter().all(has_newest) && look - since.1 >= RESTING_LOOKS => {
                    return Ok(());
                }
                None => None,
            };
            request.map_or(Ok(()), |request| self.ask_any_member(request))?;
            self.run_for(LOOK_US)?;
        }
        let describe = |machine: &Machine| {
            let node = machine.process.as_ref().map(|process| &process.node);
            let now = machine.now(self.now_us);
            let facts = node.map(|node| {
                (
                    node.document().head.version,
                    node.awaited(),
                    node.is_refilling(),
                    node.transfer(now),
                    node.hints(now),
                )
            });
            format!("  {} {:?} {facts:?}\n", machine.name, machine.id)
        };
        c32_moves::on_stall(&self.moves.layout, &self.machines.iter().map(describe).collect::<String>())
    }
}

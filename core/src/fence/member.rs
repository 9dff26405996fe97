//! A member's part: it confirms what it can vouch for, holds to it, and lets go.
//!
//! A member confirms nothing to a node that does not own the key, so that one node collects, and folds. One that holds a key
//! confirms it if what it holds *durably* is exactly what the owner holds, and each of the key's scope confirms that it keeps no
//! hint of it and coordinates no write of it. What it confirms it buries: see `gate`.
//! The question itself makes everything before it durable
//! here: a tick of this node's life is stored, in order behind all writes submitted earlier, before anything is looked at. So a
//! disk that is put back to before the answer is told by its tick (`membership`).
//!
//! In: an owner's messages. Out: answers, graves, keys that are no more. Absent: which keys.

use super::grave::Grave;
use super::{Ask, Behind, Fence, Sight, Task};
use crate::catalog::KeyspaceEntry;
use crate::event::{Effect, Record, StorageFailure};
use crate::id::{ActorId, KeyspaceId, NodeId, OpId};
use crate::message::fence::{Fate, FenceMessage, KEYS_MAX, Subject};
use crate::mutant::Mutant;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{KeyState, Kind, codec};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Names a round at a member: whose, and which.
pub(crate) type RoundOf = (NodeId, OpId);

/// What becomes of a key that is let go.
pub(crate) enum LetGo {
    /// It stays, with a shorter context.
    Shorter(KeyState),
    /// It goes; of it this remains to be known, and this node's own dots up to one.
    Gone { remains: KeyState, upto: u64 },
}

/// What a member has under way for owners.
#[derive(Default)]
pub(super) struct Member {
    asked: BTreeMap<RoundOf, Inquiry>,
    /// The last answer to each owner, for a question that comes twice.
    answered: BTreeMap<NodeId, (OpId, Vec<bool>, u64)>,
    /// Keys of a round whose end is not durable yet.
    closing: BTreeMap<RoundOf, Closing>,
    /// Ends of rounds that wait until everything before them is durable: from this tick on.
    behind: Vec<(u64, RoundOf, Vec<Target>)>,
    pub(super) counts: Counts,
}

/// Of a tick that was asked for.
const TICK_UNKNOWN: u64 = u64::MAX;

/// Counts since the start.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) reaped: u64,
    pub(super) retired: u64,
}

struct Inquiry {
    subjects: Vec<(Target, KeyState, Subject)>,
    confirmed: Vec<bool>,
    /// Once this is durable, everything before the question is.
    tick: u64,
    /// Keys that are being read; None: nothing was looked at yet.
    unread: Option<usize>,
}

struct Closing {
    left: usize,
    failed: bool,
}

#[cfg(test)]
impl Member {
    pub(super) fn last_answer(&self, owner: NodeId) -> Option<(OpId, Vec<bool>)> {
        self.answered.get(&owner).map(|(round, confirmed, _)| (*round, confirmed.clone()))
    }
}

impl Fence {
    /// A member says something of a collection.
    pub(crate) fn message(&mut self, turn: &mut Turn, sight: &Sight, from: NodeId, message: FenceMessage) {
        match message {
            FenceMessage::Confirm { round, members, keyspace, subjects } => {
                let keyspace = sight.place.keyspaces.by_id(keyspace).filter(|_| sight.may_collect());
                self.asked_to_confirm(sight, (from, round), &members, keyspace, subjects);
            }
            FenceMessage::Hold { round, keyspace, keys, ticks } => {
                self.asked_to_hold(turn, sight, (from, round), keyspace, keys, &ticks);
            }
            FenceMessage::Close { round, keyspace, subjects } => {
                self.close(sight, (from, round), keyspace, subjects);
            }
            FenceMessage::Confirmed { round, confirmed, tick } => {
                self.confirmed(turn, sight, from, round, &confirmed, tick);
            }
            FenceMessage::Held { round, held } => self.held(turn, sight, from, round, held),
            FenceMessage::Closed { round } => self.closed(from, round),
            FenceMessage::RollCall { round, actors } => self.roll_called(sight, from, round, actors),
            FenceMessage::Rolled { round, named } => self.rolled(from, round, &named),
        }
    }

    fn asked_to_confirm(
        &mut self,
        sight: &Sight,
        of: RoundOf,
        members: &[NodeId],
        keyspace: Option<Arc<KeyspaceEntry>>,
        subjects: Vec<Subject>,
    ) {
        let (owner, round) = of;
        let answered = self.member.answered.get(&owner);
        if let Some((_, confirmed, tick)) = answered.filter(|(last, _, _)| *last == round) {
            let message = FenceMessage::Confirmed { round, confirmed: confirmed.clone(), tick: *tick };
            return self.tell(owner, message);
        }
        if self.member.asked.contains_key(&of) {
            return;
        }
        let count = subjects.len();
        let known = keyspace.filter(|_| {
            count <= KEYS_MAX
                && self.graves.has_room(count)
                && subjects.iter().all(|subject| !subject.key.is_empty())
        });
        let Some(entry) = known else {
            let message = FenceMessage::Confirmed { round, confirmed: vec![false; count], tick: 0 };
            return self.tell(owner, message);
        };
        let kind = entry.settings.policy.kind();
        let mut known = Vec::with_capacity(count);
        let mut confirmed = vec![true; count];
        for (index, subject) in subjects.into_iter().enumerate() {
            let target = Target::new(entry.clone(), &subject.key);
            let outline = codec::outline(&subject.outline.head).ok().filter(|state| state.kind() == kind);
            // The owner may have forgotten a member that this node has not.
            let asks_scope = sight.scope(target.token, target.n()).iter().all(|node| members.contains(node));
            confirmed[index] = outline.is_some() && asks_scope && sight.collector(&target) == Some(owner);
            self.graves.ask(target.storage_key.clone(), round);
            known.push((target, outline.unwrap_or_else(|| KeyState::empty(kind)), subject));
        }
        // One question of an owner at a time: an older one was given up.
        let given_up: Vec<RoundOf> =
            self.member.asked.keys().filter(|(whose, _)| *whose == owner).copied().collect();
        given_up.into_iter().for_each(|old| drop(self.take_question(old)));
        let tick = TICK_UNKNOWN;
        self.member.asked.insert(of, Inquiry { subjects: known, confirmed, tick, unread: None });
        self.asks.push(Ask::Tick(Behind::Inquiry(of)));
    }

    /// No question that has come so far is answered.
    pub(super) fn forget_questions(&mut self) {
        let asked: Vec<RoundOf> = self.member.asked.keys().copied().collect();
        asked.into_iter().for_each(|of| drop(self.take_question(of)));
    }

    fn take_question(&mut self, of: RoundOf) -> Option<Inquiry> {
        let question = self.member.asked.remove(&of)?;
        for (target, _, _) in &question.subjects {
            self.graves.answered(&target.storage_key, of.1);
        }
        Some(question)
    }

    /// A tick of this node's life is durable, and with it all that was submitted before it was
    /// asked for.
    pub(crate) fn tick_is_durable(&mut self, turn: &mut Turn, sight: &Sight) {
        let tick = sight.identity.durable().tick;
        let asked = self.member.asked.iter();
        let due = asked.filter(|(_, question)| question.unread.is_none() && question.tick <= tick);
        let due: Vec<RoundOf> = due.map(|(of, _)| *of).collect();
        due.into_iter().for_each(|of| self.look_at_question(turn, sight, of));
        let (ready, waiting) =
            std::mem::take(&mut self.member.behind).into_iter().partition(|(at, _, _)| *at <= tick);
        self.member.behind = waiting;
        let ready: Vec<(u64, RoundOf, Vec<Target>)> = ready;
        for (_, of, targets) in ready {
            self.close_keys(of, targets);
        }
    }

    /// Everything before the question is durable: what is held of its keys?
    fn look_at_question(&mut self, turn: &mut Turn, sight: &Sight, of: RoundOf) {
        let Some(mut question) = self.member.asked.remove(&of) else { return };
        let mut reads = Vec::new();
        let objects = question.subjects.iter().map(|(target, _, _)| target.storage_key.clone()).collect();
        let under_way = sight.writes.among(&objects);
        for (index, (target, _, _)) in question.subjects.iter().enumerate() {
            let is_quiet = !under_way.contains(&target.storage_key);
            question.confirmed[index] &= is_quiet && self.vouches(turn, sight, target, of.1);
            if question.confirmed[index] && sight.is_primary(target) {
                reads.push((index, target.storage_key.clone()));
            }
        }
        question.unread = Some(reads.len());
        self.member.asked.insert(of, question);
        for (index, key) in reads {
            let ticket = self.tasks.ticket(turn, Task::Check(of, index));
            turn.effects.push(Effect::Read { ticket, key });
        }
        self.answer_if_complete(sight, of);
    }

    /// Whether nothing of a key has begun at this node since it was asked, and nothing of it is kept for
    /// others.
    fn vouches(&self, turn: &Turn, sight: &Sight, target: &Target, round: OpId) -> bool {
        let key = &target.storage_key;
        let hinted = sight.hints.holds(key) && !turn.mutant(Mutant::ReapWithoutHintCheck);
        self.graves.is_untouched(key, round) && !hinted && !sight.place.copies.is_busy(key)
    }

    /// What this node holds of a key has been read.
    pub(crate) fn held_read(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        of: RoundOf,
        index: usize,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(mut question) = self.member.asked.remove(&of) else { return };
        let (target, outline, subject) = &question.subjects[index];
        let held = turn.state_of(target.entry.settings.policy.kind(), &target.storage_key, result).ok();
        // Every member that holds an expired value must find it expired, and a register's stamp past, by its own clock.
        let now = turn.now.min(sight.membership.wall_time(turn.now));
        let agrees = held.is_some_and(|held| {
            let is_due = held.collectable_at().is_some_and(|at| at <= now);
            held.digest() == outline.digest() && (subject.fate != Fate::Reap || is_due)
        });
        question.confirmed[index] &= agrees && self.vouches(turn, sight, target, of.1);
        question.unread = question.unread.map(|unread| unread.saturating_sub(1));
        self.member.asked.insert(of, question);
        self.answer_if_complete(sight, of);
    }

    fn answer_if_complete(&mut self, sight: &Sight, of: RoundOf) {
        if self.member.asked.get(&of).is_none_or(|question| question.unread != Some(0)) {
            return;
        }
        let Some(question) = self.take_question(of) else { return };
        let (owner, round) = of;
        let (confirmed, tick) = (question.confirmed, question.tick);
        for ((target, outline, subject), yes) in question.subjects.into_iter().zip(&confirmed) {
            if *yes && subject.fate != Fate::Agree {
                self.bury(sight, round, &target, outline, subject, false);
            }
        }
        self.member.answered.insert(owner, (round, confirmed.clone(), tick));
        self.tell(owner, FenceMessage::Confirmed { round, confirmed, tick });
    }

    /// Whether the key had a grave of the same state already.
    fn bury(
        &mut self,
        sight: &Sight,
        round: OpId,
        target: &Target,
        outline: KeyState,
        subject: Subject,
        closed: bool,
    ) -> bool {
        let at_once = sight.config.has(Mutant::RetireAtOnce).then(|| outline.clone());
        let older = self.graves.get(&target.storage_key);
        let same = older.filter(|older| closed && older.is_of(&outline));
        let (was_there, touched) = (same.is_some(), same.is_some_and(|older| older.touched));
        let Subject { outline: record, fate, .. } = subject;
        let mut grave = Grave::new(round, outline, record, fate, older);
        if let Some(outline) = at_once {
            grave.retires_at_once(&outline);
        }
        (grave.closed, grave.touched) = (closed, touched);
        let scope = sight.place.ring.scope(target.token, target.n());
        self.graves.dig(target.storage_key.clone(), grave, scope, Fence::grave_ms(sight.config));
        was_there
    }

    /// All members have confirmed. The promise is given once this node will know, whatever happens to it,
    /// a disk of any of them that is put back to before.
    fn asked_to_hold(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        of: RoundOf,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
        ticks: &[(NodeId, u64)],
    ) {
        if !self.holds_graves(sight, of.1, keyspace, &keys) {
            return self.tell(of.0, FenceMessage::Held { round: of.1, held: false });
        }
        // Gossip brings them; the owner asks again.
        let known = |(node, tick): &(NodeId, u64)| {
            sight.membership.life_of(*node).is_some_and(|life| life.tick >= *tick)
        };
        if ticks.iter().all(known) {
            let ticket = self.tasks.ticket(turn, Task::Kept(of, keyspace, keys));
            self.asks.push(Ask::KeepMembers(ticket));
        }
    }

    pub(super) fn holds_graves(
        &self,
        sight: &Sight,
        round: OpId,
        keyspace: KeyspaceId,
        keys: &[Bytes],
    ) -> bool {
        let Some(entry) = sight.place.keyspaces.by_id(keyspace) else { return false };
        keys.iter().all(|key| {
            !key.is_empty() && self.graves.holds(&Target::new(entry.clone(), key).storage_key, round)
        })
    }

    /// All members have confirmed, and held: what is held of these keys goes.
    fn close(&mut self, sight: &Sight, of: RoundOf, keyspace: KeyspaceId, subjects: Vec<Subject>) {
        let Some(entry) = sight.place.keyspaces.by_id(keyspace) else { return };
        let kind = entry.settings.policy.kind();
        let (mut targets, mut behind) = (Vec::new(), Vec::new());
        let registers = subjects.iter().filter(|subject| kind == Kind::Lww && !subject.key.is_empty());
        let objects = registers.map(|subject| Target::new(entry.clone(), &subject.key).storage_key).collect();
        let under_way = sight.writes.among(&objects);
        for subject in subjects {
            let outline = codec::outline(&subject.outline.head).ok().filter(|state| state.kind() == kind);
            let is_to_end = !subject.key.is_empty() && subject.fate != Fate::Agree;
            let Some(outline) = outline.filter(|_| is_to_end) else { continue };
            let target = Target::new(entry.clone(), &subject.key);
            // A node that was started again meanwhile has no grave: it digs one now, before it lets go.
            let was_there = self.bury(sight, of.1, &target, outline, subject, true);
            if !under_way.contains(&target.storage_key) {
                self.graves.settle(&target.storage_key);
            }
            if !sight.is_primary(&target) {
                continue;
            }
            // Writes of a register that were submitted before its grave was dug are not known to it.
            if was_there || kind != Kind::Lww { targets.push(target) } else { behind.push(target) }
        }
        if targets.is_empty() && behind.is_empty() {
            return self.tell(of.0, FenceMessage::Closed { round: of.1 });
        }
        let left = targets.len() + behind.len();
        self.member.closing.insert(of, Closing { left, failed: false });
        if !behind.is_empty() {
            self.asks.push(Ask::Tick(Behind::Ends(of, behind)));
        }
        self.close_keys(of, targets);
    }

    fn close_keys(&mut self, of: RoundOf, targets: Vec<Target>) {
        self.asks.extend(targets.into_iter().map(|target| Ask::Close(target, of)));
    }

    /// What had asked for a tick knows which one it is.
    pub(crate) fn ticked(&mut self, behind: Behind, tick: u64) {
        match behind {
            Behind::Inquiry(of) => {
                self.member.asked.get_mut(&of).into_iter().for_each(|question| question.tick = tick);
            }
            Behind::Ends(of, targets) => self.member.behind.push((tick, of, targets)),
        }
    }

    /// A closed grave's key is at hand, which `own` may have written: its context loses what left it, or it goes, if nothing of it is news.
    pub(crate) fn let_go(&mut self, own: ActorId, target: &Target, state: &KeyState) -> Option<LetGo> {
        let grave = self.graves.get(&target.storage_key)?;
        // A register is written without being read: what was written since may not be in `state` yet.
        let overtaken = grave.touched && matches!(state, KeyState::Lww(_));
        if overtaken || state.is_empty() {
            return None;
        }
        if let Some(shorter) = grave.shortened(state) {
            self.member.counts.retired += 1;
            return Some(LetGo::Shorter(shorter));
        }
        if !grave.is_gone(state) {
            return None;
        }
        let upto = state.seen().last(own);
        let remains = match state {
            KeyState::Lww(_) => KeyState::empty(state.kind()),
            _ => grave.remains(),
        };
        self.member.counts.reaped += 1;
        self.index.collected(&target.storage_key);
        Some(LetGo::Gone { remains, upto })
    }

    /// The end of one key of a round is durable, or was not needed. Whether the round's owner is to be told that all are.
    pub(crate) fn let_go_done(&mut self, own: NodeId, owner: NodeId, round: OpId, is_ok: bool) -> bool {
        let of = (owner, round);
        let Some(closing) = self.member.closing.get_mut(&of) else { return false };
        closing.left -= 1;
        closing.failed |= !is_ok;
        if closing.left > 0 {
            return false;
        }
        let failed = closing.failed;
        self.member.closing.remove(&of);
        if !failed && owner == own {
            self.closed(owner, round);
        }
        !failed && owner != own
    }
}

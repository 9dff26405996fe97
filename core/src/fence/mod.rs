//! The fence: what deletes and dead actors leave behind is collected only when nothing older can be
//! anywhere (R9, R14). See `docs/decisions/tombstone-gc.md` for why this holds.
//!
//! ```text
//!   write path, walk ─▶ ranges with something to collect                     index, walk
//!   first primary    ─▶ looks at a range, heads only ─▶ a batch of keys       look
//!                    ─▶ Confirm ─▶ Hold ─▶ Close, with the keys' scopes        owner
//!                    ─▶ a lattice's value is sealed before dead actors leave   seals
//!   each of a scope  ─▶ nothing under way, nothing older: a grave             member, graves
//!                    ─▶ what a grave covers comes in nowhere, leaves nowhere   grave, gate
//! ```
//!
//! Never by time alone (scylladb#23712). In: the write path's notes, periods, members' answers.
//! Out: keys that are no more, contexts that are short again. Absent: expiry as readers see it
//! (`version::expiry`), who is a member and who is dead (`membership`).

mod batch;
mod gate;
mod grave;
mod graves;
mod index;
mod look;
mod member;
mod owner;
mod roll;
mod seals;
mod view;
mod walk;

pub use crate::message::fence::{Fate, FenceMessage, Subject};
pub use view::{CollectionProgress, CollectionView};

use crate::config::Config;
use crate::event::{Record, ScanPage, StorageFailure};
use crate::handoff::Hints;
use crate::id::{ActorId, KeyspaceId, Millis, NodeId, Ticket};
use crate::membership::{Membership, RunningIdentity};
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Ring, Scope, Token};
use crate::target::Target;
use crate::turn::{self, Owner as RoomOf, Tasks, Timer, Turn};
use crate::version::{DotSet, KeyState};
use bytes::Bytes;
pub(crate) use graves::Graves;
use index::{Index, Place};
pub(crate) use member::LetGo;
use member::{Member, RoundOf};
use owner::Owner;
pub(crate) use seals::Seals;
use std::collections::BTreeSet;
use walk::Walk;

/// Dead actors without a live version in a key's context from which on they are retired.
const RETIRE_FROM: usize = 2;
/// A grave ages by at most so many periods at once: the rest of the time this node did not live.
const PERIODS_AT_ONCE: u64 = 2;
/// How long a mutant remembers a grave: for a round, and not until hints are home.
const MUTANT_GRAVE_MS: u64 = 150;

/// What the fence may look at.
pub(crate) struct Sight<'a> {
    pub(crate) config: &'a Config,
    pub(crate) place: Placement<'a>,
    pub(crate) membership: &'a Membership,
    pub(crate) identity: &'a RunningIdentity,
    pub(crate) hints: &'a Hints,
    pub(crate) writes: &'a dyn Writes,
    /// No change of members is under way, and this disk holds only keys of which this node is a primary (E26).
    pub(crate) is_settled: bool,
}

/// Keys that something is being done with at this node.
pub(crate) trait Writes {
    /// Those of `objects` of which a write is under way, here or to others.
    fn among(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes>;

    /// Whether one from a storage key, inclusive, to another, exclusive, is being written here.
    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool;

    /// The own copies that are being written here.
    fn own(&self) -> Vec<Bytes>;
}

/// What the fence asks of other rooms, in the order in which that is to happen.
pub(crate) enum Ask {
    /// A member is told, or this node itself.
    Tell(NodeId, FenceMessage),
    /// The next tick of this node's life is made durable, behind all that was submitted until now.
    Tick(Behind),
    /// All that is known of the members is made durable, by a write under this ticket.
    KeepMembers(Ticket),
    /// What is held of a key goes: its grave is closed.
    Close(Target, RoundOf),
    /// What a lattice's dead actors did is stored once more.
    Seal { target: Target, actors: Vec<ActorId>, did: DotSet },
    /// Ranges of the disk that cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// A key is on the disk, with this state, and nobody may have it in mind.
    Met(Target, KeyState),
    /// Former actors of this node that no context names any more.
    Forget(BTreeSet<ActorId>),
}

/// What waits for a tick.
pub(crate) enum Behind {
    /// An owner's question.
    Inquiry(RoundOf),
    /// Ends of a round.
    Ends(RoundOf, Vec<Target>),
}

/// What an answer of storage is for.
enum Task {
    /// A page of heads for a batch: of which look, and of which range.
    Look(u64, Place),
    /// A page of a walk, up to this storage key.
    Walk(Bytes),
    /// What is held of one of a question's keys.
    Check(RoundOf, usize),
    /// What is known of the members: a promise about these keys may be given once it is kept.
    Kept(RoundOf, KeyspaceId, Vec<Bytes>),
}

impl turn::Task for Task {
    const OWNER: RoomOf = RoomOf::Fence;
}

/// All that a node knows of collection.
#[derive(Default)]
pub(crate) struct Fence {
    pub(crate) graves: Graves,
    index: Index,
    walk: Walk,
    member: Member,
    owner: Owner,
    roll: roll::Roll,
    pub(crate) seals: seals::Seals,
    /// Who counted as forgotten when last looked at.
    forgotten: Vec<NodeId>,
    /// Deaths that were known when all keys were last to be walked. None: they were not since the boot.
    walked_deaths: Option<u64>,
    period_at: Millis,
    /// Actors in the largest context that was written lately, and in the time before.
    largest: [usize; 2],
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
}

impl Sight<'_> {
    /// Every member of the cluster, this node included.
    fn members(&self) -> impl Iterator<Item = NodeId> {
        self.config.members.iter().map(|member| member.ring.id)
    }

    /// Those whose word may be needed. One that was invited and has not come has never held a key.
    fn members_needed(&self) -> Vec<NodeId> {
        let layout = self.place.keyspaces.layout();
        self.members().filter(|node| !self.place.is_forgotten(*node) && !layout.is_invited(*node)).collect()
    }

    /// Those whose word is needed of a key: its scope, without those that were forgotten (E29).
    fn scope(&self, token: Token, n: usize) -> Scope {
        let mut scope = self.place.ring.scope(token, n);
        scope.retain(|node| !self.place.is_forgotten(*node));
        if self.config.has(Mutant::StrayNotAsked) {
            scope.retain(|node| self.place.ring.holds(*node, token, n));
        }
        scope
    }

    /// Whether a key of which this node is no primary is certainly not on its disk, and will not come there.
    fn may_collect(&self) -> bool {
        self.is_settled || self.config.has(Mutant::CollectsWhileMoving)
    }

    /// Members whose word is needed and who cannot give it now.
    fn members_away(&self) -> Vec<NodeId> {
        let mut members = self.members_needed();
        members.retain(|node| !self.place.is_reachable(*node));
        members
    }

    fn collector(&self, target: &Target) -> Option<NodeId> {
        collector(self.place.ring, self.membership, target)
    }

    fn collects(&self, target: &Target) -> bool {
        self.collector(target) == Some(self.place.own)
    }

    fn is_primary(&self, target: &Target) -> bool {
        self.place.ring.primaries(target.token, target.n()).contains(&self.place.own)
    }
}

/// Who collects a slot, and folds what dead actors did there: its first primary that was not forgotten. Members that agree on who was
/// forgotten agree on this.
pub(crate) fn collector(ring: &Ring, membership: &Membership, target: &Target) -> Option<NodeId> {
    let primaries = ring.primaries(target.token, target.n());
    primaries.iter().copied().find(|node| !membership.is_forgotten(*node))
}

/// Dead actors whose spans may leave a key's context: none, or enough of them for a round.
fn to_retire(membership: &Membership, state: &KeyState) -> Vec<ActorId> {
    let mut dead = state.retirable(|actor| membership.is_dead_actor(actor));
    if dead.len() < RETIRE_FROM {
        dead.clear();
    }
    dead
}

impl Fence {
    /// What it asks of other rooms, since it was last asked itself.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    fn tell(&mut self, to: NodeId, message: FenceMessage) {
        self.asks.push(Ask::Tell(to, message));
    }

    /// Begins to look for what is to be collected.
    pub(crate) fn start(&mut self, turn: &mut Turn) {
        self.graves.is_mute = turn.mutant(Mutant::NoGrave) || turn.mutant(Mutant::ReapByTime);
        if turn.config.collect_period_ms == 0 {
            return;
        }
        self.period_at = turn.now;
        turn.set_timer(turn.now.after(turn.config.collect_period_ms), Timer::Collect);
    }

    /// A period of collection begins: the walk goes on. Whether this node has rounds, of its own and of its list.
    pub(crate) fn period(&mut self, turn: &mut Turn, sight: &Sight) -> bool {
        let period_ms = turn.config.collect_period_ms;
        if period_ms == 0 {
            return false;
        }
        turn.set_timer(turn.now.after(period_ms), Timer::Collect);
        let passed_ms = turn.now.since(self.period_at).min(PERIODS_AT_ONCE * period_ms);
        self.period_at = turn.now;
        if !sight.place.members.is_serving {
            return false;
        }
        let away = sight.members_away();
        self.graves.grow_old(passed_ms, &away);
        self.owner.held_up_by.retain(|node| away.contains(node));
        let forgotten: Vec<NodeId> = sight.members().filter(|node| sight.place.is_forgotten(*node)).collect();
        if forgotten != self.forgotten {
            // Slots may have another first primary now.
            self.forgotten = forgotten;
            self.walk_all(sight);
        }
        // The write path notes a key whose context names dead actors, and cannot note one whose actors die later.
        if self.walked_deaths != Some(sight.membership.deaths()) {
            self.walk_all(sight);
        }
        self.walk_on(turn, sight);
        true
    }

    /// The plan is another: no round under way goes on, and this node may collect other slots. What was confirmed and not closed is
    /// forgotten as at a restart, for a grave would keep the key from a node that gains it.
    pub(crate) fn replan(&mut self, turn: &mut Turn, sight: &Sight) {
        self.give_up(turn);
        self.forget_questions();
        self.roll.forget_own_call();
        self.graves.forget_unclosed();
        if sight.place.keyspaces.layout().moving.is_none() {
            self.walk_all(sight);
        }
    }

    /// A page of heads has come.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Look(look, place)) => self.look_scanned(turn, sight, (look, place), result),
            Some(Task::Walk(to)) => self.walked(sight, to, result),
            Some(Task::Check(..) | Task::Kept(..)) | None => {}
        }
    }

    /// A record has come.
    pub(crate) fn read(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        if let Some(Task::Check(of, index)) = self.tasks.remove(ticket) {
            self.held_read(turn, sight, of, index, result);
        }
    }

    /// Something was written, or not.
    pub(crate) fn written(&mut self, sight: &Sight, ticket: Ticket, is_ok: bool) {
        if let Some(Task::Kept(of, keyspace, keys)) = self.tasks.remove(ticket).filter(|_| is_ok) {
            let held = self.holds_graves(sight, of.1, keyspace, &keys);
            self.tell(of.0, FenceMessage::Held { round: of.1, held });
        }
    }

    /// How long a grave lasts.
    fn grave_ms(config: &Config) -> u64 {
        if config.has(Mutant::ReapWithoutHintCheck) { MUTANT_GRAVE_MS } else { config.grave_ms }
    }

    /// A key's state is about to be written: is there, or will there be, something to collect? `collects`: whether this node would.
    pub(crate) fn note(
        &mut self,
        now: Millis,
        target: &Target,
        state: &KeyState,
        membership: &Membership,
        collects: impl FnOnce() -> bool,
    ) {
        let actors = match state {
            KeyState::Causal(siblings) => siblings.seen().actors(),
            KeyState::Lattice(fragments) => fragments.seen().actors(),
            KeyState::Lww(_) => 0,
        };
        self.largest[0] = self.largest[0].max(actors);
        let gone_at = state.collectable_at();
        let may_retire = actors > RETIRE_FROM && !to_retire(membership, state).is_empty();
        if (gone_at.is_none() && !may_retire) || !collects() {
            return;
        }
        let since = gone_at.filter(|at| *at <= now).map(|at| at.max(Millis(state.stamp().millis)));
        let due = if may_retire { now } else { gone_at.unwrap_or(now).max(now) };
        self.index.note(&target.storage_key, due, since);
    }
}

#[cfg(test)]
mod fence_test;
#[cfg(test)]
mod retirement_test;

//! The room of the reads that this node coordinates: gets, queries, and its own looks at a key before a write.
//!
//! ```text
//!   begin ─▶ a flight (`waiters`) ─▶ own copy, R-1 others (`gather`) ─▶ `repair` ─▶ view, reply (`show`)
//! ```
//!
//! In: admitted requests; answers of replicas, storage and plugins. Out: questions to them; outcomes, as asks. Absent: the quorum
//! rule (`quorum`), what a view is made of (`view`), answers to the reads of peers (`replica`).

mod effect;
mod flights;
mod gather;
mod pace;
#[cfg(test)]
mod reads_test;
mod repair;
mod show;
mod view_cache;
mod waiters;

use crate::admitted::{Admitted, Goal, Looked};
use crate::event::Record;
use crate::id::{Dot, Millis, NodeId, OpId};
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::plugin::PluginAnswer;
use crate::quorum::read::ReadQuorum;
use crate::quorum::{Need, Tally};
use crate::request::{Outcome, Problem};
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::{Asks, Owner, Tasks, Timer, Turn};
use crate::version::{Context, KeyState, Stamp};
use flights::Flights;
use pace::Paces;
use std::borrow::Cow;
use std::collections::BTreeMap;
use view_cache::{CallId, ViewCache};
use waiters::{Route, Waiter};

/// Writes that a `Stale` names: gRPC carries an error in headers, which are small.
const MISSING_NAMED_MAX: usize = 16;

/// What reads want of other rooms.
pub(crate) enum Ask {
    /// Call [`Reads::take_off`], with the copies that are in memory by then.
    TakeOff(OpId),
    /// This node stands in: gather its hints of the key, for [`Reads::own_copy`].
    Gather(OpId, Target),
    /// The own copy lags: take this state in, then call [`Reads::repair_others`].
    Repair { op: OpId, target: Target, state: KeyState, record: Record, others: Vec<NodeId> },
    /// Tell whoever asked.
    Answer(Origin, Outcome),
    /// A write has waited for this look at its key.
    Looked(OpId, Looked),
    /// A resolver has answered about the siblings that an owner's read found (R3).
    Resolved(Looked, PluginAnswer),
    /// A key holds siblings; the latest has this stamp.
    Conflict(Target, Stamp),
    /// A key holds operands that are still to be validated or joined.
    Tend(Target),
}

/// The read that an answer of storage or of a plugin is for.
struct Task(OpId);

impl crate::turn::Task for Task {
    const OWNER: Owner = Owner::Reads;
}

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Reads {
    // Boxed: a read is large, and a map moves its values to make and close gaps.
    reads: BTreeMap<OpId, Box<Read>>,
    flights: Flights<Route>,
    paces: Paces,
    view_cache: ViewCache,
    tasks: Tasks<Task>,
    pub(crate) asks: Asks<Ask>,
}

/// A read under way.
#[derive(Clone)]
struct Read {
    waiters: Vec<Waiter>,
    /// Set where the read may be shared.
    route: Option<Route>,
    target: Target,
    goal: Goal,
    /// What the read must find, at whichever replica.
    at_least: Context,
    quorum: ReadQuorum,
    need: Need,
    /// The read began here under an earlier plan, and this node has nothing to say of the key any more.
    is_orphaned: bool,
    /// The join of all answers so far.
    merged: KeyState,
    /// What the plugin was asked, if its answer may serve other reads.
    call: Option<CallId>,
    /// What has expired is judged by this time.
    viewed_at: Millis,
    /// When the first waiter loses patience.
    deadline: Millis,
    hedge_at: Option<Millis>,
    /// The budget left the read waiting once: next time the read asks one more replica regardless.
    hedge_was_refused: bool,
    awaits: Awaits,
}

/// What a read waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaits {
    /// Its start; another flight of its route may have to land first.
    TakeOff,
    Replicas,
    /// The plugin's join of a query's fragments.
    Join,
    /// What the reader is shown.
    View,
}

impl Read {
    /// Whether the read has found all that it must.
    fn is_caught_up(&self) -> bool {
        self.at_least.is_within(&self.merged)
    }

    /// Names what the read had to find and has not.
    fn stale(&self) -> Problem {
        let missing = self.at_least.seen.minus(&self.merged.seen());
        let last = missing.spans().iter().map(|span| Dot { actor: span.actor, counter: span.upto });
        Problem::Stale { missing: last.take(MISSING_NAMED_MAX).collect() }
    }

    /// What the read found, without what had expired by then.
    fn live(&self) -> Cow<'_, KeyState> {
        self.merged.live_at(self.viewed_at)
    }

    fn into_looked(self) -> Looked {
        let quorum = self.quorum.result();
        let caught_up = if self.is_caught_up() { Ok(()) } else { Err(self.stale()) };
        Looked { target: self.target, state: self.merged, viewed_at: self.viewed_at, quorum, caught_up }
    }
}

impl Reads {
    /// A read begins. Reads of a hot key may share an answer.
    pub(crate) fn begin(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        admitted: Admitted,
        goal: Goal,
        at_least: Context,
        is_hot: bool,
    ) {
        let Admitted { origin, target, need, sloppy, deadline, primaries } = admitted;
        debug_assert!(
            sloppy || primaries.contains(&turn.config.node),
            "only a primary coordinates a strict read"
        );
        debug_assert!(!is_hot || origin != Origin::Owner, "only clients share a read");
        turn.counters.reads += 1;
        let other = turn
            .mutant(Mutant::JoinerAnswersReads)
            .then(|| sight.ring.other_primaries(target.token, target.n()));
        let primaries = other
            .flatten()
            .filter(|(nodes, _)| nodes.contains(&turn.config.node))
            .map_or(primaries, |(nodes, _)| nodes.clone());
        let tally = Tally::new(need.among(&primaries), sloppy);
        let read = Read {
            waiters: vec![Waiter { origin, deadline }],
            route: None,
            merged: KeyState::empty(target.entry.settings.policy.kind()),
            target,
            goal,
            at_least,
            quorum: ReadQuorum::new(turn.config.node, primaries, tally),
            need,
            is_orphaned: false,
            call: None,
            viewed_at: sight.membership.wall_time(turn.now),
            deadline,
            hedge_at: None,
            hedge_was_refused: false,
            awaits: Awaits::TakeOff,
        };
        self.board(turn, read, is_hot);
    }

    /// The plan is another: each read that has not gathered its answers begins again, under a number that no answer so far has.
    pub(crate) fn replan(&mut self, turn: &mut Turn, sight: &Sight) {
        let own = turn.config.node;
        let is_gathering = |read: &Read| matches!(read.awaits, Awaits::TakeOff | Awaits::Replicas);
        let gathering: Vec<_> = self.reads.extract_if(.., |_, read| is_gathering(read)).collect();
        for (mut op, mut read) in gathering {
            let primaries = sight.primaries(&read.target).clone();
            let tally = Tally::new(read.need.among(&primaries), read.quorum.tally.is_sloppy());
            read.is_orphaned = !primaries.contains(&own);
            read.quorum = ReadQuorum::new(own, primaries, tally);
            if std::mem::replace(&mut read.awaits, Awaits::TakeOff) == Awaits::Replicas {
                let former = std::mem::replace(&mut op, turn.op());
                read.hedge_at.take().into_iter().for_each(|at| turn.clear_timer(at, Timer::Hedge(former)));
                turn.clear_timer(read.deadline, Timer::Read(former));
                turn.set_timer(read.deadline, Timer::Read(op));
                read.route.iter().for_each(|route| self.flights.flies_again(route, op));
                read.merged = KeyState::empty(read.merged.kind());
                self.asks.push(Ask::TakeOff(op));
            }
            self.reads.insert(op, read);
        }
    }

    /// A peer's link is new: how fast the peer was says nothing any more.
    pub(crate) fn link_is_new(&mut self, peer: NodeId) {
        self.paces.forget(peer);
    }

    pub(crate) fn under_way(&self) -> usize {
        self.reads.len()
    }

    /// What the kept answers of plugins take.
    pub(crate) fn view_cache_bytes(&self) -> usize {
        self.view_cache.bytes()
    }
}

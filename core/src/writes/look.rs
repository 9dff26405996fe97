//! The three sorts of write that read their key at other replicas first.
//!
//! - An operation with a context reads until the replicas together cover that context. So an operation that names what its client
//!   saw (a remove from a set) is never acknowledged on a state that lacks it. If nobody within reach covers the context, the
//!   operation is `Stale`.
//! - A write with a condition reads at R primaries (`condition`).
//! - A register's write reads while some stamp in the cluster is far ahead, and is stamped above what it finds. Otherwise the
//!   write would be told OK and have no effect. So no key is lost to a clock that was wrong for a minute.
//!
//! In: validated writes, what their reads found. Out: asks to look, then to store. Absent: reading (`reads`).

use super::{Ask, Change, Write, Writes};
use crate::admitted::{Admitted, Looked};
use crate::catalog::Policy;
use crate::draft::{Home, Issued};
use crate::id::{Millis, OpId};
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::quorum::{self, Need};
use crate::request::Problem;
use crate::sight::Sight;
use crate::turn::Turn;
use crate::version::{Context, DotSet, KeyState, Register};

impl Writes {
    /// A write is validated, or need not be.
    pub(super) fn look_or_store(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(write) = self.writes.get(&op) else { return };
        match write.next_ask(turn, sight, op) {
            Ok(ask) => self.asks.push(ask),
            Err(problem) => self.refuse(turn, sight, op, problem),
        }
    }

    /// A write's look at its key is over.
    pub(crate) fn looked(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, looked: Looked) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        if write.has_dot() {
            return self.count_siblings(turn, sight, op, &looked);
        }
        let may_go_on = write.judge_condition(sight, &looked).and_then(|()| match &looked.state {
            KeyState::Lww(register) => write.rise_above(sight.membership.wall_time(turn.now), register),
            _ => looked.caught_up.clone(),
        });
        if let Err(problem) = may_go_on {
            return self.refuse(turn, sight, op, problem);
        }
        // A primary has taken the state in with the read's repairs.
        if let (home @ Home::Hints(_), state @ KeyState::Lattice(_)) =
            (write.home(turn.config.node), looked.state)
        {
            self.asks.push(Ask::Learn { target: looked.target, home, state });
        }
        self.asks.push(write.store(turn, op));
    }
}

impl Write {
    fn next_ask(&self, turn: &Turn, sight: &Sight, op: OpId) -> Result<Ask, Problem> {
        let settings = &self.target.entry.settings;
        let look = |need, sloppy, deadline, seen| {
            let (target, primaries) = (self.target.clone(), self.primaries.clone());
            let admitted = Admitted { origin: Origin::Owner, target, need, sloppy, deadline, primaries };
            Ok(Ask::Look { write: op, admitted, at_least: Context { seen, stamp: None } })
        };
        // A look ends just before its write would, so that the client is told why.
        let just_in_time = Millis(self.deadline.0.saturating_sub(1)).max(turn.now);
        match (&self.change, &self.context) {
            (Change::Again(_), _) => Ok(self.store(turn, op)),
            (Change::Op(_), Some(context)) if !context.seen.is_empty() => {
                look(Need::Exactly(1), self.sloppy, just_in_time, context.seen.clone())
            }
            _ if self.condition.is_some() => {
                let count = if turn.mutant(Mutant::ConditionOfOwnCopy) { 1 } else { settings.r };
                let need = Need::Share { count, n: settings.n };
                let (needed, reachable) =
                    (need.among(&self.primaries), sight.count_reachable(&self.primaries));
                // A stand-in does not know what the primaries hold.
                if !self.primaries.contains(&turn.config.node) || reachable < needed {
                    return Err(Problem::NotEnoughReplicas { needed, reachable, refilling: 0 });
                }
                look(need, false, just_in_time, DotSet::new())
            }
            _ if settings.policy == Policy::Lww
                && !turn.mutant(Mutant::BlindBelow)
                && sight.membership.knows_stamp_ahead(sight.membership.wall_time(turn.now)) =>
            {
                let reachable = sight.count_reachable(&self.primaries);
                let needed = quorum::overlapping_writes(settings).min(reachable).max(1);
                // A replica that does not answer in time keeps nobody from writing.
                look(
                    Need::Exactly(needed),
                    self.sloppy,
                    turn.now.after(self.deadline.since(turn.now) / 3),
                    DotSet::new(),
                )
            }
            _ => Ok(self.store(turn, op)),
        }
    }

    fn store(&self, turn: &Turn, op: OpId) -> Ask {
        let needs_state =
            self.target.entry.settings.policy != Policy::Lww || matches!(self.change, Change::Again(_));
        Ask::Store { write: op, target: self.target.clone(), home: self.home(turn.config.node), needs_state }
    }

    /// A register's write goes on as if its client had seen what was found.
    fn rise_above(&mut self, wall: Millis, found: &Register) -> Result<(), Problem> {
        let Some((dot, version)) = &found.winner else { return Ok(()) };
        let stamp = version.stamp;
        if self.has_stored(version) {
            self.change = Change::Again(Issued { dot: *dot, previous: 0, stamp });
        } else if self.retry_of_ms_ago().is_none() {
            let context = self.context.get_or_insert_with(Context::default);
            context.stamp = context.stamp.max(Some(stamp));
        } else if stamp.is_far_ahead(wall) {
            // Such a stamp does not tell whether its version came before the first attempt or after.
            return Err(self.first_attempt_unknown());
        }
        Ok(())
    }
}

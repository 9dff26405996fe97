//! Registers that a clock from far ahead has stamped: a blind write that did not know of one would be told OK and have no effect.
//!
//! ```text
//!   a register is stored ─▶ highest stamp of this disk ─▶ told to all members (gossip), and kept
//!   a blind put, and some stamp is far ahead ─▶ reads the key first ─▶ is stamped above what it finds
//! ```
//!
//! So no key is lost to a clock that was wrong for a minute. What that costs is a read before each write in `lww` keyspaces,
//! and only for as long as a stamp is ahead. In: stamps stored here, stamps that members have, reads. Out: what a
//! write has to be above. Absent: how a stamp is made (`version::stamp`), and whose clock may make one (`membership::clocks`).

use super::{Change, Writing};
use crate::catalog::Policy;
use crate::coordinator::Admitted;
use crate::coordinator::get::Goal;
use crate::event::Effects;
use crate::id::{Millis, OpId};
use crate::mutant::Mutant;
use crate::node::{Node, Origin};
use crate::request::Problem;
use crate::version::{Context, KeyState, Register};
use bytes::Bytes;

impl Node {
    /// Whether a write in an `lww` keyspace has to look at its key first: some register may be stamped from so far ahead that
    /// this node's stamps do not follow.
    pub(super) fn must_look(&self, now: Millis, writing: &Writing) -> bool {
        let is_new = !matches!(writing.change, None | Some(Change::Again { .. }));
        if writing.target.entry.settings.policy != Policy::Lww || !is_new || self.mutant(Mutant::BlindBelow) {
            return false;
        }
        let wall = self.wall_time(now);
        self.membership.knows_stamp_ahead(wall)
    }

    /// Reads the key at as many replicas as surely hold what was acknowledged, or at those that there are.
    pub(super) fn look_first(&mut self, now: Millis, op: OpId, effects: &mut Effects) {
        let Some(writing) = self.writing.get(&op) else { return };
        let settings = &writing.target.entry.settings;
        let reachable = writing.primaries.iter().filter(|node| self.is_reachable(**node)).count() as u32;
        let needed = (settings.n - settings.w.min(settings.n) + 1).min(reachable).max(1);
        let admitted = Admitted {
            origin: Origin::Owner,
            target: writing.target.clone(),
            needed,
            retry_of_ms_ago: None,
            sloppy: writing.sloppy,
            // Who does not answer in time keeps nobody from writing.
            deadline: now.after(writing.deadline.since(now) / 3),
            primaries: writing.primaries.clone(),
        };
        self.begin_read(now, admitted, (Goal::CatchUp { write: op }, Context::default()), effects);
    }

    /// A write has looked at its key: it goes on as if its client had seen what was found.
    pub(in crate::coordinator) fn looked_first(
        &mut self,
        now: Millis,
        op: OpId,
        found: &KeyState,
        effects: &mut Effects,
    ) {
        let wall = self.wall_time(now);
        if let (KeyState::Lww(Register { winner: Some((dot, version)) }), Some(writing)) =
            (found, self.writing.get_mut(&op))
        {
            let (dot, stamp) = (*dot, version.stamp);
            let is_it = writing.has_stored(version);
            match writing.retry_of_ms_ago {
                _ if is_it => writing.change = Some(Change::Again { dot, previous: 0, stamp }),
                None => {
                    let context = writing.context.get_or_insert_with(Context::default);
                    context.stamp = context.stamp.max(Some(stamp));
                }
                // Whether that came before the first attempt or after, its stamp does not tell.
                Some(_) if stamp.is_far_ahead(wall) => {
                    let acks = writing.tally.acks();
                    return self.write_failed(
                        op,
                        Problem::Uncertain { dot: None, context: Bytes::new(), acks },
                        effects,
                    );
                }
                Some(_) => {}
            }
        }
        self.commit_caught_up(now, op, effects);
    }
}

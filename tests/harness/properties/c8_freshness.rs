//! C8, freshness: with R + W > N, a read that begins after a write was acknowledged sees that write or one
//! that supersedes it.
//!
//! Only reads and writes without fallback replicas are checked. A replaced disk does not count for reads
//! until it is rebuilt (R17), so losing a disk does not permit a stale read. The exemptions are those of
//! limitations.md, P6: see `Losses::may_read_stale` and `World::are_unknowingly_lost`.

use super::{Check, c42_level_pairs, violated};
use crate::history::{History, OpIndex};
use crate::quorums::Quorum;
use merganser_core::base::id::Dot;
use merganser_core::model::version::{Context, Stamp};

/// Checks a read at the quorum `read` that began at `begun_us` and returned `context`.
pub fn on_read(history: &History, op: OpIndex, begun_us: u64, read: Quorum, context: &Context) -> Check {
    on_read_except(history, op, begun_us, read, context, |_| false)
}

/// Like [`on_read`], but writes for which `is_excused` holds need not be covered.
pub(super) fn on_read_except(
    history: &History,
    op: OpIndex,
    begun_us: u64,
    read: Quorum,
    context: &Context,
    is_excused: impl Fn(Dot) -> bool,
) -> Check {
    let key = history.ops[op].key;
    for ack in history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == key) {
        let written_us = history.ops[ack.op].begun_us;
        let may_be_stale = history.is_excused(ack)
            || history.losses.may_read_stale(&history.keys[key], written_us, begun_us);
        if ack.at_us >= begun_us || may_be_stale || !history.overlaps(ack, read) {
            continue;
        }
        let fact = history.dots.get(&ack.dot);
        let covered = match context.stamp {
            Some(stamp) => fact.is_none_or(|fact| fact.stamp <= stamp),
            None => context.seen.contains(ack.dot),
        };
        let stamp = fact.map_or(Stamp::default(), |fact| fact.stamp);
        if !covered && !history.was_collected(key, ack.dot, stamp) && !is_excused(ack.dot) {
            let text = format!(
                "op {op} read at {read:?} and did not see {} {stamp:?}, acknowledged at {:?} before it began",
                history.name(ack.dot),
                ack.asked
            );
            return violated(c42_level_pairs::label(history, key), text);
        }
    }
    Ok(())
}

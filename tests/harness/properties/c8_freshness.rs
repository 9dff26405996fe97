//! C8, freshness: with R + W > N, a read that begins after a write was acknowledged sees that write or one
//! that supersedes it.
//!
//! Only reads and writes without fallback replicas are checked. A replaced disk does not count for reads
//! until it is rebuilt (R17), so losing a disk does not permit a stale read. The exemptions are those of
//! limitations.md, P6: see `History::may_miss` and `World::are_unknowingly_lost`.
//!
//! Every read, whatever its quorum, includes a primary that is not being rebuilt.

use super::{Check, c42_level_pairs, violated};
use crate::history::{History, OpIndex};
use crate::quorums::Quorum;
use merganser_core::base::id::Dot;
use merganser_core::model::request::Acks;
use merganser_core::model::version::{Context, Stamp};

/// A read that is checked.
#[derive(Clone, Copy)]
pub struct Read<'a> {
    /// The request that made it.
    pub op: OpIndex,
    /// When it began.
    pub begun_us: u64,
    /// Its quorum.
    pub quorum: Quorum,
    /// The machines whose copies it depends on, if they are known.
    pub readers: Option<&'a [usize]>,
}

/// Checks that a sloppy read has counted a complete primary.
pub fn on_sloppy_read(op: OpIndex, acks: &Acks) -> Check {
    match acks.replicas.iter().all(|replica| acks.fallbacks.contains(replica)) {
        true => violated("C8", format!("op {op} is answered without a complete primary: {acks:?}")),
        false => Ok(()),
    }
}

/// Checks a read that returned `context`.
pub fn on_read(history: &History, read: Read, context: &Context) -> Check {
    on_read_except(history, read, context, |_| false)
}

/// Like [`on_read`], but writes for which `is_excused` holds need not be covered.
pub(super) fn on_read_except(
    history: &History,
    Read { op, begun_us, quorum: read, readers }: Read,
    context: &Context,
    is_excused: impl Fn(Dot) -> bool,
) -> Check {
    let key = history.ops[op].key;
    for ack in history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == key) {
        let fact = history.dots.get(&ack.dot);
        let covered = match context.stamp {
            Some(stamp) => fact.is_none_or(|fact| fact.stamp <= stamp),
            None => context.seen.contains(ack.dot),
        };
        let stamp = fact.map_or(Stamp::default(), |fact| fact.stamp);
        if !covered
            && !history.was_collected(key, ack.dot, stamp)
            && !is_excused(ack.dot)
            && history.must_be_read(ack, read, begun_us, readers)
        {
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

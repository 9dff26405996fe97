//! C29, conditional writes.
//!
//! - With R + W > N, an if-unchanged write covers every write that was acknowledged before it was requested,
//!   and an if-absent write succeeds only if none of those left a value.
//! - For any R and W, an if-unchanged write covers the writes that its own coordinator acknowledged earlier,
//!   so one of two racing writes at one coordinator is rejected.
//! - Once the cluster's upgrade is finalized, no two conditional writes succeed without seeing each other.

use super::{Check, c8_freshness, c28_listings, violated};
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, END, History, KeyIndex, OpIndex};
use crate::quorums::Quorum;
use merganser_core::base::id::Dot;
use merganser_core::model::version::{Context, DotSet};

/// Checks an acknowledged write whose condition was that the key had nothing beyond `context`.
pub fn on_unchanged(history: &History, op: OpIndex, read: Quorum, context: &Context) -> Check {
    let read = c8_freshness::Read { op, begun_us: history.ops[op].begun_us, quorum: read, readers: None };
    let key = history.ops[op].key;
    let is_no_version = |dot| is_replaced(history, dot, context) || is_agreed_deleted(history, key, dot);
    c8_freshness::on_read_except(history, read, context, is_no_version).map_err(|missed| super::Violation {
        property: "C29",
        text: format!("a condition was wrongly met: {}", missed.text),
    })
}

/// Returns whether a write within `context` has replaced `dot`. A condition fails only on "a version that the
/// context does not cover" (api.md, "Conditional writes"), and a replaced write is no longer a version.
///
/// An if-absent put replaces the deletes that it finds. The reply to its retry covers only the put, so a context
/// may lack both those deletes and the values that they had replaced.
fn is_replaced(history: &History, dot: Dot, context: &Context) -> bool {
    let has_seen_successor = history.came_after(dot).iter().any(|later| context.seen.contains(*later));
    // All attempts of a request are one write. One that was replaced before it was stored is known only by its reply.
    let acknowledged = history.acknowledgements.iter().find(|ack| ack.dot == dot).map(|ack| ack.op);
    let op = history.dots.get(&dot).and_then(|fact| fact.op).or(acknowledged);
    let has_seen_request = op.is_some()
        && history.dots.iter().any(|(other, fact)| fact.op == op && context.seen.contains(*other));
    // Replacing one attempt removes the others, unless they have ancestors (docs/decisions/retries.md).
    let goes_together = op.is_some_and(|op| !history.attempts_with_ancestors.contains_key(&op));
    let is_attempt = |other: &Dot| {
        *other == dot || (goes_together && history.dots.get(other).is_some_and(|fact| fact.op == op))
    };
    has_seen_successor
        || has_seen_request
        || history.knows_duplicate(dot, &context.seen)
        || history
            .dead_at
            .iter()
            .any(|(later, dead)| context.seen.contains(*later) && dead.iter().any(is_attempt))
}

/// Returns whether garbage collection has agreed to remove `dot`. If the key is written during that round, it is not
/// collected, but the tombstone is no longer one of its versions.
fn is_agreed_deleted(history: &History, key: KeyIndex, dot: Dot) -> bool {
    history.agreed_deleted.get(&key).is_some_and(|agreed| agreed.seen.contains(dot))
}

/// Checks an acknowledged write whose condition was that the key had no value.
pub fn on_absent(history: &History, op: OpIndex, read: Quorum) -> Check {
    let facts = &history.ops[op];
    match c28_listings::must_hold(history, facts.key, read, facts.begun_us).filter(|ack| ack.op != op) {
        Some(ack) => {
            violated("C29", format!("op {op} found no value, and {} was acknowledged", history.name(ack.dot)))
        }
        None => Ok(()),
    }
}

/// Checks that a conditional write with this dot had seen the earlier writes of its own coordinator.
pub fn on_one_coordinator(history: &History, op: OpIndex, dot: Dot, context: &Context) -> Check {
    let key = history.ops[op].key;
    let earlier = history.acknowledgements.iter().filter(|ack| {
        history.ops[ack.op].key == key
            && ack.op != op
            && ack.dot.actor == dot.actor
            && ack.dot.counter < dot.counter
    });
    // The manual promises this for writes that "race on one condition" (api.md, "Conditional writes"). Only `lww`
    // can miss another kind, because it writes without a read; `on_unchanged` checks those if R + W > N.
    let is_promised = |ack: &&Acknowledgement| context.stamp.is_none() || history.ops[ack.op].is_conditional;
    for ack in earlier.filter(is_promised) {
        let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp).unwrap_or_default();
        let is_covered = context.stamp.map_or(context.seen.contains(ack.dot), |seen| stamp <= seen);
        // A GC marker removes an agreed delete even from a key that has been written since.
        let is_agreed = history.agreed_deleted.get(&key).is_some_and(|it| it.seen.contains(ack.dot));
        let is_missed = !is_covered && !is_agreed && !history.was_collected(key, ack.dot, stamp);
        // Another write may have replaced it, which the context need not cover if that was a delete.
        let is_dead = history.dead_at.get(&dot).is_some_and(|dead| dead.contains(&ack.dot))
            && history.came_after(ack.dot).iter().any(|later| *later != dot);
        if is_missed
            && !is_dead
            && !is_replaced(history, ack.dot, context)
            && !Exemption::RefusedByDisk
                .applies_if(history.refused_after.range(ack.dot..dot).next().is_some())
        {
            let earlier = history.name(ack.dot);
            return violated(
                "C29",
                format!("conditional op {op} was stored as {dot} without having seen {earlier}"),
            );
        }
    }
    Ok(())
}

/// Checks the latest acknowledgement: if it is of a conditional write, no concurrent one has succeeded.
///
/// `is_retired` tells whether a replica has removed a dot from the key's context. Such a write, like a collected one, has
/// been replaced even if no writer had seen it: a put also replaces the versions that its coordinator merges into it.
pub fn on_sole_winner(history: &History, is_retired: impl Fn(Dot) -> bool) -> Check {
    let Some((last, earlier)) = history.acknowledgements.split_last() else { return Ok(()) };
    let Some(seen_by_last) = &last.sole_winner else { return Ok(()) };
    let key = history.ops[last.op].key;
    // Every later read for the condition of `to` finds such a write.
    let is_visible = |ack: &Acknowledgement, to: &Acknowledgement| {
        let Some(fact) = history.dots.get(&ack.dot) else { return false };
        let is_removed = is_retired(ack.dot) || history.was_collected(key, ack.dot, fact.stamp);
        let is_live = !fact.is_gone(END) && !history.superseders.contains_key(&ack.dot) && !is_removed;
        is_live
            && history.overlaps(ack, to.condition_read)
            && !history.may_miss(ack, last.at_us, None)
            && !history.is_excused(ack)
    };
    for ack in earlier.iter().filter(|ack| ack.op != last.op && history.ops[ack.op].key == key) {
        let is_concurrent = |seen: &DotSet| !seen.contains(last.dot) && !seen_by_last.contains(ack.dot);
        if ack.sole_winner.as_ref().is_some_and(is_concurrent)
            && is_visible(ack, last)
            && is_visible(last, ack)
        {
            let (one, other) = (history.name(ack.dot), history.name(last.dot));
            return violated("C29", format!("{one} and {other} both met their conditions"));
        }
    }
    Ok(())
}

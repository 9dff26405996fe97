//! Turns an ordered log into the merges that compute its document.
//!
//! A replay starts from the last value that the log has for some first steps of the order. Complete steps that continue
//! each other are one merge, so the join after an ordinary network partition is a single plugin call.

use super::order::{Order, Placed, Step};
use super::union::Part;
use super::values::{Value, Values};
use super::{Before, Checkpoint, EditLog, RunKind};
use crate::base::id::Dot;
use crate::model::version::{DotSet, Siblings, Stamp};
use bytes::Bytes;
use std::ops::Range;

/// The most bytes of earlier values that one join restores.
pub(crate) const RESTORED_BYTES_MAX: usize = 32 << 20;
/// A smaller value counts as this large, which bounds the number of plugin calls.
const COUNTED_BYTES_MIN: usize = 1 << 10;
/// A put stores a snapshot if that saves later replays this many steps.
const SNAPSHOT_STEPS_MIN: usize = 16;

/// The merges that compute a document.
pub(crate) struct Replay {
    /// The document from which they start, unless no edit is left, and then the value after each step.
    pub(crate) values: Vec<Replayed>,
    /// The value before each step, with its content type.
    pub(crate) bases: Vec<(Before, Option<Bytes>)>,
    /// The value from which the edits that a delete has left began, if that was asked for.
    pub(crate) before_delete: Option<(Before, Option<Bytes>)>,
    /// Whether an edit may be out of place or repeated, as when retries have crossed or the log was over its budget.
    pub(crate) is_guess: bool,
}

/// A value in a [`Replay`].
pub(crate) struct Replayed {
    pub(crate) dot: Dot,
    /// It ascends, because a plugin tells the later side by it.
    pub(crate) stamp: Stamp,
    pub(crate) value: Bytes,
    pub(crate) content_type: Option<Bytes>,
}

/// A replay whose values have not been restored.
struct Plan {
    /// The dot and the value from which it starts, unless no edit is left.
    start: Option<(Dot, Value)>,
    /// The last dot of each merge, and its values before and after.
    merges: Vec<(Dot, Value, Value)>,
    is_guess: bool,
}

/// Which steps are one merge if they continue each other.
#[derive(Clone, Copy, PartialEq)]
enum Combined {
    /// Those of complete runs that have seen no abandoned attempt. An edit that was logged as sent may have overruled what it had not seen, so the next one
    /// must find its value in place.
    Complete,
    All,
}

fn merges_max(value_bytes: usize) -> usize {
    RESTORED_BYTES_MAX / (2 * value_bytes.max(COUNTED_BYTES_MIN))
}

impl Siblings {
    /// Returns the replay that joins the versions of a reader's view, unless their logs have nothing in common to start
    /// from, or it would be too long.
    pub(crate) fn replay(&self, with_delete: bool) -> Option<Replay> {
        let mut values = Values::default();
        let parts = Vec::from_iter(self.with_edits().map(|version| Part::of(version, Some(&mut values))));
        let trunks = Vec::from_iter(self.iter().zip(&parts).filter_map(|((dot, version), part)| {
            version.content.value().and(Some((*dot, part.log.contained(), part.log.awaited(), part.value)))
        }));
        let log = EditLog::union(parts);
        if log.is_forked {
            return None;
        }

        let value_bytes = self.iter().map(|(_, version)| version.content.size_bytes()).max();
        let merges_max = merges_max(value_bytes.unwrap_or(0));
        let order = log.order();
        if log.conflicts_with_resolution(&order, self.seen()) {
            return None;
        }
        let mut plan = log.plan(&order, order.steps.len(), self.seen(), Combined::Complete);
        if plan.merges.len() > merges_max {
            // Combining all steps, or starting from a version, needs fewer merges but may let another of two concurrent edits win.
            let of_trunks = trunks.into_iter().filter_map(|trunk| log.plan_from(trunk, self.seen()));
            let combined = log.plan(&order, order.steps.len(), self.seen(), Combined::All);
            let shorter = [combined]
                .into_iter()
                .chain(of_trunks)
                .min_by_key(|plan| plan.merges.len())
                .filter(|it| it.merges.len() <= merges_max)?;
            plan = Plan { is_guess: true, ..shorter };
        }
        plan.is_guess |= order.may_misplace_retry(&log.awaited().minus(&self.seen().minus(self.expired())));
        let first = order.steps.first().filter(|_| log.checkpoint.is_none());
        let before_delete =
            with_delete.then(|| base(&mut values, first.map_or(Value::Lost, |it| it.step.from.value)));
        Some(Replay { before_delete, ..plan.restore(&mut values)? })
    }
}

impl EditLog {
    /// Returns whether some edit cannot be replayed onto a client's resolution, whose own change is unknown:
    ///
    /// - The resolution may have the edit already. Either a sibling has shown it before it arrived, or it may be another
    ///   attempt of one that the key, with its `known` writes, still lacks.
    /// - The edit creates the document, perhaps after a delete of the resolved siblings, which a merge would bring back.
    fn conflicts_with_resolution(&self, order: &Order, known: &DotSet) -> bool {
        let Some(checkpoint) = &self.checkpoint else { return false };
        let (lacks_ids, is_resolution) = (!self.without_ids().within(known), checkpoint.edit.is_some());
        (lacks_ids || is_resolution)
            && order.steps[order.known(order.steps.len())..].iter().any(|Placed { step, .. }| {
                let is_concurrent = !checkpoint.tips.within(&step.run.seen_at(step.from.counter));
                (is_resolution && checkpoint.awaited.contains(step.dot()))
                    || (lacks_ids && (is_concurrent || step.run.kind == RunKind::Retry))
                    || (is_resolution && is_concurrent && step.from.value == Value::Nothing)
            })
    }

    /// Plans the replay of the first `count` steps. The key has `known` writes.
    fn plan(&self, order: &Order, count: usize, known: &DotSet, combined: Combined) -> Plan {
        let skipped = order.known(count);
        let abandoned = Vec::from_iter(order.abandoned.chunk_by(|one, next| one.actor == next.actor));
        // Without an abandoned attempt, a value that it has replaced is there again. Edits that cancel out would leave it.
        let combines = |step: &Step| {
            combined == Combined::All
                || (step.run.kind.is_complete() && !abandoned.iter().any(|dots| step.has_seen_any(dots)))
        };
        let mut start = match (&order.steps[..skipped], &self.checkpoint) {
            ([.., Placed { step, result: Some(value), .. }], _) => Some((step.dot(), *value)),
            (_, Some(Checkpoint { tips, value, .. })) => tips.last_dot().map(|dot| (dot, *value)),
            _ => None,
        };
        let mut merges: Vec<(Dot, Value, Value)> = Vec::new();
        for Placed { step, .. } in &order.steps[skipped..count] {
            let (dot, before, after) = (step.dot(), step.from.value, step.to.value);
            match merges.last_mut() {
                Some(last) if last.2 == before && combines(step) => (last.0, last.2) = (dot, after),
                // The first edit that is left supplies the whole document, even if its base was deleted.
                None if start.is_none_or(|(_, value)| value == before) => start = Some((dot, after)),
                _ => merges.push((dot, before, after)),
            }
        }
        Plan { start, merges, is_guess: self.is_guess(order, skipped..count, known) }
    }

    /// Returns whether a replay of these steps, onto the result of the earlier ones, may be wrong.
    fn is_guess(&self, order: &Order, replayed: Range<usize>, known: &DotSet) -> bool {
        // A doubt was reported when the earlier result was stored, unless an attempt has arrived since.
        let joined = order.dots(replayed.start);
        let is_new = |dots: &[Dot]| dots.iter().any(|dot| !joined.contains(*dot));
        let is_doubtful = |Placed { step, .. }: &Placed| {
            let is_late = |checkpoint: &Checkpoint| {
                step.run.kind == RunKind::Successor
                    || !checkpoint.awaited.intersection(&step.span()).is_empty()
                    || checkpoint.dots.contains(step.run.dot(step.from.counter + 1))
            };
            self.checkpoint.as_ref().is_some_and(is_late)
                || self.may_have_forgotten(&step.run.seen_at(step.from.counter), known)
        };
        is_new(&order.doubts)
            || (!order.doubts.is_empty() && is_new(&order.abandoned))
            || order.steps[replayed].iter().any(is_doubtful)
    }

    /// Plans a replay onto the version with this dot, contained writes, awaited writes and value.
    fn plan_from(
        &self,
        (dot, dots, awaited, value): (Dot, DotSet, DotSet, Value),
        known: &DotSet,
    ) -> Option<Plan> {
        if self.checkpoint.as_ref().is_some_and(|checkpoint| !checkpoint.tips.within(&dots)) {
            return None;
        }
        let (tips, stamp) = (DotSet::only(dot), Default::default());
        let checkpoint = Some(Checkpoint { dots, tips, awaited, edit: None, stamp, value });
        let log = EditLog { checkpoint, ..self.clone() };
        let order = log.order();
        Some(log.plan(&order, order.steps.len(), known, Combined::All))
    }

    /// Returns the tips and the replay of some first steps, if a put should store their result.
    ///
    /// While three coordinators write at once, none of their values is the result of the first steps alone. Without
    /// snapshots, every join would then start from the checkpoint, and the checkpoint could not move.
    pub(crate) fn snapshot_due(mut self, value_bytes: usize) -> Option<(DotSet, Replay)> {
        let order = self.order();
        let skipped = order.known(order.steps.len());
        let replayed = &order.steps[skipped..];
        if self.is_forked || replayed.len() < SNAPSHOT_STEPS_MIN {
            return None;
        }
        // What all busy coordinators have seen keeps its place, because their next edits follow it.
        let mut latest =
            Vec::from_iter(replayed[replayed.len() / 2..].iter().rev().map(|placed| placed.step));
        latest.sort_by_key(|step| step.run.first.actor);
        latest.dedup_by_key(|step| step.run.first.actor);
        let is_final = |Placed { step, .. }: &&Placed| {
            latest.iter().all(|it| it.run.last_seen(it.to.counter, step.run.first.actor) >= step.to.counter)
        };
        let count = skipped + replayed.iter().take(merges_max(value_bytes)).take_while(is_final).count();
        if count < skipped + SNAPSHOT_STEPS_MIN || order.steps[count - 1].tips.is_empty() {
            return None;
        }
        let (tips, plan) = (
            order.steps[count - 1].tips.clone(),
            self.plan(&order, count, &DotSet::new(), Combined::Complete),
        );
        Some((tips, plan.restore(&mut self.values)?))
    }
}

impl Plan {
    /// Returns `None` if a delta is malformed, or if the earlier values are far larger than the plan has assumed.
    fn restore(self, values: &mut Values) -> Option<Replay> {
        let mut needed = Vec::from_iter(self.merges.iter().flat_map(|(_, before, after)| [*before, *after]));
        needed.sort_unstable();
        needed.dedup();
        let mut bytes_left = 2 * RESTORED_BYTES_MAX;
        for value in needed {
            bytes_left = bytes_left.checked_sub(values.restore(value).map_or(0, |it| it.len()))?;
        }
        let bases = self.merges.iter().map(|(_, before, _)| base(values, *before)).collect();
        let mut restored: Vec<Replayed> = Vec::new();
        for (dot, value) in
            self.start.into_iter().chain(self.merges.iter().map(|(dot, _, after)| (*dot, *after)))
        {
            let (stamp, content_type) = values.origin(value);
            let stamp = restored.last().map_or(stamp, |last| stamp.max(last.stamp.next()));
            restored.push(Replayed { dot, stamp, value: values.restore(value)?, content_type });
        }
        Some(Replay { values: restored, bases, before_delete: None, is_guess: self.is_guess })
    }
}

fn base(values: &mut Values, value: Value) -> (Before, Option<Bytes>) {
    match values.restore(value) {
        Some(bytes) => (Before::Value(bytes), values.origin(value).1),
        None if value == Value::Nothing => (Before::Nothing, None),
        None => (Before::Lost, None),
    }
}

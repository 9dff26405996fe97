//! Undo logs, from which a join restores the values around an abandoned attempt (R19).
//!
//! During a network partition, any write may turn out to have been retried on the other side. Keeping each as an
//! ancestor would make every put decode hundreds of lineages. A log instead stays encoded until a join needs it.
//!
//! ```text
//!   per earlier value, newest first:  writer │ dot? │ length of its span │ age in ms │ logical time │ delta
//! ```
//!
//! Each entry describes the parent of the value before it, and the first that of the log's `start`.

use super::codec::put_dot;
use super::{Ancestor, DotSet, EDITS_MAX, Lineage, Past, Stamp, StoredEdit};
use crate::base::delta;
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Writer, take_array, take_varint};
use bytes::{BufMut, Bytes, BytesMut};

/// The maximum number of values that one past gains from its logs: two for each of 64 attempts.
const RESTORED_MAX: usize = 128;

/// The value is the write before its child, at the same coordinator.
const SAME_WRITER: u8 = 0;
const OTHER_WRITER: u8 = 1;
/// No version has stored the value, as for a join.
const NO_WRITER: u8 = 2;

/// The deltas that lead back from a kept value, one write at a time.
#[derive(Clone, Debug)]
pub(crate) struct UndoLog {
    /// The write of that value.
    pub(crate) start: Dot,
    pub(crate) entries: Bytes,
}

impl UndoLog {
    /// Drops the oldest entries beyond `bytes_max`, and those whose edit ids no version can still have. Returns when the
    /// oldest remaining value was written, given the stamp of `start`.
    pub(crate) fn truncate(&mut self, bytes_max: usize, start: Stamp) -> Millis {
        let (mut rest, mut length, mut oldest) = (&self.entries[..], 0, start.millis);
        for _ in 0..EDITS_MAX {
            let Some(entry) = Entry::take(&mut rest) else { break };
            let end = self.entries.len() - rest.len();
            if end > bytes_max {
                break;
            }
            length = end;
            oldest = oldest.wrapping_sub(entry.age_ms);
        }
        self.entries.truncate(length);
        Millis(oldest)
    }
}

struct Entry<'a> {
    writer: u8,
    /// The value's dot, if it has an `OTHER_WRITER`.
    dot: Option<Dot>,
    /// Zero if the value added no edit.
    span: u64,
    age_ms: u64,
    logical: u32,
    delta: &'a [u8],
}

impl<'a> Entry<'a> {
    fn put(buffer: &mut BytesMut, child: &Ancestor, parent: &Ancestor, delta: &[u8]) {
        match parent.dot {
            None => buffer.put_u8(NO_WRITER),
            Some(_) if parent.dot == child.previous_dot() => buffer.put_u8(SAME_WRITER),
            Some(dot) => {
                buffer.put_u8(OTHER_WRITER);
                put_dot(buffer, dot);
            }
        }
        buffer.varint(parent.dot.zip(parent.previous_dot()).map_or(0, |(dot, it)| dot.counter - it.counter));
        buffer.varint(child.stamp.millis.wrapping_sub(parent.stamp.millis));
        buffer.varint(parent.stamp.logical.into());
        buffer.bytes(delta);
    }

    fn take(bytes: &mut &'a [u8]) -> Option<Entry<'a>> {
        let [writer] = take_array(bytes)?;
        let mut dot = None;
        if writer == OTHER_WRITER {
            dot = Some(Dot {
                actor: ActorId(u64::from_be_bytes(take_array(bytes)?)),
                counter: take_varint(bytes)?,
            });
        }
        let (span, age_ms) = (take_varint(bytes)?, take_varint(bytes)?);
        let logical = u32::try_from(take_varint(bytes)?).ok()?;
        let length = usize::try_from(take_varint(bytes)?).ok()?;
        Some(Entry { writer, dot, span, age_ms, logical, delta: bytes.split_off(..length)? })
    }

    /// Describes the value. Its edit still has the id of `child`.
    fn parent_of(&self, child: &Ancestor) -> Option<Ancestor> {
        let dot = if self.writer == SAME_WRITER { child.previous_dot() } else { self.dot };
        let mut edit = None;
        if self.span > 0 {
            edit = Some(StoredEdit { previous: dot?.counter.checked_sub(self.span)?, ..child.edit? });
        }
        Some(Ancestor {
            lineage: child.parent_lineage()?,
            dot,
            stamp: Stamp { millis: child.stamp.millis.wrapping_sub(self.age_ms), logical: self.logical },
            content_type: child.content_type.clone(),
            has_value: true,
            edit,
            pin: None,
        })
    }
}

impl Ancestor {
    /// Returns the dot after which the span of the value's own edit starts.
    fn previous_dot(&self) -> Option<Dot> {
        let (dot, edit) = (self.dot?, self.edit?);
        (edit.previous < dot.counter).then_some(Dot { counter: edit.previous, ..dot })
    }

    /// Returns the lineage without the value's own edit. The start of an era does not list that.
    fn parent_lineage(&self) -> Option<Lineage> {
        let dot = self.dot.filter(|dot| self.lineage.dots.contains(*dot))?;
        let own = DotSet::single(dot, self.previous_dot()?.counter);
        Some(Lineage { era: self.lineage.era, dots: self.lineage.dots.minus(&own) })
    }
}

impl Past {
    /// Returns the index of the value that this write has stored.
    pub(crate) fn index_of(&self, write: Dot) -> Option<usize> {
        self.ancestors().iter().position(|kept| kept.dot == Some(write))
    }

    /// Returns the index of the value from which the one at `child` was made.
    fn parent_of(&self, child: usize) -> Option<usize> {
        let lineage = self.ancestors()[child].parent_lineage()?;
        self.ancestors().iter().position(|kept| kept.lineage == lineage && kept.has_value)
    }

    /// Returns the indexes of the values before and after a write, if both are kept.
    pub(crate) fn indexes_around(&self, write: Dot) -> Option<(usize, usize)> {
        let after = self.index_of(write)?;
        Some((self.parent_of(after)?, after))
    }

    /// Returns the entries that lead back from the version itself through its kept parents. If they reach the start of
    /// an `inherited` log, they take that over.
    pub(crate) fn undo_entries(&mut self, inherited: &mut Vec<UndoLog>) -> Bytes {
        let (mut buffer, mut child) = (BytesMut::new(), 0);
        while let Some(parent) = self.parent_of(child) {
            // Such a put is pinned, and an entry could not mark it.
            if self.ancestors()[parent].edit.is_some_and(|edit| edit.lacks_base) {
                break;
            }
            let mut found = self.delta(parent).filter(|(reference, _)| *reference == child).cloned();
            if found.is_none() {
                found = self.value(parent).and_then(|value| self.delta_to(child, &value));
            }
            let Some((_, delta)) = found else { break };
            Entry::put(&mut buffer, &self.ancestors()[child], &self.ancestors()[parent], &delta);
            if let Some(log) =
                inherited.iter().position(|log| Some(log.start) == self.ancestors()[parent].dot)
            {
                buffer.put_slice(&inherited.remove(log).entries);
                break;
            }
            child = parent;
        }
        buffer.freeze()
    }

    /// Adds the values before and after each of these writes, as far as the undo logs have them. The size of every value
    /// on the way is taken from `bytes_left`. The past cannot be encoded afterwards.
    pub(crate) fn restore_around(&mut self, writes: &[Dot], bytes_left: &mut usize) {
        let length_max = self.ancestors().len() + RESTORED_MAX;
        for log in std::mem::take(&mut self.undo_logs) {
            let mut missing = writes.to_vec();
            missing.retain(|write| self.indexes_around(*write).is_none());
            self.restore_from(&log, &missing, length_max, bytes_left);
        }
    }

    /// Returns `None` if the log or a budget ends before the oldest of the writes.
    fn restore_from(
        &mut self,
        log: &UndoLog,
        writes: &[Dot],
        length_max: usize,
        bytes_left: &mut usize,
    ) -> Option<()> {
        let start = self.index_of(log.start)?;
        let (mut child, mut child_value) = (self.ancestors()[start].clone(), None);
        let mut entries = &log.entries[..];
        while writes.iter().any(|write| child.lineage.dots.contains(*write))
            && self.ancestors().len() < length_max
        {
            let entry = Entry::take(&mut entries)?;
            let parent = entry.parent_of(&child)?;
            let after = child_value.or_else(|| self.value(start))?;
            let before = delta::apply(&after, entry.delta, VALUE_BYTES_MAX)?;
            *bytes_left = bytes_left.checked_sub(before.len())?;
            if writes.iter().any(|write| child.dot == Some(*write) || parent.dot == Some(*write)) {
                self.add_restored(parent.clone(), before.clone());
            }
            (child, child_value) = (parent, Some(before));
        }
        Some(())
    }

    fn add_restored(&mut self, mut ancestor: Ancestor, value: Bytes) {
        if self.ancestors().iter().any(|kept| kept.lineage == ancestor.lineage) {
            return;
        }
        let listed = self.edits.iter().find(|edit| Some(edit.dot) == ancestor.dot);
        ancestor.edit = ancestor.edit.zip(listed).map(|(edit, listed)| StoredEdit { id: listed.id, ..edit });
        self.push(ancestor, None, Some(value));
    }
}

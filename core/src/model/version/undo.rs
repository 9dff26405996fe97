//! Undo logs, from which a join restores the values around an abandoned attempt (R19).
//!
//! During a network partition, any write may turn out to have been retried on the other side. Keeping each as an
//! ancestor would make every put decode hundreds of lineages. A log instead stays encoded until a join needs it.
//!
//! ```text
//!   log    start │ time of the outage │ an entry for each earlier value, newest first
//!   entry  writer │ dot? │ length of its span │ age in ms │ logical time │ delta
//! ```
//!
//! Each entry describes the parent of the value before it, and the first that of the log's `start`.

use super::codec::{put_dot, read_dot};
use super::{Ancestor, DotSet, EDITS_MAX, Lineage, Past, Stamp, StoredEdit};
use crate::base::delta;
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Malformed, Reader, Writer, take_array, take_varint};
use bytes::{BufMut, Bytes, BytesMut};

/// The maximum number of values that one call of [`Past::restore`] adds: two for each of 64 attempts.
const RESTORED_MAX: usize = 128;

/// The value is the write before its child, at the same coordinator.
const SAME_WRITER: u8 = 0;
const OTHER_WRITER: u8 = 1;
/// No version has stored the value, as for a join.
const NO_WRITER: u8 = 2;

/// Which values are restored for a write.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Extent {
    /// Only the one that it has stored.
    Own,
    /// Also the one before it, and the later values that no version has stored, such as joins.
    Around,
}

/// The deltas that lead back from a kept value, one write at a time.
#[derive(Clone, Debug)]
pub(crate) struct UndoLog {
    /// The write of that value.
    pub(crate) start: Dot,
    /// The time of the last write during which one of the key's nodes was out of reach.
    pub(crate) outage_at: Millis,
    pub(crate) entries: Bytes,
}

impl UndoLog {
    pub(super) fn put(&self, buffer: &mut BytesMut) {
        put_dot(buffer, self.start);
        buffer.varint(self.outage_at.0);
        buffer.bytes(&self.entries);
    }

    pub(super) fn read(reader: &mut Reader) -> Result<UndoLog, Malformed> {
        let (start, outage_at) = (read_dot(reader)?, Millis(reader.varint("undo log")?));
        Ok(UndoLog { start, outage_at, entries: reader.bytes("undo log")? })
    }

    /// Keeps the entries that undo the writes after `since`, as far as they fit in `bytes_max` and a version can have
    /// their edit ids. Returns the time of the oldest of those writes, given that of `start`.
    pub(crate) fn truncate(&mut self, bytes_max: usize, start: Millis, since: Millis) -> Option<Millis> {
        let (mut rest, mut length) = (&self.entries[..], 0);
        let (mut next, mut oldest) = (start, None);
        for _ in 0..EDITS_MAX {
            let Some(entry) = Entry::take(&mut rest) else { break };
            let end = self.entries.len() - rest.len();
            if end > bytes_max || next <= since {
                break;
            }
            (length, oldest) = (end, Some(next));
            next = Millis(next.0.wrapping_sub(entry.age_ms));
        }
        self.entries.truncate(length);
        oldest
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

    /// Returns the newest value from after `since` that the version descends from, and whose parent is not kept.
    pub(crate) fn last_without_parent(&self, since: Millis) -> Option<&Ancestor> {
        let mut index = 0;
        while self.ancestors()[index].stamp.millis > since.0 {
            let Some(parent) = self.parent_of(index) else { return Some(&self.ancestors()[index]) };
            index = parent;
        }
        None
    }

    /// Returns the log that leads back from the version itself through its kept parents. If it reaches the start of an
    /// `inherited` log, it takes that over.
    pub(crate) fn undo_log(&mut self, inherited: &mut Vec<UndoLog>) -> Option<UndoLog> {
        let start = self.ancestors()[0].dot?;
        let (mut buffer, mut child, mut outage_at) = (BytesMut::new(), 0, Millis(0));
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
                let log = inherited.remove(log);
                buffer.put_slice(&log.entries);
                outage_at = log.outage_at;
                break;
            }
            child = parent;
        }
        Some(UndoLog { start, outage_at, entries: buffer.freeze() })
    }

    /// Adds the values that these writes have stored, as far as the undo logs have them. The size of every value on the way
    /// is taken from `bytes_left`. The past cannot be encoded afterwards.
    pub(crate) fn restore(&mut self, writes: &[Dot], extent: Extent, bytes_left: &mut usize) {
        let length_max = self.ancestors().len() + RESTORED_MAX;
        for log in self.undo_logs.clone() {
            self.restore_from(&log, writes, extent, length_max, bytes_left);
        }
    }

    /// Returns `None` if a delta is malformed, or a budget ends.
    fn restore_from(
        &mut self,
        log: &UndoLog,
        writes: &[Dot],
        extent: Extent,
        length_max: usize,
        bytes_left: &mut usize,
    ) -> Option<()> {
        let start = self.index_of(log.start)?;
        let is_write = |value: &Ancestor| value.dot.is_some_and(|dot| writes.contains(&dot));
        // Reading entries is cheap, so deltas are applied only as far as the log has a value that is needed.
        let (mut child, mut entries) = (self.ancestors()[start].clone(), &log.entries[..]);
        let mut steps = Vec::new();
        while steps.len() < EDITS_MAX
            && writes.iter().any(|write| child.lineage.dots.contains(*write))
            && let Some(entry) = Entry::take(&mut entries)
            && let Some(parent) = entry.parent_of(&child)
        {
            let is_around = extent == Extent::Around && (is_write(&child) || parent.dot.is_none());
            let is_wanted = (is_write(&parent) || is_around)
                && self.ancestors().iter().all(|kept| kept.lineage != parent.lineage);
            steps.push((entry.delta, is_wanted.then(|| parent.clone())));
            child = parent;
        }
        let last = steps.iter().rposition(|(_, wanted)| wanted.is_some())?;

        // What is restored here must not count against the budget of the replay itself.
        let restored_bytes = self.restored_bytes;
        let value = if *bytes_left > 0 { self.value(start) } else { None };
        *bytes_left = bytes_left.saturating_sub(self.restored_bytes - restored_bytes);
        self.restored_bytes = restored_bytes;
        let mut value = value?;
        for (delta, wanted) in steps.drain(..=last) {
            if *bytes_left == 0 || self.ancestors().len() >= length_max {
                return None;
            }
            value = delta::apply(&value, delta, VALUE_BYTES_MAX)?;
            *bytes_left = bytes_left.saturating_sub(value.len());
            if let Some(ancestor) = wanted {
                self.add_restored(ancestor, value.clone());
            }
        }
        Some(())
    }

    fn add_restored(&mut self, mut ancestor: Ancestor, value: Bytes) {
        let listed = self.edits.iter().find(|edit| Some(edit.dot) == ancestor.dot);
        ancestor.edit = ancestor.edit.zip(listed).map(|(edit, listed)| StoredEdit { id: listed.id, ..edit });
        self.push(ancestor, None, Some(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::version::{AppliedEdit, EditId, Edits};

    /// Two entries: an edit of the same coordinator, and before it a join.
    const STORED: &[u8] =
        b"\0\0\0\0\0\0\0\x07\x09\x64\x12\0\x01\x05\0\x04\x01\x01b\0\x02\0\x14\0\x04\x01\x01a\0";

    #[test]
    fn stored_log_restores_its_values() {
        let log = UndoLog::read(&mut Reader::new(Bytes::from_static(STORED))).unwrap();
        let mut encoded = BytesMut::new();
        log.put(&mut encoded);
        assert_eq!((&encoded[..], log.outage_at), (STORED, Millis(100)));

        let id = EditId([0; 7]);
        let own = Ancestor {
            lineage: Lineage { era: None, dots: DotSet::single(log.start, 0) },
            dot: Some(log.start),
            stamp: Stamp { millis: 100, logical: 0 },
            content_type: None,
            has_value: true,
            edit: Some(StoredEdit { id, previous: 8, lacks_base: false }),
            pin: None,
        };
        let attempt = Dot { actor: ActorId(7), counter: 8 };
        for length in 0..=log.entries.len() {
            let mut past = Past::alone(own.clone(), Some(Bytes::from_static(b"c")));
            past.edits = Edits::join(Vec::new(), Some(AppliedEdit { at: Millis(95), dot: attempt, id }), 1);
            past.undo_logs.push(UndoLog { entries: log.entries.slice(..length), ..log });
            past.restore(&[attempt], Extent::Around, &mut 100);
            let values =
                past.indexes_around(attempt).map(|(before, after)| [before, after].map(|it| past.value(it)));
            let is_whole = length == log.entries.len();
            assert_eq!(values, is_whole.then(|| [Some("a".into()), Some("b".into())]));
        }
    }
}

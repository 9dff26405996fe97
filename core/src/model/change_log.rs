//! The entries of a change log, in which each node lists the keys of a keyspace that changed on its disk.
//!
//! ```text
//!   storage key   keyspace │ position
//!   head          slot u16 │ time │ key │ count │ (disk u64 │ position) …
//! ```
//!
//! `services::change_log` writes the logs, and `coordinator::feed` follows them for consumers.

use crate::base::id::{DiskId, Millis};
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};

/// The most sources that an entry names.
const SOURCES_MAX: usize = 8;

/// Each boot counts its entries from a random number between this and its double. Stored logs may count from 0.
const RANDOM_SEQUENCE_MIN: u64 = 1 << 55;

/// A place in the logs of one disk. The boot count keeps places ascending after a crash. That count repeats when a copy
/// of the disk is restored, but places do not, because each boot begins at a random sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// How many times the node had booted.
    pub boots: u64,
    /// Counts the entries of all keyspaces within that boot.
    pub sequence: u64,
}

impl Position {
    /// The place before all entries.
    pub const START: Position = Position { boots: 0, sequence: 0 };
    /// The place after all entries.
    pub const END: Position = Position { boots: u64::MAX, sequence: u64::MAX };

    /// Returns the sequence number before the first entry of the boot with this random id.
    pub(crate) fn first_sequence(boot_id: u64) -> u64 {
        RANDOM_SEQUENCE_MIN + boot_id % RANDOM_SEQUENCE_MIN
    }

    /// Returns whether two places have the same boot count although only one of them counts from 0. One of
    /// the two boots was then undone by a restore.
    pub(crate) fn contradicts(self, other: Position) -> bool {
        self.boots == other.boots
            && (self.sequence < RANDOM_SEQUENCE_MIN) != (other.sequence < RANDOM_SEQUENCE_MIN)
    }

    pub(crate) fn put(self, b: &mut BytesMut) {
        b.varint(self.boots);
        b.varint(self.sequence);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Position, Malformed> {
        Ok(Position { boots: r.varint("position")?, sequence: r.varint("position")? })
    }
}

/// Appends a list of positions, each with its disk.
pub(crate) fn put_positions(b: &mut BytesMut, positions: &[(DiskId, Position)]) {
    b.varint(positions.len() as u64);
    for (disk, position) in positions {
        b.put_u64(disk.0);
        position.put(b);
    }
}

/// Reads what [`put_positions`] wrote.
pub(crate) fn read_positions(r: &mut Reader) -> Result<Vec<(DiskId, Position)>, Malformed> {
    (0..r.count(10, "positions")?).map(|_| Ok((DiskId(r.u64("disk")?), Position::read(r)?))).collect()
}

/// One entry of a change log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The key that changed. It is empty in a *gap*, which stands for unknown changes to any key.
    pub key: Bytes,
    /// The key's slot.
    pub slot: Slot,
    /// The timestamp of the change. It is the same on all replicas, which brings their entries together.
    pub time: Millis,
    /// For a copy, where the entry was before, beginning with the original. A consumer that has passed any of these
    /// places skips it.
    pub sources: Vec<(DiskId, Position)>,
}

impl LogEntry {
    /// Returns a gap that resets every consumer.
    pub(crate) fn gap() -> LogEntry {
        LogEntry { key: Bytes::new(), slot: Slot(0), time: Millis(0), sources: Vec::new() }
    }

    /// Returns an entry that only occupies a position. It is a gap that every consumer has passed.
    pub(crate) fn placeholder(disk: DiskId) -> LogEntry {
        LogEntry::gap().copied_from(disk, Position::START)
    }

    /// Returns whether the entry is a [placeholder](LogEntry::placeholder).
    pub(crate) fn is_placeholder(&self) -> bool {
        matches!(self.sources[..], [(_, Position::START)])
    }

    /// Returns whether the entry is a gap.
    pub fn is_gap(&self) -> bool {
        self.key.is_empty()
    }

    /// Returns a copy of this entry, which is at `position` on `disk`.
    pub(crate) fn copied_from(mut self, disk: DiskId, position: Position) -> LogEntry {
        if self.sources.len() == SOURCES_MAX {
            // The original stays, because copies are recognized by it.
            self.sources.remove(1);
        }
        self.sources.push((disk, position));
        self
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u16(self.slot.0);
        b.varint(self.time.0);
        b.bytes(&self.key);
        put_positions(b, &self.sources);
    }

    /// Decodes an entry.
    pub fn read(r: &mut Reader) -> Result<LogEntry, Malformed> {
        let (slot, time) = (Slot(u16::from_be_bytes(r.array("slot")?)), Millis(r.varint("time")?));
        let (key, sources) = (r.bytes("key")?, read_positions(r)?);
        if sources.len() > SOURCES_MAX {
            return Err(Malformed("sources"));
        }
        Ok(LogEntry { key, slot, time, sources })
    }
}

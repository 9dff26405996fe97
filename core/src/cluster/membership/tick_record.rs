//! A small record that brings a member's stored entry up to its latest tick.
//!
//! Every round of tombstone GC raises the ticks of its members, while the rest of their entries rarely changes.
//!
//! Every node stores each tick that it learns. A member of the round needs it to refuse a rolled-back disk after a
//! crash, and the others need it because it takes a majority to set that disk aside.

use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot_info::Entry;
use bytes::{BufMut, Bytes, BytesMut};

const FORMAT: u8 = 1;

/// The revision and tick of a member's latest entry.
pub(super) struct TickRecord {
    /// With `base_revision`, identifies the stored entry. Applying the record to any other would make up an entry that
    /// the member never announced.
    boot_id: u64,
    base_revision: u64,
    revision: u64,
    tick: u64,
}

impl TickRecord {
    pub(super) fn new(base: &Entry, latest: &Entry) -> TickRecord {
        TickRecord {
            boot_id: base.boot_info.boot_id,
            base_revision: base.revision,
            revision: latest.revision,
            tick: latest.boot_info.tick,
        }
    }

    /// Updates `entry` if it is this record's base.
    pub(super) fn apply(&self, entry: &mut Entry) {
        if (entry.boot_info.boot_id, entry.revision) == (self.boot_id, self.base_revision) {
            (entry.revision, entry.boot_info.tick) = (self.revision, self.tick);
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut b = BytesMut::new();
        b.put_u8(FORMAT);
        b.put_u64(self.boot_id);
        b.varint(self.base_revision);
        b.varint(self.revision);
        b.varint(self.tick);
        b.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<TickRecord, Malformed> {
        let mut r = Reader::new(bytes);
        if r.u8("tick format")? != FORMAT {
            return Err(Malformed("tick format"));
        }
        let record = TickRecord {
            boot_id: r.u64("boot id")?,
            base_revision: r.varint("base revision")?,
            revision: r.varint("revision")?,
            tick: r.varint("tick")?,
        };
        r.end("tick record")?;
        Ok(record)
    }
}

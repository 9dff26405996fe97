//! Member states and the reasons for a process to stop: the plain types that `membership` shares with
//! messages and events.

use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot_info::ADDRESS_BYTES_MAX;
use bytes::{BufMut, BytesMut};

/// A member's state, according to the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// The member is responsive.
    Up,
    /// The member's heartbeat is late or its link is down. Other members are asked first.
    Suspect,
    /// The member is considered down.
    Down,
}

/// Why a node must rejoin with an empty disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejoinReason {
    /// Its disk was rolled back, or has been replaced by another.
    OldDisk,
    /// It was offline for so long that the members gave up its disk.
    Forgotten,
}

/// Why a process must exit and leave its disk untouched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandDown {
    /// The process that continues under this name.
    pub rival: Rival,
    /// Whether this process had been serving, and was replaced while it was paused.
    pub had_served: bool,
}

/// Another live process that uses a node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    /// Its random boot id.
    pub boot_id: u64,
    /// Its announced peer address.
    pub address: String,
    /// Its latest known heartbeat.
    pub beat: u64,
    /// How long ago that heartbeat was received.
    pub heard_ms_ago: u64,
}

impl Rival {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.boot_id);
        b.varint(self.beat);
        b.varint(self.heard_ms_ago);
        b.bytes(self.address.as_bytes());
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Rival, Malformed> {
        let boot_id = r.u64("boot id")?;
        let (beat, heard_ms_ago) = (r.varint("beat")?, r.varint("heard")?);
        let address = r.string("address")?;
        if address.len() > ADDRESS_BYTES_MAX {
            return Err(Malformed("address"));
        }
        Ok(Rival { boot_id, address, beat, heard_ms_ago })
    }
}

//! Whether a member is there, and why a process has to go: the words that `membership` shares with messages and events.
//!
//! Plain data, and the bytes of a [`Rival`]. Absent: how any of this is found out (`membership`).

use crate::life::ADDRESS_BYTES_MAX;
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};

/// What a node takes a member to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// There.
    Up,
    /// Late, or its link is down: ask others first.
    Suspect,
    /// Not there.
    Down,
}

/// Why a node must go on with an empty disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejoinReason {
    /// Its disk is older than what left it, or was replaced by another.
    OldDisk,
    /// It was away for longer than the members wait.
    Forgotten,
}

/// Why a process must end, and leave its disk as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandDown {
    /// Who goes on.
    pub rival: Rival,
    /// Whether this process had served, and was succeeded while it stood still.
    pub had_served: bool,
}

/// The process that is heard under a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    /// Drawn when it started.
    pub session: u64,
    /// Where it says that peers find it.
    pub address: String,
    /// Its latest heartbeat that was heard …
    pub beat: u64,
    /// … and how long ago.
    pub heard_ms_ago: u64,
}

impl Rival {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.session);
        b.varint(self.beat);
        b.varint(self.heard_ms_ago);
        b.bytes(self.address.as_bytes());
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Rival, Malformed> {
        let session = r.u64("session")?;
        let (beat, heard_ms_ago) = (r.varint("beat")?, r.varint("heard")?);
        let address = r.string("address")?;
        if address.len() > ADDRESS_BYTES_MAX {
            return Err(Malformed("address"));
        }
        Ok(Rival { session, address, beat, heard_ms_ago })
    }
}

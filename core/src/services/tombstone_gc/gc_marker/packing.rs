//! Packs a GC marker into a few dozen bytes. The format never leaves this process.
//!
//! ```text
//!   marker   flags │ proposal │ covered state? │ spent dots? │ earlier proposals?
//!   proposal the head of the agreed state │ actors to retire
//! ```
//!
//! The optional parts are stored only where the proposal does not imply them. States keep their usual encoding, so this
//! module need not follow its changes.

use super::{GcMarker, Retirement};
use crate::base::id::{ActorId, Millis, OpId};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::context::{put_dots, read_dots};
use crate::model::version::{Consensus, KeyState, Siblings, Version, codec};
use crate::protocol::event::Record;
use crate::protocol::message::tombstone_gc::GcAction;
use bytes::{BufMut, Bytes, BytesMut};

const IS_CLOSED: u8 = 1;
const HAS_COVERS: u8 = 2;
const HAS_SPENT: u8 = 4;
const HAS_EARLIER: u8 = 8;
const HAS_RETIREMENT: u8 = 16;

impl GcMarker {
    /// Appends everything but the progress of the marker's round.
    pub(crate) fn pack(&self, buffer: &mut BytesMut) {
        let implied = GcMarker::new(OpId(0), self.agreed(), self.outline.clone(), self.fate.clone(), None);
        let mut flags = 0;
        for (flag, is_set) in [
            (IS_CLOSED, self.closed),
            (HAS_COVERS, self.covers != implied.covers),
            (HAS_SPENT, self.spent != implied.spent),
            (HAS_EARLIER, !self.earlier.is_empty()),
            (HAS_RETIREMENT, self.retirement.is_some()),
        ] {
            flags |= if is_set { flag } else { 0 };
        }
        buffer.put_u8(flags);
        put_proposal(buffer, &self.outline, &self.fate);
        if flags & HAS_COVERS != 0 {
            buffer.bytes(&codec::record(&self.covers).head);
        }
        if flags & HAS_SPENT != 0 {
            put_dots(buffer, &self.spent);
        }
        if flags & HAS_EARLIER != 0 {
            buffer.varint(self.earlier.len() as u64);
            for retirement in &self.earlier {
                put_proposal(buffer, &retirement.outline, &retirement.fate);
            }
        }
    }

    /// Reads what [`GcMarker::pack`] wrote. The marker counts as touched, because nothing tracks writes to its key.
    pub(crate) fn unpack(reader: &mut Reader) -> Result<GcMarker, Malformed> {
        let flags = reader.u8("marker flags")?;
        let (state, outline, fate) = read_proposal(reader)?;
        let retirement = Retirement::new(&state, &outline, &fate, flags & HAS_RETIREMENT != 0);
        let mut marker = GcMarker::new(OpId(0), state, outline, fate, None);
        (marker.retirement, marker.closed, marker.touched) = (retirement, flags & IS_CLOSED != 0, true);
        if flags & HAS_COVERS != 0 {
            marker.covers = codec::outline(&reader.bytes("covered state")?)?;
        }
        if flags & HAS_SPENT != 0 {
            marker.spent = read_dots(reader)?;
        }
        if flags & HAS_EARLIER != 0 {
            for _ in 0..reader.varint("earlier retirements")? {
                let (state, outline, fate) = read_proposal(reader)?;
                marker.earlier.extend(Retirement::new(&state, &outline, &fate, true));
            }
        }
        Ok(marker)
    }

    /// Returns whether the markers differ only in the progress of their round.
    pub(crate) fn is_packed_form_of(&self, active: &GcMarker) -> bool {
        *self
            == GcMarker {
                round: OpId(0),
                touched: true,
                is_agreed: false,
                is_withdrawn: false,
                ..active.clone()
            }
    }

    /// Returns the actors whose dots the marker covers.
    pub(crate) fn actors(&self) -> Vec<ActorId> {
        let mut actors = Vec::from_iter(self.covers.seen().spans().iter().map(|span| span.actor));
        actors.dedup();
        actors
    }

    /// Drops what only a retry of the removed key's writes needs, which is about half of a packed marker.
    pub(crate) fn forget_requests(&mut self) {
        if self.fate == GcAction::Remove {
            self.outline = codec::record(&without_requests(&self.agreed()));
            self.covers = without_requests(&self.covers);
        }
    }

    pub(super) fn agreed(&self) -> KeyState {
        codec::outline(&self.outline.head).expect("a marker is created only from an outline that decodes")
    }
}

/// Returns the smallest state with the same dots, timestamps and digest.
fn without_requests(state: &KeyState) -> KeyState {
    let ballots = state.consensus().map(|it| Consensus { history: Default::default(), ..it.clone() });
    let mut state = match state.outline() {
        KeyState::Causal(siblings) => {
            let versions = siblings.iter().map(|(dot, it)| (*dot, Version { request: None, ..it.clone() }));
            KeyState::Causal(
                Siblings::from_parts(siblings.seen().clone(), versions.collect()).unwrap_or(siblings),
            )
        }
        KeyState::Lww(mut register) => {
            if let Some((_, version)) = &mut register.winner {
                version.request = None;
            }
            KeyState::Lww(register)
        }
        KeyState::Lattice(fragments) => KeyState::Lattice(fragments.with_attempts(Vec::new())),
        atomic @ KeyState::Atomic(_) => atomic,
    };
    state.drop_expired(Millis(u64::MAX));
    state.with_consensus(ballots)
}

fn put_proposal(buffer: &mut BytesMut, outline: &Record, fate: &GcAction) {
    buffer.bytes(&outline.head);
    fate.put(buffer);
}

fn read_proposal(reader: &mut Reader) -> Result<(KeyState, Record, GcAction), Malformed> {
    let head = reader.bytes("agreed state")?;
    Ok((codec::outline(&head)?, Record { head, body: Bytes::new() }, GcAction::read(reader)?))
}

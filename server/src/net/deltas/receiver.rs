//! Applies the deltas that arrive on a link, and tells the peer how much memory its bases may take.

use super::bases::Bases;
use super::pool::Pool;
use super::{PARTS_BYTES_MAX, Parts, Subject};
use merganser_core::base::delta;
use merganser_proto::internal::v1::Delta;
use merganser_storage::PackedBody;
use std::sync::Arc;

pub(crate) struct Receiver {
    bases: Bases<()>,
    offered_bytes: u32,
    lacks_base: bool,
}

impl Receiver {
    pub(super) fn new(pool: Arc<Pool>) -> Receiver {
        Receiver { bases: Bases::new(pool), offered_bytes: 0, lacks_base: false }
    }

    /// Keeps a message that arrived whole as a base.
    pub(crate) fn keep(&mut self, subject: Subject, parts: &Parts) {
        self.lacks_base |= !self.bases.insert(subject, parts.to_base(), ());
    }

    /// Restores a message, which becomes the next base. Returns `None` if its base is missing or wrong.
    /// `bytes_left` bounds what one frame expands to.
    pub(crate) fn decode(&mut self, entry: &Delta, bytes_left: &mut usize) -> Option<Parts> {
        let parts = self.apply(entry, bytes_left);
        self.lacks_base |= match &parts {
            Some(parts) => !self.bases.insert(entry.subject, parts.to_base(), ()),
            None => true,
        };
        parts
    }

    fn apply(&mut self, entry: &Delta, bytes_left: &mut usize) -> Option<Parts> {
        let (base, ()) = self.bases.remove(entry.subject)?;
        let bytes_max = PARTS_BYTES_MAX.min(*bytes_left);
        let head = delta::apply(&base.head, &entry.head, bytes_max)?;
        let state = PackedBody::from_delta(base.state.raw(), &entry.state, bytes_max - head.len())?;
        let parts = Parts { head, state };
        *bytes_left -= parts.size_bytes();
        (parts.checksum() == entry.checksum).then_some(parts)
    }

    pub(crate) fn drop_bases(&mut self, subjects: &[Subject]) {
        for subject in subjects {
            self.bases.remove(*subject);
        }
    }

    /// Returns whether the peer counts on a base that is not here, so that the next offer is urgent.
    pub(crate) fn lacks_base(&self) -> bool {
        self.lacks_base
    }

    /// Returns the offer for the next frame, if it is news. An offer of 0 makes the peer start over.
    pub(crate) fn take_offer(&mut self) -> Option<u32> {
        let lacks_base = std::mem::take(&mut self.lacks_base);
        let bytes = if lacks_base { 0 } else { self.bases.share() as u32 };
        let has_changed = std::mem::replace(&mut self.offered_bytes, bytes) != bytes;
        (has_changed || lacks_base).then_some(bytes)
    }
}

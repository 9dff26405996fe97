//! Carries the compressed form or the delta of a large body between the links and storage, past core, which sees
//! only raw bytes. So each is computed once for the cluster.
//!
//! Core passes a body on without copying it, so its address identifies it. An entry keeps that memory alive,
//! so the address cannot be reused. If an entry is missing, storage compresses the body itself.

use bytes::Bytes;
use merganser_core::base::id::Millis;
use merganser_storage::PackedBody;
use std::collections::HashMap;
use std::ops::RangeInclusive;

/// Storage compresses smaller bodies together with their neighbors. A larger one would hold up its link.
const SHARED_BYTES: RangeInclusive<usize> = PackedBody::BYTES_MIN..=(2 << 20);
/// Entries that no write has taken, such as those of duplicates, are dropped at this interval or total size.
const SWEEP_PERIOD_MS: u64 = 1_000;
const KEPT_BYTES_MAX: usize = 16 << 20;

/// The bodies that were sent or received, and not yet written.
#[derive(Default)]
pub(super) struct Bodies {
    by_address: HashMap<(usize, usize), PackedBody>,
    bytes: usize,
    swept_at: Millis,
}

impl Bodies {
    /// Returns the one packed form of a body that is being sent, unless the body should stay in its message.
    pub(super) fn share(&mut self, raw: &Bytes) -> Option<PackedBody> {
        SHARED_BYTES.contains(&raw.len()).then(|| {
            let body = self.take(raw).unwrap_or_else(|| PackedBody::pack(raw.clone()));
            self.insert(body.clone());
            body
        })
    }

    pub(super) fn insert(&mut self, body: PackedBody) {
        self.bytes += body.raw().len();
        self.by_address.insert(address(body.raw()), body);
    }

    pub(super) fn take(&mut self, raw: &Bytes) -> Option<PackedBody> {
        self.by_address.remove(&address(raw)).inspect(|_| self.bytes -= raw.len())
    }

    pub(super) fn sweep(&mut self, now: Millis) {
        if self.bytes > KEPT_BYTES_MAX || now.since(self.swept_at) >= SWEEP_PERIOD_MS {
            *self = Bodies { swept_at: now, ..Bodies::default() };
        }
    }
}

fn address(raw: &Bytes) -> (usize, usize) {
    (raw.as_ptr().addr(), raw.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_storage_share_one_compression_and_leftovers_are_dropped() {
        let (mut bodies, raw) = (Bodies::default(), Bytes::from("text ".repeat(2_000)));
        let users = [bodies.share(&raw), bodies.share(&raw), bodies.take(&raw)].map(Option::unwrap);
        let compressed = users.each_ref().map(|body| body.compressed().unwrap().as_ptr());
        assert_eq!(compressed, [compressed[0]; 3]);
        assert_eq!(bodies.bytes, 0);

        bodies.share(&raw);
        assert!(bodies.take(&raw.slice(..5_000)).is_none());
        bodies.sweep(Millis(SWEEP_PERIOD_MS));
        assert!(bodies.take(&raw).is_none());
    }
}

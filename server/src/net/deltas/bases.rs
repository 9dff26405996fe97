//! The bases of one direction of a link, whose memory is charged to the node's pool.
//!
//! Bases are copies, because a slice would keep its whole frame in memory.

use super::pool::Pool;
use super::{Parts, STATE_BYTES_MIN, Subject};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Each subject's base, with a note of type `N`.
pub(super) struct Bases<N> {
    pub(super) pool: Arc<Pool>,
    by_subject: BTreeMap<Subject, (Parts, N)>,
    bytes: usize,
}

impl<N> Bases<N> {
    pub(super) fn new(pool: Arc<Pool>) -> Bases<N> {
        Bases { pool, by_subject: BTreeMap::new(), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many bytes these bases should take at most.
    pub(super) fn share(&self) -> usize {
        self.pool.share(self.bytes)
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = (Subject, &N)> {
        self.by_subject.iter().map(|(subject, (_, note))| (*subject, note))
    }

    /// Replaces a subject's base. Returns false, and leaves it without one, if the pool is full.
    pub(super) fn insert(&mut self, subject: Subject, base: Parts, note: N) -> bool {
        self.remove(subject);
        let fits = self.pool.reserve(charge(&base));
        if fits {
            self.bytes += charge(&base);
            self.by_subject.insert(subject, (base, note));
        }
        fits
    }

    pub(super) fn remove(&mut self, subject: Subject) -> Option<(Parts, N)> {
        let (base, note) = self.by_subject.remove(&subject)?;
        self.bytes -= charge(&base);
        self.pool.release(charge(&base));
        Some((base, note))
    }
}

impl<N> Drop for Bases<N> {
    fn drop(&mut self) {
        self.pool.release(self.bytes);
    }
}

/// The minimum bounds the number of bases, whatever a peer sends.
fn charge(base: &Parts) -> usize {
    base.size_bytes().max(STATE_BYTES_MIN)
}

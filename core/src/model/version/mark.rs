//! A compact mark of the request that stored a version. It distinguishes a retry from a different request
//! with the same id (R19).
//!
//! ```text
//!   12 bytes of the id's hash                                                        │ 4 bytes of the fingerprint
//!    6 bytes of the id's hash │ 2 of the context's hash │ a tag, 20 bits │ rank, 12 bits │ the same
//! ```
//!
//! Siblings are written with the second form, whose *rank* orders the attempts of a request. Stored ones may have either.
//!
//! The hashes are unkeyed XXH3, because a client that makes two of its requests collide harms only itself.
//! The id itself is not stored, because a lookup always supplies it.
//!
//! The fingerprint covers the request's kind, value and content type. About one in 2^31 different requests with a
//! reused id passes for a retry.

use crate::base::id::RequestId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const ID_BYTES: usize = 6;
const TAG_AT: usize = 8;
const FINGERPRINT_AT: usize = 12;
pub(super) const RANK_BITS: u32 = 12;
pub(super) const RANK_MAX: u32 = (1 << RANK_BITS) - 1;
/// Tells the two forms apart. One in a million marks of the first form has it too, and passes for a later attempt.
const RANK_TAG: u32 = 0xa77e9;

/// Identifies a request and its retries. Marks with the same request id begin with the same six bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestMark(pub [u8; 16]);

impl RequestMark {
    /// The fingerprint of every update, whose attempts can have different values. It is stored in marks and edit ids.
    pub(crate) const UPDATE_IDENTITY: u64 = 6;

    /// Returns the mark of the request with this id and fingerprint.
    pub fn new(id: RequestId, fingerprint: u64) -> RequestMark {
        let mut mark = xxh3_128(&id.0).to_be_bytes();
        mark[FINGERPRINT_AT..].copy_from_slice(&(fingerprint as u32).to_be_bytes());
        RequestMark(mark)
    }

    /// Returns a hash of the whole mark. A lattice key stores this instead, because it remembers many requests.
    pub fn short(&self) -> u64 {
        xxh3_64(&self.0)
    }

    /// Returns the mark of the request's attempt with this rank.
    #[must_use]
    pub fn with_rank(mut self, rank: u32) -> RequestMark {
        let field = (RANK_TAG << RANK_BITS) | rank.min(RANK_MAX);
        self.0[TAG_AT..FINGERPRINT_AT].copy_from_slice(&field.to_be_bytes());
        self
    }

    /// Returns the mark of an attempt whose context token has this hash.
    #[must_use]
    pub fn with_context(mut self, hash: u16) -> RequestMark {
        self.0[ID_BYTES..TAG_AT].copy_from_slice(&hash.to_be_bytes());
        self
    }

    /// Returns the rank of the attempt, if the mark has one.
    pub fn rank(&self) -> Option<u32> {
        let field = (u128::from_be_bytes(self.0) >> u32::BITS) as u32;
        (field >> RANK_BITS == RANK_TAG).then_some(field & RANK_MAX)
    }

    /// Returns the part that depends only on the request id.
    pub fn id_hash(&self) -> &[u8] {
        &self.0[..ID_BYTES]
    }

    /// Returns a predicate that matches the marks with this request id, whatever their fingerprint. The id is
    /// hashed once.
    pub fn with_id(id: RequestId) -> impl Fn(&RequestMark) -> bool + Copy {
        let wanted = RequestMark::new(id, 0);
        move |mark| mark.id_hash() == wanted.id_hash()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_knows_its_id_and_tells_two_requests_of_that_id_apart() {
        let (id, other) = (RequestId([1; 16]), RequestId([2; 16]));
        let marks = [RequestMark::new(id, 3), RequestMark::new(id, 4)];
        assert_ne!(marks[0], marks[1]);
        assert!(
            marks.iter().all(|mark| RequestMark::with_id(id)(mark) && !RequestMark::with_id(other)(mark))
        );
    }

    #[test]
    fn marks_are_stored_and_so_stay_as_they_are() {
        assert_eq!(
            u128::from_be_bytes(RequestMark::new(RequestId([1; 16]), 3).0),
            0xd357a981_fbaea2e5_7ac47fc4_00000003
        );
    }
}

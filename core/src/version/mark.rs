//! What a key keeps of the request that stored a version: enough to tell a retry from another request with the same id (R19).
//!
//! ```text
//!   12 bytes of the id's hash │ 4 bytes of the request's fingerprint
//! ```
//!
//! Both hashes are XXH3 and no secret: a client that makes two of its requests look alike harms itself alone. In: an id, and a
//! fingerprint of what the request does. Out: 16 bytes. Absent: the id itself; whoever asks about a request brings its id.

use crate::id::RequestId;
use xxhash_rust::xxh3::xxh3_128;

const ID_BYTES: usize = 12;

/// Equal for a request and its retries. Marks of one id differ only in their last bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestMark(pub [u8; 16]);

impl RequestMark {
    /// The mark of the request with this id and fingerprint.
    pub fn new(id: RequestId, fingerprint: u64) -> RequestMark {
        let mut mark = xxh3_128(&id.0).to_be_bytes();
        mark[ID_BYTES..].copy_from_slice(&(fingerprint as u32).to_be_bytes());
        RequestMark(mark)
    }

    /// The part that all requests with one id have in common.
    pub fn id_hash(&self) -> &[u8] {
        &self.0[..ID_BYTES]
    }

    /// Tells the marks of requests that came with this id, whatever they did. The id is hashed once.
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

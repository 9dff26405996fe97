//! The fencing token of a write to an atomic keyspace.

use std::fmt;

/// Identifies a write of a key in an atomic keyspace. A later write of the key has a greater revision, even after
/// a delete, so it can serve as a fencing token: send it along to another system, and let that refuse any request
/// with a lower one than it has seen.
///
/// It is displayed as 32 hexadecimal digits, which sort in the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub [u8; 16]);

impl Revision {
    /// Returns `None` for the empty field of other keyspaces.
    pub(crate) fn from_wire(bytes: &[u8]) -> Option<Revision> {
        bytes.try_into().ok().map(Revision)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

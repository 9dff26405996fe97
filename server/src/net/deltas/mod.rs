//! Sends a large message as a byte delta from its *base*, which is the last one with the same subject in the same
//! direction of its link (docs/decisions/lattices.md).
//!
//! A connection delivers frames in order, so its ends agree on the bases without acknowledgements.
//!
//! Deltas apply to encoded messages, so one mechanism covers replication, relays, hints, atomic rounds, read
//! replies and forwarded requests.
//!
//! Nothing shows whether a new value will be edited, so it becomes a base on *trial*. Trials that lead to no delta
//! are rate-limited, so among many unrelated values of its own size, a key may wait long for one.

mod bases;
#[cfg(test)]
mod deltas_test;
mod pool;
mod receiver;
mod sender;

pub(crate) use pool::{BASE_BYTES_MAX, Pool};

use bytes::Bytes;
use merganser_core::base::xxh3_64_with_seed;
use merganser_storage::PackedBody;
use receiver::Receiver;
use sender::Sender;
use std::sync::Arc;

/// A smaller message is not worth a base.
pub(crate) const STATE_BYTES_MIN: usize = 8 << 10;
/// The delta of a larger message would hold up its link.
const PARTS_BYTES_MAX: usize = 8 << 20;

/// A hash of what a message is about, such as its key. A collision only costs full copies.
pub(crate) type Subject = u64;

/// Both directions of one link.
pub(crate) struct Deltas {
    pub(crate) sender: Sender,
    pub(crate) receiver: Receiver,
}

impl Deltas {
    pub(crate) fn new(pool: Arc<Pool>) -> Deltas {
        Deltas { sender: Sender::new(Arc::clone(&pool)), receiver: Receiver::new(pool) }
    }

    /// Returns an end that neither sends nor accepts deltas.
    pub(crate) fn off() -> Deltas {
        Deltas::new(Arc::default())
    }
}

/// An encoded message. Its large part is in `state` whether or not the body travels apart, so that either form can
/// be the base of the other.
pub(crate) struct Parts {
    /// The message without its body, or empty if `state` is the whole message.
    head: Bytes,
    state: PackedBody,
}

impl Parts {
    pub(crate) fn new(message: &Bytes, body: Option<&PackedBody>) -> Parts {
        match body {
            Some(body) => Parts { head: message.clone(), state: body.clone() },
            None => Parts { head: Bytes::new(), state: PackedBody::pack(message.clone()) },
        }
    }

    pub(crate) fn into_message_and_body(self) -> (Bytes, Option<PackedBody>) {
        if self.head.is_empty() { (self.state.raw().clone(), None) } else { (self.head, Some(self.state)) }
    }

    fn size_bytes(&self) -> usize {
        self.head.len() + self.state.raw().len()
    }

    /// Returns the parts in buffers of their own, so that they keep no frame and no earlier base alive.
    fn to_base(&self) -> Parts {
        Parts { head: Bytes::copy_from_slice(&self.head), state: PackedBody::pack(self.state.to_base()) }
    }

    fn checksum(&self) -> u64 {
        xxh3_64_with_seed(self.state.raw(), xxh3_64_with_seed(&self.head, 0))
    }
}

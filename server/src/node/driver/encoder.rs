//! Encodes core's messages for the links.

use super::bodies::Bodies;
use super::subjects::Subjects;
use crate::net::frames::Outgoing;
use crate::observability::traces::{Parent, envelope};
use bytes::{Bytes, BytesMut};
use merganser_core::base::id::NodeId;
use merganser_core::protocol::message::Message;

/// Size of the buffers that encoded messages share.
const BUFFER_BYTES: usize = 64 << 10;
/// Larger messages get their own buffer, because a message that is queued for a slow peer pins the whole
/// buffer that it shares.
const SHARING_BYTES_MAX: usize = 4 << 10;

/// Encodes messages. A message that is sent to several peers in a row is encoded once.
#[derive(Default)]
pub(super) struct MessageEncoder {
    last: Option<(Message, Bytes)>,
    buffer: BytesMut,
    pub(super) subjects: Subjects,
}

impl MessageEncoder {
    /// Encodes a message for a peer.
    pub(super) fn outgoing(
        &mut self,
        to: NodeId,
        mut message: Message,
        parent: Option<Parent>,
        bodies: &mut Bodies,
    ) -> Outgoing {
        let subject = self.subjects.on_sent(to, &message);
        let body = match &mut message {
            Message::Replicate { record, .. } | Message::Relay { record, .. } => {
                bodies.share(&record.body).inspect(|_| record.body.clear())
            }
            _ => None,
        };
        let bytes = self.bytes(message);
        match parent {
            Some(parent) => Outgoing { message: envelope(&parent, &bytes), body, subject },
            None => Outgoing { message: bytes, body, subject },
        }
    }

    /// Releases the last message, which may be large.
    pub(super) fn end_iteration(&mut self) {
        self.last = None;
    }

    fn bytes(&mut self, message: Message) -> Bytes {
        match &self.last {
            Some((last, bytes)) if same(last, &message) => bytes.clone(),
            _ => {
                let bytes = self.encode(&message);
                self.last = Some((message, bytes.clone()));
                bytes
            }
        }
    }

    fn encode(&mut self, message: &Message) -> Bytes {
        if message.size_hint_bytes() > SHARING_BYTES_MAX {
            return message.encode();
        }
        if self.buffer.capacity() == 0 {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        message.encode_into(&mut self.buffer)
    }
}

/// Returns whether two messages are known to be identical, without comparing their values. May return false
/// for equal messages.
fn same(a: &Message, b: &Message) -> bool {
    let shared = |a: &Bytes, b: &Bytes| a.as_ptr() == b.as_ptr() && a.len() == b.len();
    match (a, b) {
        (
            Message::Replicate { plan, op, keyspace, key, record },
            Message::Replicate { plan: plan_b, op: op_b, keyspace: keyspace_b, key: key_b, record: record_b },
        ) => {
            (plan, op) == (plan_b, op_b)
                && keyspace == keyspace_b
                && shared(key, key_b)
                && shared(&record.head, &record_b.head)
                && shared(&record.body, &record_b.body)
        }
        (Message::Read { .. }, Message::Read { .. }) => a == b,
        _ => false,
    }
}

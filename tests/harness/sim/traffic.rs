//! Counts the messages between nodes, and their encoded bytes, by kind. Chunks are not messages.

use merganser_core::base::id::OpId;
use merganser_core::protocol::message::tombstone_gc::TombstoneGcMessage;
use merganser_core::protocol::message::{ConsensusMessage, Message};
use std::collections::{BTreeMap, BTreeSet};

/// A kind of message, with its replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Requests that are forwarded to a replica.
    Forward,
    /// Reads from replicas.
    Read,
    /// Writes to replicas, hints and read repair.
    Replicate,
    /// Votes on metadata, and reports on a membership change.
    Consensus,
    /// The distribution of chosen decrees.
    Decree,
    /// The whole metadata, for a member that is behind.
    Snapshot,
    /// The comparison of keys that move.
    Transfer,
    /// The comparison of values.
    Scrub,
    /// Tombstone collection.
    Collection,
    /// Anti-entropy.
    Repair,
    /// Heartbeats and the members' entries.
    Gossip,
    /// All other messages.
    Other,
}

impl Kind {
    fn of(message: &Message) -> Kind {
        match message {
            Message::Forward { .. } | Message::Forwarded { .. } => Kind::Forward,
            Message::Read { .. } | Message::ReadReply { .. } => Kind::Read,
            Message::Replicate { .. } | Message::Hint { .. } | Message::Replicated { .. } => Kind::Replicate,
            Message::Consensus(ConsensusMessage::Chosen(_) | ConsensusMessage::ChosenDelta(_)) => {
                Kind::Decree
            }
            Message::Consensus(ConsensusMessage::Metadata(_)) => Kind::Snapshot,
            Message::Consensus(_) => Kind::Consensus,
            Message::Transfer(..) => Kind::Transfer,
            Message::Scrub(..) => Kind::Scrub,
            Message::TombstoneGc(..) => Kind::Collection,
            Message::Tree(..) => Kind::Repair,
            Message::Gossip(_) => Kind::Gossip,
            _ => Kind::Other,
        }
    }
}

/// What all nodes together have sent.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The number of messages and of bytes.
    pub sent: BTreeMap<Kind, (usize, usize)>,
    /// The requests that were forwarded, by sender and operation. One that is sent again counts once.
    pub forwarded: BTreeSet<(usize, OpId)>,
    /// The most members of any collection round.
    pub round_members_max: usize,
}

impl Traffic {
    pub(super) fn count(&mut self, from: usize, message: &Message, size_bytes: usize) {
        let (messages, bytes) = self.sent.entry(Kind::of(message)).or_default();
        *messages += 1;
        *bytes += size_bytes;
        if let Message::Forward { op, .. } = message {
            self.forwarded.insert((from, *op));
        }
        if let Message::TombstoneGc(_, TombstoneGcMessage::Confirm { members, .. }) = message {
            self.round_members_max = self.round_members_max.max(members.len());
        }
    }
}

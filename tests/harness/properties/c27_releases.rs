//! C27, mixed releases: no node is sent a catalog or a key's state that needs a protocol which it does not speak.
//!
//! A node also refuses to start on a disk with such a catalog, which C12 detects.

use super::{Check, violated};
use merganser_core::base::id::Millis;
use merganser_core::model::catalog::Protocol;
use merganser_core::model::version::{DONE_USUAL, KeyState, codec};
use merganser_core::protocol::message::{ConsensusMessage, Message};

/// Checks a message that a node receives.
pub fn on_received(to: &str, speaks: Protocol, message: &Message) -> Check {
    if speaks == Protocol::NEWEST {
        return Ok(());
    }
    match needed_for(message) {
        Some(protocol) if protocol > speaks => violated(
            "C27",
            format!("{to} speaks protocol {speaks}, but is asked to store data of protocol {protocol}"),
        ),
        _ => Ok(()),
    }
}

/// Returns the protocol that the contents of a message need. A finalization changes no layout, so it never travels as
/// a delta.
fn needed_for(message: &Message) -> Option<Protocol> {
    match message {
        Message::Consensus(ConsensusMessage::Metadata(metadata)) => Some(metadata.catalog.protocol()),
        Message::Consensus(ConsensusMessage::Chosen(decrees)) => {
            decrees.iter().map(|decree| decree.entries.protocol()).max()
        }
        Message::Replicate { record, .. } | Message::Relay { record, .. } | Message::Hint { record, .. } => {
            let Ok(KeyState::Causal(siblings)) = codec::outline(&record.head) else { return None };
            let has_new_field = siblings.iter().any(|(_, it)| it.created > Millis(0) || it.log.is_some());
            (has_new_field || siblings.done().iter().len() > DONE_USUAL).then_some(Protocol::V11)
        }
        _ => None,
    }
}

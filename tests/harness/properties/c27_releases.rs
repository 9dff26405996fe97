//! C27, mixed releases: until all nodes run the newer release and an operator has finalized the upgrade, no
//! node is sent anything to store that the older release cannot read.
//!
//! Messages are checked against the receiver's protocol version when they are sent and when they arrive. An
//! older release refuses to start on a disk with such data, which C12 detects.

use super::{Check, violated};
use merganser_core::cluster::membership::Gossip;
use merganser_core::model::catalog::{Catalog, Protocol};
use merganser_core::protocol::message::change_log::LogMessage;
use merganser_core::protocol::message::{ConsensusMessage, Message};
use merganser_core::services::anti_entropy::Exchange;
use merganser_core::services::scan::Pages;

/// Returns whether a receiver with protocol `speaks` does not know this message, and so ignores it.
pub fn is_unknown(speaks: Protocol, message: &Message) -> bool {
    speaks < introduced_by(message)
}

/// Returns the oldest protocol that has this message.
fn introduced_by(message: &Message) -> Protocol {
    match message {
        Message::Tree(_, Exchange::AskParts { .. } | Exchange::Parts { .. }) => Protocol::V9,
        Message::Tree(_, Exchange::Differing { is_complete: true, .. }) => Protocol::V9,
        Message::Consensus(ConsensusMessage::ChosenDelta(_)) => Protocol::V9,
        Message::Gossip(Gossip::Witnessed { .. }) => Protocol::V9,
        Message::Pages(_, Pages::Skip { .. } | Pages::Skipped { .. }) => Protocol::V9,
        Message::Pages(_, Pages::ReadAhead(_) | Pages::Ahead(_)) => Protocol::V9,
        Message::Count(_, request) if !request.runs.is_empty() => Protocol::V9,
        Message::Log(_, LogMessage::Read(_, request)) if request.last_seen.is_some() => Protocol::V9,
        Message::Atomic(..) | Message::Log(..) | Message::Read { is_durable: true, .. } => Protocol::V8,
        Message::Relay { .. } | Message::Tree(_, Exchange::Branch { .. }) => Protocol::V7,
        Message::Import { .. } | Message::Pages(_, Pages::Request { only_conflicts: true, .. }) => {
            Protocol::V6
        }
        Message::Pages(..)
        | Message::Count(..)
        | Message::Counted(..)
        | Message::Tree(_, Exchange::All { .. }) => Protocol::V4,
        Message::Forward { request, .. } => request.operation.protocol(),
        _ => Protocol::OLDEST,
    }
}

/// Checks a message against the protocol version that the sender knows for the receiver. The receiver may
/// have restarted with another version by the time it arrives.
pub fn on_sent(to: &str, speaks: Protocol, message: &Message) -> Check {
    if speaks < introduced_by(message) {
        let text =
            format!("{to} speaks protocol {speaks}, but is sent a message that its release does not know");
        return violated("C27", format!("{text}: {message:?}"));
    }
    Ok(())
}

/// Checks a message that a node receives.
pub fn on_received(to: &str, speaks: Protocol, message: &Message) -> Check {
    // A `ChosenDelta` holds a catalog too, which cannot be decoded without its base layout. A simulated release either
    // lacks that message or reads every catalog.
    assert!(
        speaks < Protocol::V9 || speaks == Protocol::NEWEST,
        "`catalog_to_store` must expand `ChosenDelta`"
    );
    match catalog_to_store(message).map(Catalog::protocol) {
        Some(protocol) if protocol > speaks => violated(
            "C27",
            format!("{to} speaks protocol {speaks}, but is asked to store a catalog of protocol {protocol}"),
        ),
        _ => Ok(()),
    }
}

/// Returns the catalog that the receiver of `message` must store.
fn catalog_to_store(message: &Message) -> Option<&Catalog> {
    match message {
        Message::Consensus(ConsensusMessage::Metadata(metadata)) => Some(&metadata.catalog),
        Message::Consensus(ConsensusMessage::Chosen(decrees)) => {
            decrees.iter().map(|decree| &decree.entries).max_by_key(|entries| entries.protocol())
        }
        _ => None,
    }
}

//! C27, two releases in one cluster: until all nodes run the later one, and an operator has said that they stay so, nobody is told
//! to keep what the earlier release does not read.
//!
//! In: messages as they leave and as they arrive, and what their receiver speaks. Out: a violation. Absent: disks, which an earlier release
//! refuses to start on once they hold such a thing (C12).

use super::{Check, broken};
use merganser_core::anti_entropy::Exchange;
use merganser_core::catalog::{Catalog, Protocol};
use merganser_core::message::{Agreement, Message};

/// Whether the receiver's release does not know what this asks: it is as if nobody had asked.
pub fn is_unknown(speaks: Protocol, message: &Message) -> bool {
    speaks < Protocol::V4 && is_new(message)
}

/// Whether only the latest release knows it, and a sender sees to that.
fn is_new(message: &Message) -> bool {
    match message {
        Message::Pages(..) | Message::Count(..) | Message::Counted(..) => true,
        Message::Tree(_, Exchange::All { .. }) => true,
        Message::Forward { request, .. } => request.operation.is_new(),
        _ => false,
    }
}

/// A node sends a message to a process that it was told of, and of what that speaks. It may be another by the time it arrives.
pub fn on_sent(to: &str, speaks: Protocol, message: &Message) -> Check {
    if speaks < Protocol::V4 && is_new(message) {
        let text = format!("{to} speaks protocol {speaks}, and is asked what its release does not know");
        return broken("C27", format!("{text}: {message:?}"));
    }
    Ok(())
}

/// A node gets a message.
pub fn on_told(to: &str, speaks: Protocol, message: &Message) -> Check {
    match kept(message).map(Catalog::protocol) {
        Some(protocol) if protocol > speaks => broken(
            "C27",
            format!("{to} speaks protocol {speaks}, and is told to keep what is of protocol {protocol}"),
        ),
        _ => Ok(()),
    }
}

/// What the receiver is to write down.
fn kept(message: &Message) -> Option<&Catalog> {
    match message {
        Message::Agreement(Agreement::Document(document)) => Some(&document.catalog),
        Message::Agreement(Agreement::Chosen(decrees)) => {
            decrees.iter().map(|decree| &decree.entries).max_by_key(|entries| entries.protocol())
        }
        _ => None,
    }
}

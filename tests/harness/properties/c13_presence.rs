//! C13, failure detection: a node that has booted sends no data messages until a member has verified its
//! disk, and no reachable member is marked down. Once the cluster is healthy, every node has an accurate view
//! of every member.
//!
//! The simulator decides whether a node was reachable.

use super::{Check, violated};
use merganser_core::base::id::NodeId;
use merganser_core::cluster::membership::{MemberState, MemberView, StandDown};
use merganser_core::protocol::event::{Effect, Effects};
use merganser_core::protocol::message::Message;

/// Checks that a node sends data messages only after it has joined.
pub fn on_send(from: &str, joined: bool, message: &Message) -> Check {
    match joined || !is_data_message(message) {
        true => Ok(()),
        false => violated("C13", format!("{from} has not joined yet and sends {message:?}")),
    }
}

/// Returns whether a message concerns keys rather than cluster management.
pub fn is_data_message(message: &Message) -> bool {
    !matches!(
        message,
        Message::Gossip(_)
            | Message::Consensus(_)
            | Message::PluginFetch { .. }
            | Message::PluginChunk { .. }
    )
}

/// Checks that a node ignores a data message from a peer whose boot it has not verified.
pub fn on_unverified(node: &str, peer: NodeId, effects: &Effects) -> Check {
    let counts = |effect: &&Effect| match effect {
        Effect::Send { to, message } => *to == peer && is_data_message(message),
        Effect::Read { .. } | Effect::ReadHead { .. } => true,
        _ => false,
    };
    match effects.iter().find(counts) {
        Some(effect) => violated(
            "C13",
            format!("{node} acts on a message from {peer:?}, whose boot it has not verified: {effect:?}"),
        ),
        None => Ok(()),
    }
}

/// Reports that a node accepted a second process with a member's name while the first was reachable.
pub fn on_duplicate_accepted(node: &str, second: &str, heard_us: u64) -> Check {
    let text = format!(
        "{node} accepts {second}, although the first process with that name was reachable for the \
         last {} ms",
        heard_us / 1000
    );
    violated("C13", text)
}

/// Checks that, of two processes with the same name, only the later one shuts down.
pub fn on_stand_down(name: &str, is_second: bool, why: &StandDown) -> Check {
    match is_second {
        true => Ok(()),
        false => {
            violated("C13", format!("{name} shuts down in favour of a later process with its name: {why:?}"))
        }
    }
}

/// Reports that a node marked a reachable member down.
pub fn on_down(node: &str, member: &str, silent_us: u64) -> Check {
    let text =
        format!("{node} marks {member} down, although it was reachable for the last {} ms", silent_us / 1000);
    violated("C13", text)
}

/// Checks the final membership views. Each entry is a node's name and its view, which includes the node
/// itself.
pub fn at_end(views: &[(String, Vec<MemberView>)]) -> Check {
    for (name, view) in views {
        for member in view {
            let Some((_, theirs)) = views.iter().find(|(name, _)| *name == member.name) else { continue };
            let Some(itself) = theirs.iter().find(|view| view.name == member.name) else { continue };
            let is_known =
                (member.disk, member.boots, member.actor) == (itself.disk, itself.boots, itself.actor);
            if member.state != MemberState::Up || !is_known {
                return violated(
                    "C13",
                    format!("the cluster is healthy, but {name} sees {member:?} instead of {itself:?}"),
                );
            }
        }
    }
    Ok(())
}

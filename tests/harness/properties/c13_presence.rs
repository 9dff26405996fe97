//! C13, who is there: a node that has booted says nothing of keys before a member has judged its disk;
//! nobody is called down who can be heard; once all is well, all know all, as they are.
//!
//! In: what a node sends, whom it calls down, views of the members at the end. Out: a violation.
//! Absent: what makes a node hard to hear, which the world knows.

use super::{Check, broken};
use merganser_core::event::{Effect, Effects};
use merganser_core::id::NodeId;
use merganser_core::membership::{MemberState, MemberView, StandDown};
use merganser_core::message::Message;

/// A message leaves a node that has joined, or not yet.
pub fn on_send(from: &str, joined: bool, message: &Message) -> Check {
    match joined || !is_of_keys(message) {
        true => Ok(()),
        false => broken("C13", format!("{from} has not joined yet and sends {message:?}")),
    }
}

/// Whether a message is about keys, and not about the cluster.
pub fn is_of_keys(message: &Message) -> bool {
    !matches!(
        message,
        Message::Gossip(_)
            | Message::Agreement(_)
            | Message::PluginFetch { .. }
            | Message::PluginChunk { .. }
    )
}

/// What followed at once from a word of keys of a boot that its receiver does not know.
pub fn on_unjudged(node: &str, peer: NodeId, effects: &Effects) -> Check {
    let counts = |effect: &&Effect| match effect {
        Effect::Send { to, message } => *to == peer && is_of_keys(message),
        Effect::Read { .. } => true,
        _ => false,
    };
    match effects.iter().find(counts) {
        Some(effect) => broken(
            "C13",
            format!("{node} takes the word of {peer:?}, whose boot it does not know: {effect:?}"),
        ),
        None => Ok(()),
    }
}

/// A second process of a name is linked by a node that has had no reason not to hear the first.
pub fn on_second_let_in(node: &str, second: &str, heard_us: u64) -> Check {
    let text = format!(
        "{node} lets {second} in, and could hear the first of that name for the last {} ms",
        heard_us / 1000
    );
    broken("C13", text)
}

/// A process ends for another of its name.
pub fn on_stand_down(name: &str, is_second: bool, why: &StandDown) -> Check {
    match is_second {
        true => Ok(()),
        false => broken("C13", format!("{name} ends for another of its name, which came later: {why:?}")),
    }
}

/// A node calls a member down, which it has had no reason not to hear.
pub fn on_down(node: &str, member: &str, silent_us: u64) -> Check {
    let text =
        format!("{node} calls {member} down, which it could hear for the last {} ms", silent_us / 1000);
    broken("C13", text)
}

/// What each node makes of the members at the end: its name and its view, which has itself in it.
pub fn at_end(views: &[(String, Vec<MemberView>)]) -> Check {
    for (name, view) in views {
        for member in view {
            let Some((_, theirs)) = views.iter().find(|(name, _)| *name == member.name) else { continue };
            let Some(itself) = theirs.iter().find(|view| view.name == member.name) else { continue };
            let is_known =
                (member.disk, member.boots, member.actor) == (itself.disk, itself.boots, itself.actor);
            if member.state != MemberState::Up || !is_known {
                return broken(
                    "C13",
                    format!("all is well, and {name} sees {member:?}, which is {itself:?}"),
                );
            }
        }
    }
    Ok(())
}

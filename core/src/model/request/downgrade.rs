//! Removes from an outcome what a peer of an earlier release cannot decode.

use super::{
    GetReply, Item, Outcome, Piece, Problem, QueryReply, Resolution, UncertainCause, UnresolvedCause,
};

impl Outcome {
    /// Removes what protocol 9 has added: the causes of failures, and the mark of a missed read quorum.
    pub(crate) fn downgrade_to_v8(&mut self) {
        match self {
            Outcome::Got(GetReply { resolution, .. }) | Outcome::Queried(QueryReply { resolution, .. }) => {
                downgrade_resolution(resolution);
            }
            Outcome::Wrote(reply) => reply.missed_read_quorum = false,
            Outcome::Failed(problem) => downgrade_problem(problem),
            Outcome::Scanned(reply) => {
                for piece in &mut reply.pieces {
                    if let Piece::Item(item) = piece {
                        downgrade_item(item);
                    }
                }
            }
            Outcome::Watched(reply) => {
                for item in &mut reply.items {
                    downgrade_item(item);
                }
            }
            Outcome::LookedUp(_) | Outcome::Changes(_) | Outcome::Inspected(_) | Outcome::Imported(_) => {}
        }
    }
}

fn downgrade_item(item: &mut Item) {
    match item.got.as_deref_mut() {
        Some(Ok(reply)) => downgrade_resolution(&mut reply.resolution),
        Some(Err(problem)) => downgrade_problem(problem),
        None => {}
    }
}

fn downgrade_resolution(resolution: &mut Resolution) {
    if let Resolution::Unresolved { cause, .. } = resolution {
        *cause = UnresolvedCause::Unspecified;
    }
}

fn downgrade_problem(problem: &mut Problem) {
    match problem {
        Problem::Unresolved { cause, .. } => *cause = UnresolvedCause::Unspecified,
        Problem::Uncertain { cause, .. } => *cause = UncertainCause::Unacknowledged,
        _ => {}
    }
}

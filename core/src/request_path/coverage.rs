//! What a read must find beyond its quorum: the contexts that its client has named, and those of its session.
//!
//! A named context is covered, or the read fails. A session lasts as long as its client, so its writes may have been
//! collected, truncated or lost. They are given up once the replicas that have answered would have had them.

use crate::base::id::Millis;
use crate::model::request::{Problem, Session};
use crate::model::target::Target;
use crate::model::version::{Context, DotSet, KeyState};
use crate::request_path::cluster_view::ClusterView;

#[derive(Default)]
pub(crate) struct Coverage {
    pub(crate) at_least: Context,
    pub(crate) session: Option<Box<SessionWrites>>,
}

/// The writes that a session remembers of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionWrites {
    pub(crate) context: Context,
    /// Whether a token has a signing key that this node lacks, so that its writes are not in `context`.
    has_unknown: bool,
    primary_copies: u32,
    /// The writes whose edits a document has shown before they arrived. Any node may have them, or none.
    pub(crate) shown_early: DotSet,
    /// What the reads that have shown them had seen.
    seen_with_early: DotSet,
    /// Whether that is incomplete, because the reply to a patch does not say.
    has_early_patch: bool,
}

impl SessionWrites {
    pub(crate) fn of(cluster_view: &ClusterView, target: &Target, session: &Session) -> Box<SessionWrites> {
        let mut writes =
            Box::new(SessionWrites { primary_copies: session.primary_copies, ..Default::default() });
        for token in &session.contexts {
            match cluster_view.verify_context_token(target, token) {
                Ok(context) => {
                    require(&mut writes.context, &context);
                    writes.add_shown_early(&context);
                }
                Err(Problem::UnknownSeal) => writes.has_unknown = true,
                // The keyspace has been truncated, restored or created again.
                Err(_) => {}
            }
        }
        writes
    }

    pub(crate) fn add_shown_early(&mut self, context: &Context) {
        if !context.shown_early.is_empty() {
            self.shown_early.join(&context.shown_early);
            self.seen_with_early.join(&context.seen);
            self.has_early_patch |= context.seen.is_empty();
        }
    }

    pub(crate) fn has_shown_early(&self) -> bool {
        !self.shown_early.is_empty()
    }

    /// Returns whether a document still waits for a write that it has shown early, and no longer shows its edit.
    pub(crate) fn is_hidden_in(&self, state: &KeyState, now: Millis) -> bool {
        let KeyState::Causal(siblings) = state else { return false };
        if !self.has_shown_early() {
            return false;
        }
        let seen =
            if self.has_early_patch { siblings.seen_or_inherited() } else { self.seen_with_early.clone() };
        !siblings.missing_writes(&seen, now).1.intersection(&self.shown_early).is_empty()
    }

    pub(crate) fn is_within(&self, state: &KeyState) -> bool {
        !self.has_unknown && self.context.is_within(state)
    }

    /// Returns whether `read` of a key's `primaries` must include one that has acknowledged the writes.
    pub(crate) fn overlaps(&self, read: usize, primaries: usize) -> bool {
        // A membership change carries over no more than a majority.
        let copies = (self.primary_copies as usize).min(primaries / 2 + 1);
        read + copies > primaries
    }

    /// Returns whether the writes may exist only as hints.
    pub(crate) fn may_be_hints(&self) -> bool {
        self.primary_copies == 0 || self.has_shown_early()
    }
}

/// Adds to `required` what a reader with `context` must see.
pub(crate) fn require(required: &mut Context, context: &Context) {
    required.seen.join(&context.required());
    required.stamp = required.stamp.max(context.stamp);
}

//! Notices proposals of checked writes that stay open, because their proposer has failed.
//!
//! Such a write would otherwise take effect with the key's next checked write, however much later that comes.
//!
//! After a restart, the walk of tombstone GC finds an open proposal instead. Until it is closed, the key is not
//! collected, and none of its actors is retired.

use super::{Action, Replica};
use crate::base::id::Millis;
use crate::model::target::Target;
use crate::model::version::acceptor::UNFINISHED_MS;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Destination, Draft};
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The local copies with an open proposal, by storage key, and when this node runs a round for each.
#[derive(Default)]
pub(super) struct OpenProposals {
    due: BTreeMap<Bytes, (Target, Millis)>,
    has_timer: bool,
}

impl OpenProposals {
    /// Notes whether a loaded draft has an open proposal.
    pub(super) fn note(&mut self, ctx: &mut StepContext, draft: &Draft) {
        let (target, Some(state), Destination::Object) = (&draft.target, draft.state(), &draft.destination)
        else {
            return;
        };
        if state.open_proposal().is_none() {
            self.due.remove(&target.storage_key);
        } else if !self.due.contains_key(&target.storage_key) {
            self.due.insert(target.storage_key.clone(), (target.clone(), ctx.now.after(UNFINISHED_MS)));
            self.arm(ctx);
        }
    }

    fn arm(&mut self, ctx: &mut StepContext) {
        if !self.has_timer && !self.due.is_empty() {
            self.has_timer = true;
            ctx.set_timer(ctx.now.after(UNFINISHED_MS), Timer::OpenProposals);
        }
    }
}

impl Replica {
    /// Starts a round for each proposal that has been open for too long. One that fails is repeated.
    pub(crate) fn settle_open_proposals(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        let open = &mut self.open_proposals;
        open.due.retain(|_, (target, _)| {
            cluster_view.metadata_service.by_id(target.entry.id).is_some()
                && cluster_view.holds(ctx.config.node, target)
        });
        for (target, _) in open.due.values().filter(|(_, due)| *due <= ctx.now) {
            self.actions.push(Action::Settle(target.clone()));
        }
        open.has_timer = false;
        open.arm(ctx);
    }
}

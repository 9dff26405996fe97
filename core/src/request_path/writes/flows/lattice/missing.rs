//! Looks for the writes that precede an operation according to its client, and that have not reached this node.
//!
//! Most operations can do without them. A plugin that cannot, as for a counter's reset, rejects the operation as
//! `forbidden`. The node then reads all replicas and calls it again. If writes are still missing, the operation fails as
//! `Stale`, so that its client tries another node.
//!
//! The writes may no longer exist, as when their key has expired. They are given up once no node has them.

use super::{FlowContext, Read, Step, Write};
use crate::base::id::Dot;
use crate::model::quorum::{Count, Scope};
use crate::model::request::{OBSERVED_MAX, Problem};
use crate::model::version::DotSet;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::cluster_view::ClusterView;

/// The kind of rejection by which a plugin asks for the missing writes.
const FORBIDDEN: &str = "forbidden";
/// How often all nodes must lack a write. One read can miss a hint on its way from a fallback replica to a primary.
const READS_MAX: u8 = 2;

#[derive(Default)]
pub(super) struct MissingWrites {
    /// The writes that the latest plugin call lacked.
    dots: DotSet,
    /// The writes that no node has.
    gone: DotSet,
    reads: u8,
}

impl MissingWrites {
    /// Returns the writes that are missing from a state which has seen `known`.
    pub(super) fn update(&mut self, cluster_view: &ClusterView, write: &Write, known: &DotSet) -> DotSet {
        let mut preceding = DotSet::new();
        for dot in write.apply_options().iter().flat_map(|options| &options.observed) {
            if dot.counter > 0 {
                preceding.join(&DotSet::single(*dot, 0));
            }
        }
        let collected = cluster_view.gc_markers.collected_dots(&write.target.storage_key).unwrap_or_default();
        self.dots = preceding.minus(known).minus(&collected).minus(&self.gone);
        self.dots.clone()
    }

    pub(super) fn has_searched(&self) -> bool {
        self.reads > 0
    }

    /// Starts the search if the plugin has asked for it. Any other problem ends the write.
    pub(super) fn on_refused(&mut self, cx: &FlowContext, problem: Problem) -> Result<Step, Problem> {
        let is_forbidden = matches!(&problem, Problem::InvalidValue { kind, .. } if kind == FORBIDDEN);
        if !is_forbidden || self.dots.is_empty() {
            return Err(problem);
        }
        if self.has_searched() {
            let last = self.dots.spans().iter().map(|span| Dot { actor: span.actor, counter: span.upto });
            return Err(Problem::Stale { missing: last.take(OBSERVED_MAX).collect() });
        }
        Ok(self.read_everywhere(cx))
    }

    pub(super) fn on_read(&mut self, cx: &FlowContext, result: &PreReadResult) -> Step {
        if result.caught_up.is_err() && cx.silent_nodes(result).is_empty() {
            if self.reads < READS_MAX {
                return self.read_everywhere(cx);
            }
            self.gone = self.dots.minus(&result.state.seen());
        }
        cx.load_after(result)
    }

    fn read_everywhere(&mut self, cx: &FlowContext) -> Step {
        self.reads += 1;
        Step::Read(Read {
            need: Count::Exactly(1).within(Scope::Global),
            sloppy: true,
            deadline: cx.write.early_deadline(cx.ctx),
            at_least: self.dots.clone(),
        })
    }
}

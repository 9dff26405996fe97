//! What the coordinator does for atomic keyspaces alone: checks the consistency level, and routes the requests that
//! the proposer and tombstone GC hand to it.

use super::Coordinator;
use super::ranking::Routing;
use crate::base::id::Millis;
use crate::model::catalog::Settings;
use crate::model::quorum::{Count, Need, Scope};
use crate::model::request::{Level, Operation, Problem, Request, Sloppiness, Want};
use crate::model::target::Target;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;

/// Returns the replies that a request to an atomic keyspace needs, given what its level asks for.
pub(super) fn need(settings: &Settings, request: &Request, asked: Need) -> Result<Need, Problem> {
    let invalid = |field, reason: &str| Err(Problem::InvalidArgument { field, reason: reason.to_owned() });
    if request.sloppiness == Sloppiness::Sloppy {
        return invalid(
            "strictness",
            "an atomic keyspace never counts fallback replicas, because they cannot vote",
        );
    }
    let (majority, copies) = (Count::Majority.within(Scope::Global), settings.total_copies());
    let is_one_datacenter = copies == settings.n;
    let is_above_majority = match request.level {
        Level::Keyspace | Level::Quorum => return Ok(majority),
        Level::LocalQuorum | Level::EachQuorum if is_one_datacenter => return Ok(majority),
        Level::Count(count) if count == copies / 2 + 1 => return Ok(majority),
        Level::Count(count) => count > copies / 2,
        Level::All | Level::EachQuorum => true,
        Level::One | Level::LocalOne | Level::LocalQuorum => false,
    };
    match request.operation {
        Operation::Inspect => Ok(asked),
        _ if !is_above_majority => invalid(
            "level",
            "an atomic keyspace needs a majority of all replicas, because fewer could miss the latest write; use the \
             keyspace's level",
        ),
        Operation::Scan(_) | Operation::Import { .. } => Ok(asked),
        Operation::Put { .. } | Operation::Delete { .. } => invalid(
            "level",
            "a write to an atomic keyspace waits for a majority, and no more; use the keyspace's level",
        ),
        // More replicas could show nothing newer.
        _ => Ok(majority),
    }
}

impl Coordinator {
    /// Routes a request that this node's proposer has handed back.
    pub(crate) fn route_to_proposer(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        request: Request,
        deadline: Millis,
    ) {
        if let Err(problem) = self.route(ctx, cluster_view, origin, request, deadline, Routing::ToProposer) {
            self.refuse(ctx, cluster_view, origin, problem);
        }
    }

    /// Gets a key and discards the result. That completes its last round, and has its expiry chosen.
    pub(crate) fn get_for_collection(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        target: &Target,
    ) {
        let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
        let request = Request::strict(target.entry.name.clone(), target.key.clone(), Level::Keyspace, get);
        self.coordinate(ctx, cluster_view, Origin::Collection, request, ctx.now.after(ctx.config.timeout_ms));
    }
}

//! Classifies a request for one key, once: which code serves it, and how many nodes may coordinate it at a time.

use crate::model::catalog::KeyspaceEntry;
use crate::model::request::{Basis, OPERATION_BYTES_MAX, Operation, Request};
use crate::model::version::Kind;
use crate::request_path::cluster_view::ClusterView;

#[derive(Clone, Copy)]
pub(crate) struct Class {
    /// The flow that a write takes, or `None` for an atomic key, whose proposer serves all of its requests.
    pub(crate) flow: Option<FlowKind>,
    pub(crate) coordinators: Coordinators,
}

/// The modules of `writes::flows`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlowKind {
    Plain,
    Register,
    Document,
    Lattice,
}

/// How many nodes should coordinate the concurrent requests of a key. Nothing is lost if a failure leads to more: their
/// versions are joined later (R23) or become siblings, and Paxos orders their rounds (R24).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coordinators {
    Any,
    OnePerDatacenter,
    One,
}

impl Class {
    /// Returns whether this is a write whose flow runs within a round of Paxos.
    pub(crate) fn is_checked(self) -> bool {
        self.flow.is_some() && self.coordinators == Coordinators::One
    }

    pub(crate) fn of(cluster_view: &ClusterView, entry: &KeyspaceEntry, request: &Request) -> Class {
        let (policy, operation) = (&entry.settings.policy, &request.operation);
        let (flow, is_ordered) = match (policy.kind(), operation) {
            // The rounds of several proposers would outbid each other.
            (Kind::Atomic, _) => return Class { flow: None, coordinators: Coordinators::One },
            // With several coordinators, every replica would have to merge their whole states after each operation.
            (Kind::Lattice, Operation::Apply { .. }) => (FlowKind::Lattice, true),
            // Only a coordinator that has all large puts can refuse the one that would make the value too large.
            (Kind::Lattice, Operation::Put { value, .. }) => (
                FlowKind::Lattice,
                value.len() > OPERATION_BYTES_MAX
                    || cluster_view.metadata_service.checks_size(cluster_view.config, policy),
            ),
            // The coordinator of the operations can tell whether the value has changed since a delete's read.
            (Kind::Lattice, Operation::Delete { .. }) => (FlowKind::Lattice, true),
            (Kind::Lattice, _) => (FlowKind::Lattice, false),
            (Kind::Lww, _) => (FlowKind::Register, false),
            (Kind::Causal, _) if !operation.is_write() || !cluster_view.merges_at_write(entry) => {
                (FlowKind::Plain, false)
            }
            // Puts that meet at one node are merged before their clients are answered.
            (Kind::Causal, Operation::Put { basis, .. }) if *basis != Basis::Blind => {
                (FlowKind::Document, true)
            }
            (Kind::Causal, _) => (FlowKind::Plain, true),
        };
        let is_checked = operation.is_checked();
        if is_checked && cluster_view.metadata_service.runs_paxos(policy.kind()) {
            return Class { flow: Some(flow), coordinators: Coordinators::One };
        }
        // A write with a saved id may not say when it was first sent, so it must find the node that remembers that id.
        let must_meet = is_ordered || request.may_be_retry || is_checked;
        Class {
            flow: Some(flow),
            coordinators: if must_meet { Coordinators::OnePerDatacenter } else { Coordinators::Any },
        }
    }
}

//! The writes that this node coordinates: puts, deletes, operations, write-backs and lattice checkpoints.
//!
//! ```text
//!   `begin` ─▶ (validate) ─▶ (`pre_read`) ─▶ `Action::Store` ┄▶ the replica lends the key's draft
//!                                                                      │
//!   reply (`outcome`) ◀─ W durable ◀─ `replication` ◀─ a dot (`apply`) ◀┘
//! ```
//!
//! Every write gets exactly one outcome. Until it has a dot, it can be rejected with nothing stored. After
//! that, the outcome is either W durable copies or
//! [`Problem::Uncertain`](crate::model::request::Problem::Uncertain). `quorum` decides which acknowledgements count,
//! and `replica` reads and stores drafts.

mod ancestors;
#[cfg(test)]
mod ancestors_test;
mod answer;
mod apply;
mod begin;
mod change;
mod condition;
#[cfg(test)]
mod expiry_test;
mod issue;
#[cfg(test)]
mod lattice_test;
mod merge;
mod operation;
mod operation_reads;
mod outcome;
mod pins;
mod pre_read;
mod race;
mod relay;
mod replication;
#[cfg(test)]
mod retry_test;
mod shown_values;
mod write_back;

pub(crate) use issue::DotIssuer;

use crate::base::id::{Millis, NodeId, OpId, RequestId};
use crate::base::ring::Primaries;
use crate::cluster::conflict::LogEntry;
use crate::model::quorum::Need;
use crate::model::recent::Recent;
use crate::model::request::{Acks, Level, QueryAnswer, Request};
use crate::model::target::Target;
use crate::model::version::{Context, DotSet, KeyState, Parent, RequestMark, Siblings};
use crate::request_path::admitted::Admitted;
use crate::request_path::origin::Origin;
use crate::runtime::draft::{Destination, Issued};
use crate::runtime::step::{Actions, Component, Numbered, Tasks};
use bytes::Bytes;
use change::Change;
use condition::Condition;
use issue::LastDots;
use merge::{Merge, MergeQueues};
use operation_reads::OperationReads;
use race::LocalRegisters;
use replication::Replication;
use shown_values::ShownValues;
use write_back::WriteBacks;

/// The retry delay for a write that is shed.
const RETRY_AFTER_MS: u32 = 50;

/// Follow-up actions that the node performs for the write component.
pub(crate) enum Action {
    /// Read a key until its state covers `at_least`, then call [`Writes::on_pre_read`].
    PreRead { write: OpId, admitted: Admitted, at_least: Context },
    /// Merge the result of a pre-read into the key's draft.
    Learn { target: Target, destination: Destination, state: KeyState },
    /// Pass the key's draft to [`Writes::apply`], then store it. Only a new `lww` write does not need the
    /// stored state.
    Store { write: OpId, target: Target, destination: Destination, needs_state: bool },
    /// Store markers of the local copy for these primaries, because no fallback replica has a hint for them.
    Mark(Target, Vec<NodeId>),
    /// Write an entry to a keyspace's conflict log, then call [`Writes::merge_logged`].
    Log { write: OpId, keyspace: String, level: Level, entry: Box<LogEntry> },
}

/// A client's write that must be routed again, because its key moved to other nodes before anything was
/// stored.
pub(crate) struct Displaced {
    pub(crate) origin: Origin,
    pub(crate) request: Request,
    pub(crate) deadline: Millis,
}

/// The write that a pending plugin call belongs to.
enum Task {
    Validate(OpId),
    Merge(OpId),
    /// The query of a retried operation, on a state with this time of expiry.
    Answer(OpId, Option<Millis>),
}

impl crate::runtime::step::Task for Task {
    const COMPONENT: Component = Component::Writes;
}

/// The state of all writes that this node coordinates.
#[derive(Default)]
pub(crate) struct Writes {
    // Boxed, because these are large and the map moves its values on insertion and removal.
    writes: Numbered<OpId, Box<Write>>,
    replications: Numbered<OpId, Box<Replication>>,
    recent: Recent,
    last_dots: LastDots,
    local_registers: LocalRegisters,
    merge_queues: MergeQueues,
    operation_reads: OperationReads,
    tasks: Tasks<Task>,
    pub(crate) shown_values: ShownValues,
    pub(crate) write_backs: WriteBacks,
    pub(crate) actions: Actions<Action>,
}

/// A write in progress.
struct Write {
    /// The original request, and the retries that arrived while it was in progress.
    origins: Vec<Origin>,
    target: Target,
    /// The key's primaries in all datacenters.
    primaries: Primaries,
    need: Need,
    /// The number of acknowledgements that this meant when the write was admitted.
    needed: u32,
    /// Whether fallback replicas count toward the quorum.
    sloppy: bool,
    request_id: Option<RequestId>,
    /// Distinguishes a retry from a different request with the same id.
    fingerprint: u64,
    /// The client's request, kept in case it must be routed again. `None` for an internal write.
    request: Option<Request>,
    /// What the client had seen, or `None` for a blind write.
    context: Option<Context>,
    /// The condition of a conditional write.
    condition: Option<Condition>,
    change: Change,
    /// Set for a put that may have to be merged before it is stored.
    merge: Option<Box<Merge>>,
    /// In a keyspace that merges at write, the versions from which this node computed the value. Its state may lack
    /// them by the time that the value is stored: a newer version has arrived, or a write to its disk has failed.
    inputs: Option<Box<Siblings>>,
    deadline: Millis,
    /// The deadline in node uptime. No dot is issued after it.
    until_ms: u64,
    /// Why the value could not be validated, if it was not.
    unvalidated: Option<String>,
    /// The answer to an operation's query.
    answer: Option<Box<QueryAnswer>>,
    awaits: Awaits,
}

/// What a write is waiting for.
enum Awaits {
    /// The validation of its value, until this time.
    Validation(Millis),
    /// A pre-read of its key, or the key's draft.
    Key,
    /// The plugin, which applies an operation or answers its query.
    Plugin,
    /// A stage of its merge, until this time.
    Merge(Millis),
    /// Its quorum. The write has a dot, and `replication` is set once the state has been sent.
    Replicas { applied_write: AppliedWrite, replication: Option<OpId> },
    /// The read that counts the siblings of a conditional write after it has met its quorum (see `race`).
    SiblingCount { applied_write: AppliedWrite, acks: Acks },
}

/// What is known of a write once it has a dot.
struct AppliedWrite {
    issued: Issued,
    /// What the client has seen after the write.
    seen: DotSet,
    /// What the client's next write descends from, if the keyspace keeps ancestors.
    parent: Option<Box<Parent>>,
    siblings: u32,
}

impl Write {
    fn has_dot(&self) -> bool {
        matches!(self.awaits, Awaits::Replicas { .. } | Awaits::SiblingCount { .. })
    }

    /// For a retry, returns how long ago the first attempt was sent.
    fn retry_of_ms_ago(&self) -> Option<u64> {
        self.request.as_ref()?.retry_of_ms_ago
    }

    /// Returns the request mark to store with the version.
    fn mark(&self) -> Option<RequestMark> {
        self.request_id.map(|id| RequestMark::new(id, self.fingerprint))
    }

    /// Returns the dots that the client had seen.
    fn seen(&self) -> DotSet {
        self.context.as_ref().map(|context| context.seen.clone()).unwrap_or_default()
    }

    /// Returns where this node stores the write: in its own copy, or in hints.
    fn destination(&self, own: NodeId) -> Destination {
        if self.primaries.contains(&own) {
            Destination::Object
        } else {
            Destination::Hints(self.primaries.clone())
        }
    }
}

impl Writes {
    pub(crate) fn in_flight(&self) -> usize {
        self.writes.len()
    }

    /// Removes a finished write.
    fn remove(&mut self, op: OpId) -> Option<Box<Write>> {
        self.writes.remove(&op).inspect(|write| self.local_registers.release(write))
    }

    /// Returns the storage keys that are being written, or whose state may still be sent.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let replicated = self.replications.values().map(|replication| &replication.target.storage_key);
        self.writes.values().map(|write| &write.target.storage_key).chain(replicated)
    }
}

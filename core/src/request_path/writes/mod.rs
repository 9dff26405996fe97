//! The writes that this node coordinates: puts, deletes, operations, write-backs and lattice checkpoints.
//!
//! ```text
//!   Preparing ── a dot ─▶ Replicating ── W durable ─▶ reply
//! ```
//!
//! Until a write has a dot, the module of its policy in `flows` decides each step, and `driver` performs it. The rest
//! is the same in all policies. A checked write takes its steps within a round of Paxos (see `driver::checked`).
//!
//! Every write gets exactly one outcome. Until it has a dot, it can be rejected with nothing stored. After
//! that, the outcome is either W durable copies or
//! [`Problem::Uncertain`](crate::model::request::Problem::Uncertain). `quorum` decides which acknowledgements count,
//! and `replica` reads and stores drafts.

mod ancestors;
#[cfg(test)]
mod ancestors_test;
mod change;
mod condition;
mod connectivity;
#[cfg(test)]
mod document_scene_test;
mod driver;
#[cfg(test)]
mod early_deletes_test;
#[cfg(test)]
mod edit_logs_test;
#[cfg(test)]
mod editors_test;
#[cfg(test)]
mod expiry_test;
mod flows;
mod forgotten;
#[cfg(test)]
mod forgotten_test;
mod full_reads;
mod issue;
#[cfg(test)]
mod joins_test;
#[cfg(test)]
mod late_attempts_test;
#[cfg(test)]
mod lattice_test;
#[cfg(test)]
mod long_runs_test;
#[cfg(test)]
mod partitions_test;
mod peer_reads;
mod relay;
mod replication;
#[cfg(test)]
mod retry_partitions_test;
#[cfg(test)]
mod retry_test;
#[cfg(test)]
mod session_test;
mod shown_values;
#[cfg(test)]
mod successors_test;
#[cfg(test)]
mod updates_test;
mod write_back;

pub(crate) use issue::DotIssuer;

use crate::base::id::{Dot, Millis, NodeId, OpId};
use crate::base::ring::Primaries;
use crate::cluster::conflict::LogEntry;
use crate::model::quorum::Need;
use crate::model::recent::Recent;
use crate::model::request::{Acks, Level, Problem, QueryAnswer, Request, WriteMerge};
use crate::model::target::Target;
use crate::model::version::{
    Context, DotSet, EditId, KeyState, Parent, RequestMark, SeenMarks, SeenRequests, Siblings,
};
use crate::request_path::admitted::{Admitted, Evaluated};
use crate::request_path::attempt::{Attempt, Found};
use crate::request_path::coverage::Coverage;
use crate::request_path::origin::Origin;
use crate::runtime::draft::{Destination, Issued};
use crate::runtime::step::{Actions, Numbered, Tasks};
use bytes::Bytes;
use change::Change;
use condition::Condition;
use driver::{Batch, Checked, Probe, Running, SharedReads, Task};
use flows::{Logged, Shared};
use replication::Replication;
use std::collections::BTreeMap;
use write_back::WriteBacks;

/// The retry delay for a write that is shed.
const RETRY_AFTER_MS: u32 = 50;

/// Follow-up actions that the node performs for the write component.
pub(crate) enum Action {
    /// Read a key until its state has this coverage, then call [`Writes::on_pre_read`].
    PreRead { write: OpId, admitted: Admitted, coverage: Coverage },
    /// Merge the result of a pre-read into the key's draft.
    Learn { target: Target, destination: Destination, state: KeyState },
    /// Pass the key's draft to [`Writes::apply`], then store it. Only a new `lww` write does not need the
    /// stored state.
    Store { write: OpId, target: Target, destination: Destination, needs_state: bool },
    /// Store markers of the local copy for these primaries, because no fallback replica has a hint for them.
    Mark(Target, Vec<NodeId>),
    /// Write an entry to a keyspace's conflict log, then call [`Writes::on_logged`].
    Log { write: OpId, keyspace: String, level: Level, ttl_ms: u64, entry: Box<LogEntry> },
    /// Queue a checked write for its key's next round. `entry` is the node that its client has called.
    Propose { write: OpId, target: Target, deadline: Millis, entry: NodeId },
    /// Call [`Writes::evaluate`] for this storage key.
    Evaluate(Bytes),
    /// Give a round the result of its evaluation.
    Evaluated(OpId, Evaluated),
}

/// A client's write that must be routed again, because its key moved to other nodes before anything was
/// stored.
pub(crate) struct Displaced {
    pub(crate) origin: Origin,
    pub(crate) request: Request,
    pub(crate) deadline: Millis,
}

/// The state of all writes that this node coordinates.
#[derive(Default)]
pub(crate) struct Writes {
    // Boxed, because these are large and the map moves its values on insertion and removal.
    writes: Numbered<OpId, Box<Running>>,
    replications: Numbered<OpId, Box<Replication>>,
    recent: Recent,
    shared_reads: SharedReads,
    probes: BTreeMap<OpId, Probe>,
    /// The checked writes that are being evaluated, by storage key.
    batches: BTreeMap<Bytes, Box<Batch>>,
    tasks: Tasks<Task>,
    pub(crate) shared: Shared,
    pub(crate) write_backs: WriteBacks,
    pub(crate) actions: Actions<Action>,
}

/// What the writes of all policies have.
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
    /// `None` for an internal write.
    attempt: Option<Attempt>,
    /// The dot of an earlier attempt, once one is found. The write then only collects acknowledgements again.
    earlier: Option<Issued>,
    /// The client's request, kept in case it must be routed again. `None` for an internal write.
    request: Option<Request>,
    /// What the client had seen, or `None` for a blind write.
    context: Option<Context>,
    /// Set once a put has been merged: the context of a client that had read the inputs of the merge.
    merged_context: Option<Context>,
    /// The condition of a conditional write.
    condition: Option<Condition>,
    /// Set if Paxos orders the write.
    checked: Option<Box<Checked>>,
    change: Change,
    /// The id by which a document recognizes the write when it is sent again.
    edit: Option<EditId>,
    /// In a keyspace that merges at write, the versions from which this node computed the value. Its state may lack
    /// them by the time that the value is stored: a newer version has arrived, or a write to its disk has failed.
    inputs: Option<Box<Siblings>>,
    /// What the merge of a document's put leaves for its edit log.
    logged: Option<Box<Logged>>,
    began_at: Millis,
    deadline: Millis,
    /// The deadline in node uptime. No dot is issued after it.
    until_ms: u64,
    details: ReplyDetails,
}

/// The parts of a reply that only some writes have.
#[derive(Clone, Default)]
struct ReplyDetails {
    /// Why the value could not be validated, if it was not.
    unvalidated: Option<String>,
    /// The answer to an operation's query.
    answer: Option<Box<QueryAnswer>>,
    /// Whether an operation was applied without having read R primaries.
    missed_read_quorum: bool,
    /// How a put was merged.
    merge: Option<Box<WriteMerge>>,
}

/// What is known of a write once it has a dot.
struct AppliedWrite {
    issued: Issued,
    /// When the key was created, if its versions record that.
    created: Millis,
    /// What the client has seen after the write.
    seen: DotSet,
    /// What the client's next write descends from, if the keyspace keeps ancestors.
    parent: Option<Box<Parent>>,
    /// The requests of the latest writes in `seen`, if the key is a lattice.
    marks: SeenMarks,
    /// The requests of the newest writes in the lineage of `parent`.
    requests: SeenRequests,
    /// The version into which this write, or its client's previous one, was merged. The next put requires it.
    requires: Option<Dot>,
    /// The writes that are still missing, although the client's document may have their edits.
    shown_early: DotSet,
    /// The client's last save at each earlier coordinator.
    saves: DotSet,
    siblings: u32,
}

impl AppliedWrite {
    fn new(issued: Issued, seen: DotSet, siblings: usize) -> AppliedWrite {
        AppliedWrite {
            issued,
            created: Millis(0),
            seen,
            parent: None,
            marks: SeenMarks::default(),
            requests: SeenRequests::default(),
            requires: None,
            shown_early: DotSet::new(),
            saves: DotSet::new(),
            siblings: siblings as u32,
        }
    }
}

impl Write {
    /// Returns whether the client says that it has sent the write before, and another attempt may take effect too.
    fn is_retry(&self) -> bool {
        self.checked.is_none() && self.attempt.is_some_and(|attempt| attempt.is_retry())
    }

    fn is_patch(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.operation.is_patch())
    }

    /// Returns the request mark to store with the version.
    fn mark(&self) -> Option<RequestMark> {
        self.attempt.map(|attempt| attempt.mark())
    }

    fn find_in(&self, state: &KeyState) -> Found {
        self.attempt.map_or(Found::New, |attempt| attempt.find(state))
    }

    /// Returns the dot of the earlier attempt that was found, if any. Fails if the write must not go on.
    fn earlier_dot(&self, found: Found) -> Result<Option<Issued>, Problem> {
        match found {
            Found::New => Ok(None),
            Found::Applied(issued) => Ok(Some(issued)),
            Found::Reused => Err(Problem::RequestIdReused),
            Found::Unknown => Err(self.first_attempt_unknown()),
        }
    }

    /// Returns the error for a retry when it is unknown whether the first attempt took effect.
    fn first_attempt_unknown(&self) -> Problem {
        Problem::forgotten(self.no_acks())
    }

    fn no_acks(&self) -> Acks {
        Acks { needed: self.needed, ..Acks::default() }
    }

    /// Returns the context with which the write is stored.
    fn stored_context(&self) -> Option<&Context> {
        self.merged_context.as_ref().or(self.context.as_ref())
    }

    /// Returns the dots that the client had seen, and those that the write has been merged with.
    fn seen(&self) -> DotSet {
        self.stored_context().map(|context| context.seen.clone()).unwrap_or_default()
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

    /// Returns the storage keys that are being written, or whose state may still be sent.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let replicated = self.replications.values().map(|replication| &replication.target.storage_key);
        self.writes.values().map(|running| &running.write.target.storage_key).chain(replicated)
    }
}

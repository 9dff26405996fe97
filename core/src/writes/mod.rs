//! The room of the writes that this node coordinates: puts, deletes, operations, an owner's resolutions and seals.
//!
//! ```text
//!   `begin` ─▶ (validate) ─▶ (`look` at the key) ─▶ `Ask::Store` ┄▶ the replica lends the key's draft
//!                                                                      │
//!   reply (`outcome`) ◀─ W durable ◀─ `replication` ◀─ a dot (`apply`) ◀┘
//! ```
//!
//! Before a write has a dot, it can be refused with nothing stored. From then on its outcome is either W durable copies or
//! [`Problem::Uncertain`](crate::request::Problem::Uncertain). In: admitted requests, drafts, answers of replicas and plugins. Out: changed drafts,
//! states for replicas, one outcome for each write. Absent: the quorum rule (`quorum`), how a draft is read and stored (`replica`).

mod apply;
mod begin;
mod change;
mod condition;
#[cfg(test)]
mod expiry_test;
mod look;
mod mint;
mod operation;
mod outcome;
mod race;
mod replication;
#[cfg(test)]
mod retry_test;
mod write_back;

pub(crate) use mint::Mint;

use crate::admitted::Admitted;
use crate::draft::{Home, Issued};
use crate::id::{Millis, NodeId, OpId, RequestId};
use crate::origin::Origin;
use crate::quorum::Need;
use crate::recent::Recent;
use crate::request::{Acks, Request};
use crate::ring::Primaries;
use crate::target::Target;
use crate::turn::{Asks, Numbered, Owner, Tasks};
use crate::version::{Context, DotSet, KeyState, RequestMark};
use bytes::Bytes;
use change::Change;
use condition::Condition;
use mint::LastDots;
use race::LocalRegisters;
use replication::Replication;
use write_back::WriteBacks;

/// When a client that was shed should come back.
const RETRY_AFTER_MS: u32 = 50;

/// What writes want of other rooms.
pub(crate) enum Ask {
    /// Read a key until `at_least` is found, for [`Writes::looked`].
    Look { write: OpId, admitted: Admitted, at_least: Context },
    /// This node stands in: join what a look has found into its draft of the key.
    Learn { target: Target, home: Home, state: KeyState },
    /// Lend the key's draft to [`Writes::apply`], and store the draft. Only a register's new write has no need for the stored state.
    Store { write: OpId, target: Target, home: Home, needs_state: bool },
    /// Keep markers of the own copy for these primaries: no stand-in keeps a hint for them.
    Mark(Target, Vec<NodeId>),
}

/// A client's write of which nothing is stored, and whose key has other holders now: the coordinator routes the write anew.
pub(crate) struct Displaced {
    pub(crate) origin: Origin,
    pub(crate) request: Request,
    pub(crate) deadline: Millis,
}

/// The put whose value a plugin was asked to validate.
struct Task(OpId);

impl crate::turn::Task for Task {
    const OWNER: Owner = Owner::Writes;
}

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Writes {
    // Boxed: these are large, and a map moves its values to make and close gaps.
    writes: Numbered<OpId, Box<Write>>,
    replications: Numbered<OpId, Box<Replication>>,
    recent: Recent,
    last_dots: LastDots,
    local_registers: LocalRegisters,
    tasks: Tasks<Task>,
    pub(crate) write_backs: WriteBacks,
    pub(crate) asks: Asks<Ask>,
}

/// A write under way.
struct Write {
    /// Who asked first, and the retries that came meanwhile.
    origins: Vec<Origin>,
    target: Target,
    primaries: Primaries,
    need: Need,
    /// Whether stand-ins count.
    sloppy: bool,
    request_id: Option<RequestId>,
    /// Tells a retry from another request with the same id.
    fingerprint: u64,
    /// As the client sent it, for another coordinator. None: the write is this node's own.
    request: Option<Request>,
    /// What the client had seen; None: the write is blind.
    context: Option<Context>,
    /// What must hold of the key.
    condition: Option<Condition>,
    change: Change,
    deadline: Millis,
    /// The deadline by this node's own time: no dot is issued later.
    until_ms: u64,
    /// Why the plugin did not look at the value.
    unvalidated: Option<String>,
    awaits: Awaits,
}

/// What a write waits for.
enum Awaits {
    /// The plugin's verdict on its value, until then.
    Validation(Millis),
    /// A look at its key, or the key's draft.
    Key,
    /// The plugin, which applies an operation.
    Plugin,
    /// Its quorum: the write has a dot. The replication is known once the state has left.
    Replicas { minted: Minted, replication: Option<OpId> },
    /// The read that counts the siblings of a conditional write, which W replicas hold (see `race`).
    SiblingCount { minted: Minted, acks: Acks },
}

/// What is known of a write once it has a dot.
struct Minted {
    issued: Issued,
    /// What the client has seen after the write.
    seen: DotSet,
    siblings: u32,
}

impl Write {
    fn has_dot(&self) -> bool {
        matches!(self.awaits, Awaits::Replicas { .. } | Awaits::SiblingCount { .. })
    }

    /// Of a retry: how long ago the first attempt was sent.
    fn retry_of_ms_ago(&self) -> Option<u64> {
        self.request.as_ref()?.retry_of_ms_ago
    }

    /// What the key keeps of the client's request.
    fn mark(&self) -> Option<RequestMark> {
        self.request_id.map(|id| RequestMark::new(id, self.fingerprint))
    }

    /// The dots that the client had seen.
    fn seen(&self) -> DotSet {
        self.context.as_ref().map(|context| context.seen.clone()).unwrap_or_default()
    }

    /// Where this node keeps the write.
    fn home(&self, own: NodeId) -> Home {
        if self.primaries.contains(&own) { Home::Object } else { Home::Hints(self.primaries.clone()) }
    }
}

impl Writes {
    pub(crate) fn under_way(&self) -> usize {
        self.writes.len()
    }

    /// Removes a write that ends.
    fn remove(&mut self, op: OpId) -> Option<Box<Write>> {
        self.writes.remove(&op).inspect(|write| self.local_registers.release(write))
    }

    /// The storage keys that are being written, or whose state may still be sent.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let replicated = self.replications.values().map(|replication| &replication.target.storage_key);
        self.writes.values().map(|write| &write.target.storage_key).chain(replicated)
    }
}

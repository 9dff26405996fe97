//! Client requests and their outcomes, decoded but not yet validated.
//!
//! Requests come from the gRPC layer or from a node that forwards them. Wire formats and gRPC status
//! codes are defined elsewhere.

mod apply;
mod changes;
mod items;
mod merge;
mod problem;
mod states;
mod watch;

use crate::base::id::{Dot, Millis, NodeId, PluginHash, RequestId};
use crate::base::key::SortRange;
use crate::base::record::{Durability, Record};
use crate::base::ring::Slot;
use crate::base::uptime::Uptime;
use crate::model::catalog::{Policy, Settings};
use crate::model::plugin::MergeReport;
use bytes::Bytes;

pub use crate::base::id::{AT_LEAST_MAX, WriteEffect, WriteId};
pub use crate::base::limits::{KEY_BYTES_MAX, MERGED_BYTES_MAX, VALUE_BYTES_MAX};
pub use apply::{ANSWER_BYTES_MAX, ApplyOptions, OBSERVED_MAX, QueryAnswer};
pub use changes::{BackupScope, Changes, ChangesReply, FEED_SEGMENTS_MAX, ResetCause, UnknownSlots};
pub use items::{Item, LoneValue, LoneValues, Piece};
pub use merge::{MergeOptions, UpdateRun, WriteMerge};
pub use problem::{Problem, UncertainCause, UnresolvedCause};
pub use states::{Inspection, KeyExport, OpenConflict};
pub use watch::{WATCH_WAIT_MS_MAX, Watch, WatchReply};

/// Longest content type in bytes.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Most keys in one page of a scan.
pub const SCAN_KEYS_MAX: u32 = 4_096;
/// Most segments of a scan: one for each slot.
pub const SCAN_SEGMENTS_MAX: u32 = 1 << 16;
/// Most bytes of values in one page of a scan. The last value may exceed this.
pub const SCAN_BYTES_MAX: u32 = 2 << 20;
/// Largest page of a scan, including metadata, so that it fits in one client message.
pub const SCAN_PAGE_BYTES_MAX: usize = 3 << 20;
/// Largest operation or query path in bytes.
pub const OPERATION_BYTES_MAX: usize = 64 << 10;
/// The reason that goes with [`UnresolvedCause::TimedOut`].
pub const PLUGIN_TIMED_OUT: &str = "no answer before the request's deadline";

/// The consistency level: how many replicas must reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// The keyspace's own R or W, in this node's datacenter or, if that has no copy, in the keyspace's first.
    #[default]
    Keyspace,
    /// One replica.
    One,
    /// A majority of the replicas of all datacenters together.
    Quorum,
    /// All N replicas.
    All,
    /// This many replicas, from 1 to N.
    Count(u32),
    /// One replica in this node's datacenter.
    LocalOne,
    /// A majority of the replicas in this node's datacenter.
    LocalQuorum,
    /// A majority of the replicas in each datacenter.
    EachQuorum,
}

impl Level {
    /// Returns the level that a backup or restore needs where keys may not have N replicas, given one that is meant
    /// for N. A write may be acknowledged within any one datacenter, so a quorum of all replicas together could miss
    /// it. Only an atomic write always has a majority of all, and no single datacenter can tell what that chose.
    pub fn across_datacenters(self, settings: &Settings) -> Level {
        match self {
            Level::Count(count) if count > settings.n / 2 + 1 => Level::All,
            Level::Count(_) | Level::LocalQuorum | Level::Quorum if settings.policy == Policy::Atomic => {
                Level::Quorum
            }
            Level::Count(_) | Level::Quorum => Level::EachQuorum,
            other => other,
        }
    }
}

/// Whether fallback replicas may substitute for unreachable primaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sloppiness {
    /// Use the keyspace's setting.
    #[default]
    Keyspace,
    /// Only the key's primaries count.
    Strict,
    /// Fallback replicas count, and the reply lists them.
    Sloppy,
}

/// Earlier writes of a key that a request must see, as long as they exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Their context tokens, at most [`AT_LEAST_MAX`].
    pub contexts: Vec<Bytes>,
    /// How many primaries of the client's datacenter have acknowledged each of them, at least.
    pub primary_copies: u32,
}

/// A client request.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The keyspace name.
    pub keyspace: String,
    /// The key: 1 to [`KEY_BYTES_MAX`] bytes, not counting the separator (see [`crate::base::key`]). For a scan, a
    /// partition key, or empty for the whole keyspace.
    pub key: Bytes,
    /// R or W for this request.
    pub level: Level,
    /// Whether fallback replicas count for this request.
    pub sloppiness: Sloppiness,
    /// The timeout. `None` uses the node's default.
    pub timeout_ms: Option<u64>,
    /// The deadline, in the uptime of any member, after which the sender no longer waits. `None` means no deadline.
    pub until: Option<Uptime>,
    /// How long before `until` the request was sent, if that differs from its timeout. Admission folds it into
    /// `timeout_ms`, so it is not forwarded.
    pub lead_ms: Option<u64>,
    /// An earlier deadline on the clock of `until`, for the write's dot or proposal alone.
    pub store_by_ms: Option<u64>,
    /// The node that the client called, for a checked write that has been forwarded.
    pub entry: Option<NodeId>,
    /// For a retried write, how long ago it was first sent. An `lww` write is timestamped as of then.
    pub retry_of_ms_ago: Option<u64>,
    /// Whether the write may have been sent before, at an unknown time.
    pub may_be_retry: bool,
    /// What the client remembers of the key. Only for a get, a query, or a patch without a context.
    pub session: Option<Box<Session>>,
    /// The operation to perform.
    pub operation: Operation,
}

impl Request {
    /// Creates a request that only primaries count for, with the default timeout.
    pub fn strict(keyspace: String, key: Bytes, level: Level, operation: Operation) -> Request {
        let sloppiness = Sloppiness::Strict;
        Request {
            keyspace,
            key,
            level,
            sloppiness,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            operation,
        }
    }
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Reads the key.
    Get {
        /// Whether to return the resolved value or all siblings.
        want: Want,
        /// Context tokens that the result must cover, at most [`AT_LEAST_MAX`].
        at_least: Vec<Bytes>,
    },
    /// Stores a value. In a lattice keyspace, the value is joined with the state.
    Put {
        /// The value, at most [`VALUE_BYTES_MAX`] bytes.
        value: Bytes,
        /// The content type, which readers and plugins receive.
        content_type: Option<Bytes>,
        /// The causal context or condition of the write.
        basis: Basis,
        /// Identifies the write. Retries must repeat it.
        request_id: RequestId,
        /// The time to live. 0 means no expiry, and `None` uses the keyspace's default.
        ttl_ms: Option<u64>,
        /// The value that was returned with the context, to be kept as an ancestor.
        base: Option<Bytes>,
        /// How the put is merged, if its keyspace merges at write.
        merge: MergeOptions,
    },
    /// Deletes the versions that the client has seen.
    Delete {
        /// The causal context or condition of the delete.
        basis: Basis,
        /// Identifies the write. Retries must repeat it.
        request_id: RequestId,
    },
    /// Applies an operation to a replicated type.
    Apply {
        /// The operation, in a format that the plugin defines.
        op: Bytes,
        /// An optional context token. The operation is applied to a state that covers it, and the plugin
        /// receives it.
        context: Option<Bytes>,
        /// Identifies the write, and also the operation within the state.
        request_id: RequestId,
        /// The value's expiry, and a query to answer.
        options: ApplyOptions,
    },
    /// Reads a projection of a replicated type's state.
    Query {
        /// The query, in a format that the plugin defines.
        path: Bytes,
        /// Context tokens that the queried state must cover, at most [`AT_LEAST_MAX`].
        at_least: Vec<Bytes>,
    },
    /// Reads one page of keys. A partition is scanned in sort key order, and a keyspace one partition after
    /// another.
    Scan(Scan),
    /// Looks up whether an earlier write to the key took effect.
    GetOutcome(WriteId),
    /// Waits for changes to keys of one partition.
    Watch(Watch),
    /// Waits for changes to any key of a keyspace.
    Changes(Changes),
    /// Reads a key for the change feed. The result is durable on a quorum before it is returned.
    FeedRead {
        /// A query whose answer takes the place of the value.
        query: Option<Bytes>,
        /// The nodes that have logged a change of the key. Those that are its primaries must be read.
        loggers: Vec<NodeId>,
    },
    /// Reads the copy of each primary, without repairing any.
    Inspect,
    /// Merges a state from a backup into a keyspace that is being restored. No dot is issued.
    Import {
        /// The encoded state.
        record: Record,
    },
}

/// One of several equal parts of the ring, so that a keyspace can be scanned in parallel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The segment's index, from 0.
    pub index: u32,
    /// The number of segments, from 1 to [`SCAN_SEGMENTS_MAX`].
    pub count: u32,
}

impl Segment {
    /// Returns the first and the last slot of a valid segment.
    pub fn slots(self) -> (Slot, Slot) {
        let edge = |index: u32| u64::from(index) * u64::from(SCAN_SEGMENTS_MAX) / u64::from(self.count);
        (Slot(edge(self.index) as u16), Slot((edge(self.index + 1) - 1) as u16))
    }
}

impl Default for Segment {
    /// The whole ring.
    fn default() -> Segment {
        Segment { index: 0, count: 1 }
    }
}

/// The parameters of a scan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scan {
    /// For a partition scan, the range of sort keys.
    pub sort: SortRange,
    /// For a partition scan, whether to scan in descending order.
    pub backwards: bool,
    /// For a keyspace scan, the segment to scan.
    pub segment: Segment,
    /// For a backup, the first and the last slot to scan instead of the segment.
    pub slots: Option<(Slot, Slot)>,
    /// The maximum number of keys in the page, at most [`SCAN_KEYS_MAX`].
    pub limit: u32,
    /// What to return for each key.
    pub show: Show,
    /// Whether to omit the metadata of keys that have a single value. See [`LoneValues::bare`].
    pub is_bare: bool,
    /// With [`Show::Values`], a query whose answer takes the place of each key's value.
    pub query: Option<Bytes>,
    /// The page token from the previous page, or `None` for the first page.
    pub page: Option<Bytes>,
}

impl Operation {
    /// Returns whether the write fails if the value that its context saw has been removed.
    pub(crate) fn is_unless_removed(&self) -> bool {
        match self {
            Operation::Put { basis, .. } => matches!(basis, Basis::UnlessRemoved(_)),
            Operation::Apply { options, .. } => options.unless_removed,
            _ => false,
        }
    }

    /// Returns whether the operation changes the key.
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Operation::Put { .. }
                | Operation::Delete { .. }
                | Operation::Apply { .. }
                | Operation::Import { .. }
        )
    }

    /// Returns whether this is a checked write, which depends on what the key holds.
    pub fn is_checked(&self) -> bool {
        match self {
            Operation::Put { basis, merge, .. } => {
                basis.is_condition()
                    || merge.has_test
                    || (merge.refuse_overlap && matches!(basis, Basis::Context(_)))
            }
            Operation::Delete { basis, .. } => basis.is_condition(),
            _ => false,
        }
    }

    /// Returns whether the operation mostly waits, so that it must not count as load.
    pub fn is_long_poll(&self) -> bool {
        matches!(self, Operation::Watch(_) | Operation::Changes(_))
    }

    /// Returns whether the operation is a put whose value is a patch.
    pub fn is_patch(&self) -> bool {
        matches!(self, Operation::Put { merge, .. } if merge.patch.is_some())
    }

    /// Returns whether the operation stores new data, so that a full disk must reject it.
    pub fn brings_value(&self) -> bool {
        matches!(self, Operation::Put { .. } | Operation::Apply { .. } | Operation::Import { .. })
    }
}

/// What a get returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// The value as resolved by the keyspace's policy.
    Resolved,
    /// All siblings; no plugin is called.
    Siblings,
    /// For a backup: one sibling whose content is the joined state, as `codec::put_record` encodes it. There is none
    /// if the key has no live value.
    State,
}

/// What a write is based on.
#[derive(Clone, Debug, PartialEq)]
pub enum Basis {
    /// The context token from an earlier read or write of this key.
    Context(Bytes),
    /// Like `Context`, but the write is rejected if the key holds anything that the token does not cover.
    /// Not supported in lattice keyspaces.
    Unchanged(Bytes),
    /// The key must have no value: the put is rejected if it has one. Not supported in lattice
    /// keyspaces.
    Absent,
    /// Like `Context`, but the write is rejected if the value that the token saw was deleted or has expired. Only for
    /// lattice keyspaces.
    UnlessRemoved(Bytes),
    /// A deliberate blind write.
    Blind,
    /// Unspecified. The write is rejected if the policy requires a context.
    Unsaid,
}

impl Basis {
    /// Returns whether the write has a condition that any concurrent write breaks.
    pub fn is_condition(&self) -> bool {
        matches!(self, Basis::Unchanged(_) | Basis::Absent)
    }
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The result of a get.
    Got(GetReply),
    /// The result of a put, delete or apply.
    Wrote(WriteReply),
    /// The result of a query.
    Queried(QueryReply),
    /// The result of a scan.
    Scanned(ScanReply),
    /// The result of looking up an earlier write.
    LookedUp(OutcomeReply),
    /// The result of a watch.
    Watched(WatchReply),
    /// The result of a request to the change feed.
    Changes(ChangesReply),
    /// The result of reading all copies of a key.
    Inspected(Box<Inspection>),
    /// The replicas that stored an imported state.
    Imported(Acks),
    /// The request failed.
    Failed(Problem),
}

impl Outcome {
    /// Returns the acknowledgements, if this outcome has any.
    pub(crate) fn acks_mut(&mut self) -> Option<&mut Acks> {
        match self {
            Outcome::Got(GetReply { acks, .. })
            | Outcome::Wrote(WriteReply { acks, .. })
            | Outcome::Queried(QueryReply { acks, .. })
            | Outcome::LookedUp(OutcomeReply { acks, .. })
            | Outcome::Imported(acks)
            | Outcome::Failed(Problem::Uncertain { acks, .. }) => Some(acks),
            Outcome::Watched(_)
            | Outcome::Changes(_)
            | Outcome::Inspected(_)
            | Outcome::Scanned(_)
            | Outcome::Failed(_) => None,
        }
    }

    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        512 + match self {
            Outcome::Got(reply) => reply.size_bytes(),
            Outcome::Wrote(reply) => {
                let report = reply.merge.as_ref().map_or(0, |merge| merge.report.size_bytes());
                reply.context.len() + report + reply.answer.as_ref().map_or(0, |answer| answer.result.len())
            }
            Outcome::Queried(reply) => reply.context.len() + reply.result.len(),
            Outcome::Scanned(reply) => reply.pieces.iter().map(Piece::size_bytes).sum(),
            Outcome::Watched(WatchReply { items, .. }) | Outcome::Changes(ChangesReply { items, .. }) => {
                items.iter().map(Item::size_bytes).sum()
            }
            Outcome::Inspected(_) | Outcome::Imported(_) | Outcome::LookedUp(_) | Outcome::Failed(_) => 0,
        }
    }
}

/// The replicas that counted toward a request's quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acks {
    /// Distinct nodes, in the order in which they answered.
    pub replicas: Vec<NodeId>,
    /// The number of replicas required.
    pub needed: u32,
    /// The subset of `replicas` that are fallback replicas or are being rebuilt. If there are any, R + W > N
    /// guarantees nothing.
    pub fallbacks: Vec<NodeId>,
    /// Set if the key is under-replicated. The node that the client contacted fills this in; it is not sent
    /// between nodes.
    pub under_replicated: Option<UnderReplicated>,
}

/// A key has fewer than N copies, because too few members store data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnderReplicated {
    /// The number of primaries that the key has.
    pub copies: u8,
    /// The keyspace's N.
    pub wanted: u8,
}

impl Acks {
    /// Returns whether any fallback replica counted, in which case R + W > N guarantees nothing.
    pub fn is_sloppy(&self) -> bool {
        !self.fallbacks.is_empty()
    }
}

/// Whether a key has a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Never written, as far as the replicas that answered know.
    NotFound,
    /// The key has at least one value.
    Found,
    /// Deleted; the context covers the delete.
    Deleted,
}

/// The result of a get.
#[derive(Clone, Debug, PartialEq)]
pub struct GetReply {
    /// Whether there is a value.
    pub presence: Presence,
    /// One version if the key is resolved, otherwise the siblings in dot order.
    pub siblings: Vec<SiblingView>,
    /// A context token that covers everything that the read saw, including versions that are not returned.
    pub context: Bytes,
    /// How a conflict was handled.
    pub resolution: Resolution,
    /// Which replicas answered.
    pub acks: Acks,
}

impl GetReply {
    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        let sibling = |sibling: &SiblingView| {
            let content = sibling.content.as_ref().map_or(0, Bytes::len);
            let merged_from = sibling.receipt.as_ref().map_or(0, |receipt| receipt.merged_from.len());
            content
                + sibling.content_type.as_ref().map_or(0, Bytes::len)
                + 20 * (sibling.dots.len() + merged_from)
                + 64
        };
        let report = match &self.resolution {
            Resolution::Resolved { report: Some(report), .. } => report.size_bytes(),
            _ => 0,
        };
        self.context.len() + report + self.siblings.iter().map(sibling).sum::<usize>()
    }
}

/// One version of a key, as returned to a client.
#[derive(Clone, Debug, PartialEq)]
pub struct SiblingView {
    /// The value, or `None` for a concurrent delete.
    pub content: Option<Bytes>,
    /// The dots of all writes of these bytes, in order.
    pub dots: Vec<Dot>,
    /// The coordinator's hybrid logical timestamp, for information only.
    pub stamp: crate::model::version::Stamp,
    /// The content type that the writer gave.
    pub content_type: Option<Bytes>,
    /// Set if this version is a stored resolution.
    pub receipt: Option<crate::model::version::Receipt>,
    /// When the value expires, if it does. For identical siblings, the latest expiry.
    pub expires_at: Option<Millis>,
    /// For a quarantined lattice operand, the reason that it is excluded from joins.
    pub apart: Option<String>,
    /// For a quarantined operand, a context token that covers only that operand, for deleting it. Otherwise
    /// empty.
    pub context: Bytes,
}

impl SiblingView {
    /// Creates a view of a value without a content type, receipt or expiry.
    pub(crate) fn of(value: Bytes, dots: Vec<Dot>, stamp: crate::model::version::Stamp) -> SiblingView {
        SiblingView {
            content: Some(value),
            dots,
            stamp,
            content_type: None,
            receipt: None,
            expires_at: None,
            apart: None,
            context: Bytes::new(),
        }
    }
}

/// How a read handled a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// There was no conflict.
    NoneNeeded,
    /// The policy keeps siblings, or the client asked for them.
    Siblings,
    /// A plugin resolved the conflict.
    Resolved {
        /// The plugin.
        plugin: PluginHash,
        /// The policy epoch.
        epoch: u64,
        /// What a three-way plugin discarded.
        report: Option<Box<MergeReport>>,
    },
    /// The plugin failed or declined, so the siblings are returned (R7).
    Unresolved {
        /// The kind of failure.
        cause: UnresolvedCause,
        /// A human-readable explanation.
        reason: String,
        /// The plugin.
        plugin: PluginHash,
        /// The policy epoch.
        epoch: u64,
    },
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteReply {
    /// The write's own dot.
    pub dot: Dot,
    /// A context token that covers the write and its context.
    pub context: Bytes,
    /// The replicas that acknowledged the write.
    pub acks: Acks,
    /// The number of live siblings, or lattice fragments, at the coordinator after the write.
    pub siblings: u32,
    /// Why the value was stored without validation. `None` if it was validated or the keyspace has no plugin.
    pub unvalidated: Option<String>,
    /// The durability with which the replicas in `acks` stored the write.
    pub durability: Durability,
    /// Set if the write was merged with others.
    pub merge: Option<Box<WriteMerge>>,
    /// Set if the write is an operation with a query.
    pub answer: Option<Box<QueryAnswer>>,
    /// Whether this is an operation that was applied after reading fewer than R primaries.
    pub missed_read_quorum: bool,
}

/// The outcome of an earlier write, as far as the replicas that answered know.
#[derive(Clone, Debug, PartialEq)]
pub struct OutcomeReply {
    /// Whether the write took effect.
    pub effect: WriteEffect,
    /// Which replicas answered.
    pub acks: Acks,
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryReply {
    /// Whether there is a state.
    pub presence: Presence,
    /// The result, in a format that the plugin defines.
    pub result: Bytes,
    /// When the queried state expires, if it does.
    pub expires_at: Option<Millis>,
    /// A context token that covers everything that the read saw.
    pub context: Bytes,
    /// `Unresolved` if some of the key's operands are missing from the queried state.
    pub resolution: Resolution,
    /// Which replicas answered.
    pub acks: Acks,
}

impl QueryReply {
    /// Returns the reply as an item of a scan or watch, whose value is the result. That is no stored version, so it
    /// has no dots and no timestamp.
    pub(crate) fn into_item(self) -> GetReply {
        let QueryReply { presence, result, expires_at, context, resolution, acks: _ } = self;
        let mut siblings = Vec::new();
        if presence == Presence::Found {
            siblings
                .push(SiblingView { expires_at, ..SiblingView::of(result, Vec::new(), Default::default()) });
        }
        GetReply { presence, siblings, context, resolution, acks: Acks::default() }
    }
}

/// What a scan returns for each key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Show {
    /// Only the key.
    #[default]
    Keys,
    /// The key and its values. A page ends with the value that exceeds `bytes_max`.
    Values {
        /// The size limit of the page's values, from 1 to [`SCAN_BYTES_MAX`].
        bytes_max: u32,
    },
    /// No keys, only their counts. The scan's `limit` is ignored.
    Counts,
    /// Like `Counts`, but from the counters that one replica maintains on its write path. Fast but
    /// approximate.
    KeptCounts,
    /// Only the keys that have conflicting versions, in [`ScanReply::conflicts`]. No values are read.
    Conflicts,
    /// The digest of each key's state, in [`ScanReply::states`].
    Digests,
    /// Like `Digests`, with the encoded states. A page ends with the state that exceeds `bytes_max`.
    States {
        /// The size limit of the page's states, from 1 to [`SCAN_BYTES_MAX`].
        bytes_max: u32,
    },
}

impl Show {
    /// Returns the size limit of a page's values, or `None` if no values are read.
    pub fn bytes_max(self) -> Option<u32> {
        match self {
            Show::Values { bytes_max } | Show::States { bytes_max } => Some(bytes_max),
            _ => None,
        }
    }
}

/// Statistics of a set of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of live keys.
    pub keys: u64,
    /// The number of versions. A key with a conflict has several. In a lattice, the joined state and each
    /// unjoined operand count as one each.
    pub versions: u64,
    /// The uncompressed size of the values on one replica.
    pub value_bytes: u64,
    /// The number of keys with more than one version.
    pub conflicts: u64,
    /// When the oldest conflict arose, which is the timestamp of its second version.
    pub oldest_conflict: Option<Millis>,
    /// Whether the counts are approximate: they come from one replica, expired values count until they are
    /// collected, and the oldest conflict may be more recent than reported.
    pub is_approximate: bool,
}

/// One page of a scan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScanReply {
    /// The keys, each as of some point after the request. No key appears twice in a scan.
    pub pieces: Vec<Piece>,
    /// The keys, instead of `pieces`, for [`Show::Conflicts`].
    pub conflicts: Vec<OpenConflict>,
    /// The keys, instead of `pieces`, for [`Show::Digests`] and [`Show::States`].
    pub states: Vec<KeyExport>,
    /// The page token for the next page, or `None` at the end. A short or empty page may still have a
    /// successor.
    pub next: Option<Bytes>,
    /// The counts, if they were requested.
    pub counts: Counts,
    /// For a partition scan, the range of sort keys that the page covers. Keys in that range that are not
    /// listed have no value.
    pub sort: SortRange,
}

impl ScanReply {
    /// Returns the page's keys as individual items.
    pub fn items(&self) -> Vec<Item> {
        let mut items = Vec::new();
        for piece in &self.pieces {
            match piece {
                Piece::Item(item) => items.push(item.clone()),
                Piece::Values(values) => values.for_each(|lone| items.push(values.item(lone))),
            }
        }
        items
    }
}

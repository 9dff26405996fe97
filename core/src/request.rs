//! What clients ask of the cluster and what they are told: already decoded, not yet judged.
//!
//! In: typed requests from the gRPC shell (or from another node that forwarded them). Out: typed
//! outcomes, each problem a decision for the caller. Absent: wire formats and gRPC codes.

mod items;

use crate::catalog::MissingRight;
use crate::id::{Dot, KeyspaceId, Millis, NodeId, PluginHash, RequestId};
use crate::key::SortRange;
use crate::moment::Moment;
use crate::record::Durability;
use crate::version::context::{BadToken, CONTEXT_BYTES_MAX, Context, Sealer};
use bytes::Bytes;

pub use crate::limits::{KEY_BYTES_MAX, MERGED_BYTES_MAX, VALUE_BYTES_MAX};
pub use items::{Item, LoneValue, LoneValues, Piece};

/// Longest content type in bytes.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Most contexts that a read may say it is to cover.
pub const AT_LEAST_MAX: usize = 8;
/// Most keys of one page of a scan.
pub const SCAN_KEYS_MAX: u32 = 4_096;
/// Most segments of a scan: one for each slot.
pub const SCAN_SEGMENTS_MAX: u32 = 1 << 16;
/// Most bytes of values in one page of a scan; the last value may go beyond.
pub const SCAN_BYTES_MAX: u32 = 2 << 20;
/// What a page of a scan may come to with all that is said of its keys, so that clients take it in one message.
pub const SCAN_PAGE_BYTES_MAX: usize = 3 << 20;
/// Largest operation or query path in bytes.
pub const OPERATION_BYTES_MAX: usize = 64 << 10;

/// How many replicas must answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// The keyspace's own R or W.
    #[default]
    Keyspace,
    /// One.
    One,
    /// A majority of N.
    Quorum,
    /// All N.
    All,
    /// This many; 1 to N.
    Count(u32),
}

/// Whether stand-ins may answer for replicas that cannot be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sloppiness {
    /// As the keyspace says.
    #[default]
    Keyspace,
    /// Only the key's own replicas count.
    Strict,
    /// Stand-ins count, and the reply says so.
    Sloppy,
}

/// One request of a client about one key.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Name of the keyspace.
    pub keyspace: String,
    /// 1 to [`KEY_BYTES_MAX`] bytes, and what divides them ([`crate::key`]). Of a scan: a partition key, or none for all of the keyspace.
    pub key: Bytes,
    /// R or W for this request.
    pub level: Level,
    /// Whether stand-ins count for this request.
    pub sloppiness: Sloppiness,
    /// Absent: the node's default.
    pub timeout_ms: Option<u64>,
    /// By the time of the node that it is sent to: from then on nobody waits for it. Absent: never.
    pub until: Option<Moment>,
    /// Of a write that was sent before: how long ago that was first. A register's write is stamped as of then.
    pub retry_of_ms_ago: Option<u64>,
    /// What to do.
    pub operation: Operation,
}

/// What to do with a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Read it.
    Get {
        /// Settled by the policy, or every sibling.
        want: Want,
        /// What the client had seen: what is shown is at least that. At most [`AT_LEAST_MAX`] contexts.
        at_least: Vec<Bytes>,
    },
    /// Store a value (in a lattice keyspace: join it in).
    Put {
        /// At most [`VALUE_BYTES_MAX`] bytes.
        value: Bytes,
        /// Shown to readers and plugins.
        content_type: Option<Bytes>,
        /// What the client had seen.
        basis: Basis,
        /// Repeated with each retry.
        request_id: RequestId,
        /// Gone after so long; 0: never; None: as the keyspace says. Not in lattice keyspaces.
        ttl_ms: Option<u64>,
    },
    /// Delete what the client had seen.
    Delete {
        /// What the client had seen.
        basis: Basis,
        /// Repeated with each retry.
        request_id: RequestId,
    },
    /// An operation of a replicated type.
    Apply {
        /// In the plugin's own language.
        op: Bytes,
        /// What the client had seen: its coordinator holds at least that, and the plugin is told. Absent: nothing is said.
        context: Option<Bytes>,
        /// Also the operation's id within the state.
        request_id: RequestId,
    },
    /// A projection of a replicated type's state.
    Query {
        /// In the plugin's own language.
        path: Bytes,
        /// What the client had seen: the state that is asked is at least that. At most [`AT_LEAST_MAX`] contexts.
        at_least: Vec<Bytes>,
    },
    /// Keys and what they hold, a page at a time: of a partition in the order of their sort keys, of a keyspace partition after partition.
    Scan(Scan),
    /// What became of an earlier write of the key.
    GetOutcome(WriteId),
}

/// Names a write of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteId {
    /// By what its client called it. Not in lattice keyspaces.
    Request(RequestId),
    /// By what its coordinator called it.
    Dot(Dot),
}

/// One of several equal parts of the ring, so that a keyspace can be scanned in parallel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Counted from 0.
    pub index: u32,
    /// 1 to [`SCAN_SEGMENTS_MAX`].
    pub count: u32,
}

impl Default for Segment {
    /// The whole ring.
    fn default() -> Segment {
        Segment { index: 0, count: 1 }
    }
}

/// Which keys are wanted, and what of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scan {
    /// Of a partition: which sort keys.
    pub sort: SortRange,
    /// Of a partition: the last one first.
    pub backwards: bool,
    /// Of a keyspace: which part of it.
    pub segment: Segment,
    /// So many keys; at most [`SCAN_KEYS_MAX`].
    pub limit: u32,
    /// What of each key.
    pub show: Show,
    /// The reader wants nothing but the value of a key that has one: see [`LoneValues::bare`].
    pub is_bare: bool,
    /// Where the page before it ended, as that one said. None: the first page.
    pub page: Option<Bytes>,
}

impl Operation {
    /// Whether it changes the key.
    pub fn is_write(&self) -> bool {
        matches!(self, Operation::Put { .. } | Operation::Delete { .. } | Operation::Apply { .. })
    }

    /// Whether nodes of the earlier release do not know what it asks.
    pub fn is_new(&self) -> bool {
        match self {
            Operation::Put { basis, .. } | Operation::Delete { basis, .. } => basis.is_condition(),
            Operation::Get { at_least, .. } => !at_least.is_empty(),
            // One context it knows.
            Operation::Query { at_least, .. } => at_least.len() > 1,
            Operation::Apply { .. } => false,
            Operation::Scan(_) | Operation::GetOutcome(_) => true,
        }
    }

    /// Whether it brings something to keep, for which a full disk has no room.
    pub fn brings_value(&self) -> bool {
        matches!(self, Operation::Put { .. } | Operation::Apply { .. })
    }
}

/// What a get answers with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// The policy's view.
    Resolved,
    /// All siblings; no plugin is called.
    Siblings,
}

/// What a write is based on.
#[derive(Clone, Debug, PartialEq)]
pub enum Basis {
    /// The token of an earlier read or write of this key.
    Context(Bytes),
    /// The same, and the write is refused if R replicas hold anything that the token does not cover. Not in lattice keyspaces.
    Unchanged(Bytes),
    /// That the key has no value: a put is refused if R replicas hold one. Not in lattice keyspaces.
    Absent,
    /// Deliberately nothing.
    Blind,
    /// Not said: refused where the policy needs to know.
    Unsaid,
}

impl Basis {
    /// Whether the write is carried out only if something holds of its key.
    pub fn is_condition(&self) -> bool {
        matches!(self, Basis::Unchanged(_) | Basis::Absent)
    }
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Of a get.
    Got(GetReply),
    /// Of a put, delete or apply.
    Wrote(WriteReply),
    /// Of a query.
    Queried(QueryReply),
    /// Of a scan.
    Scanned(ScanReply),
    /// Of a question about an earlier write.
    LookedUp(OutcomeReply),
    /// Of any.
    Failed(Problem),
}

impl Outcome {
    /// Of a request of one key: which replicas answered.
    pub(crate) fn acks_mut(&mut self) -> Option<&mut Acks> {
        match self {
            Outcome::Got(GetReply { acks, .. })
            | Outcome::Wrote(WriteReply { acks, .. })
            | Outcome::Queried(QueryReply { acks, .. })
            | Outcome::LookedUp(OutcomeReply { acks, .. })
            | Outcome::Failed(Problem::Uncertain { acks, .. }) => Some(acks),
            Outcome::Scanned(_) | Outcome::Failed(_) => None,
        }
    }

    /// About how many bytes it takes.
    pub fn size_bytes(&self) -> usize {
        512 + match self {
            Outcome::Got(reply) => reply.size_bytes(),
            Outcome::Wrote(reply) => reply.context.len(),
            Outcome::Queried(reply) => reply.context.len() + reply.result.len(),
            Outcome::Scanned(reply) => reply.pieces.iter().map(Piece::size_bytes).sum(),
            Outcome::LookedUp(_) | Outcome::Failed(_) => 0,
        }
    }
}

/// Which replicas answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acks {
    /// Distinct nodes, in the order in which they answered.
    pub replicas: Vec<NodeId>,
    /// How many were asked for.
    pub needed: u32,
    /// Those of them that stand in for others, or are being refilled: with any of them R + W > N proves nothing.
    pub stand_ins: Vec<NodeId>,
    /// Said by the node that the client has asked; no message between nodes carries it.
    pub thin: Option<Thin>,
}

/// A key has fewer copies than its keyspace wants, because so few members hold keys (E35).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thin {
    /// Its primaries.
    pub copies: u8,
    /// N of its keyspace.
    pub wanted: u8,
}

impl Acks {
    /// Whether R + W > N proves nothing.
    pub fn is_sloppy(&self) -> bool {
        !self.stand_ins.is_empty()
    }
}

/// Whether there is a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Never written, as far as the replicas that answered know.
    NotFound,
    /// At least one value.
    Found,
    /// Deleted; the context covers the delete.
    Deleted,
}

/// What a get found.
#[derive(Clone, Debug, PartialEq)]
pub struct GetReply {
    /// Whether there is a value.
    pub presence: Presence,
    /// One where settled, several where siblings are shown, in dot order.
    pub siblings: Vec<SiblingView>,
    /// Covers everything that was seen, shown or not.
    pub context: Bytes,
    /// What became of the conflict.
    pub resolution: Resolution,
    /// Which replicas answered.
    pub acks: Acks,
}

impl GetReply {
    /// About how many bytes it takes.
    pub fn size_bytes(&self) -> usize {
        let sibling = |sibling: &SiblingView| {
            let content = sibling.content.as_ref().map_or(0, Bytes::len);
            let merged_from = sibling.receipt.as_ref().map_or(0, |receipt| receipt.merged_from.len());
            content
                + sibling.content_type.as_ref().map_or(0, Bytes::len)
                + 20 * (sibling.dots.len() + merged_from)
                + 64
        };
        self.context.len() + self.siblings.iter().map(sibling).sum::<usize>()
    }
}

/// One version as it is shown.
#[derive(Clone, Debug, PartialEq)]
pub struct SiblingView {
    /// None: a concurrent delete.
    pub content: Option<Bytes>,
    /// Every write that put these bytes, in order.
    pub dots: Vec<Dot>,
    /// When, by the coordinator's hybrid clock; as data.
    pub stamp: crate::version::Stamp,
    /// As the writer gave it.
    pub content_type: Option<Bytes>,
    /// Set where it is a stored resolution.
    pub receipt: Option<crate::version::Receipt>,
    /// When it will be gone, if it will; of byte-equal ones the last.
    pub expires_at: Option<Millis>,
    /// An operand of a lattice that is joined with nothing: why.
    pub apart: Option<String>,
    /// Where it is apart: covers it alone, so that a delete with it removes it and nothing else. Otherwise empty.
    pub context: Bytes,
}

impl SiblingView {
    /// A value without a content type, a receipt or an expiry.
    pub(crate) fn of(value: Bytes, dots: Vec<Dot>, stamp: crate::version::Stamp) -> SiblingView {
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

/// What became of a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// One version.
    NoneNeeded,
    /// The policy keeps siblings, or the client asked for them.
    Siblings,
    /// By this plugin.
    Resolved {
        /// Which module.
        plugin: PluginHash,
        /// Under which policy epoch.
        epoch: u64,
    },
    /// The siblings stay (R7).
    Unresolved {
        /// Why, for people.
        reason: String,
        /// Which module was asked.
        plugin: PluginHash,
        /// Under which policy epoch.
        epoch: u64,
    },
}

/// What a write did.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteReply {
    /// The write's own dot.
    pub dot: Dot,
    /// Covers the write and what it saw.
    pub context: Bytes,
    /// Which replicas hold it durably.
    pub acks: Acks,
    /// Live siblings at the coordinator afterwards; of a lattice its fragments.
    pub siblings: u32,
    /// Why the plugin did not look at the value: it was kept apart. None: it did, or there is none to ask.
    pub unvalidated: Option<String>,
    /// How the replicas of `acks` hold it.
    pub durability: Durability,
}

/// What became of a write, as far as the replicas that answered know.
#[derive(Clone, Debug, PartialEq)]
pub struct OutcomeReply {
    /// Whether the write was carried out.
    pub effect: WriteEffect,
    /// Which replicas answered.
    pub acks: Acks,
}

/// Whether a write was carried out, and as which dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEffect {
    /// The write may never have happened, or come later from another replica, or be forgotten.
    Unknown,
    /// The write is a present version of its key, or a part of the lattice's state.
    Live(Dot),
    /// The write has been replaced or deleted since, or has expired.
    Replaced(Dot),
}

/// What a query found.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryReply {
    /// Whether there is a state.
    pub presence: Presence,
    /// In the plugin's own language.
    pub result: Bytes,
    /// Covers what was seen.
    pub context: Bytes,
    /// Unresolved where operands of the key are not in the state that was asked.
    pub resolution: Resolution,
    /// Which replicas answered.
    pub acks: Acks,
}

/// What a scan shows of each key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Show {
    /// That it is there.
    #[default]
    Keys,
    /// What it holds. A page ends with the value that passes so many bytes, at most [`SCAN_BYTES_MAX`].
    Values {
        /// 1 at least.
        bytes_max: u32,
    },
    /// Nothing: a page says only how many there are. The scan's `limit` does not matter.
    Counts,
    /// As `Counts`, by what the write path of one replica has kept: at once, and approximate.
    KeptCounts,
}

/// What some keys come to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Keys that hold something.
    pub keys: u64,
    /// Their versions: more than one where there is a conflict. Of a lattice: what is joined counts once, and each operand that is not.
    pub versions: u64,
    /// Bytes of their values, before compression, of one replica.
    pub value_bytes: u64,
    /// Keys of more than one version.
    pub conflicts: u64,
    /// When the oldest of these conflicts arose: with the second version, by the clock of whoever wrote that.
    pub oldest_conflict: Option<Millis>,
    /// They are one replica's, what has expired counts until it is collected, and the oldest conflict may be younger.
    pub is_approximate: bool,
}

/// Some keys of a keyspace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScanReply {
    /// Each key as it was found at some moment since the question, none twice in a whole scan.
    pub pieces: Vec<Piece>,
    /// Where the next page begins; None: there are no more. There may be more though this page is short, or empty.
    pub next: Option<Bytes>,
    /// Where they were to be counted.
    pub counts: Counts,
    /// Of a partition: the sort keys that the page stands for. One among them that is not shown holds nothing.
    pub sort: SortRange,
}

impl ScanReply {
    /// The keys one by one.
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

/// Why a request failed. Nothing was stored unless it says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Nothing was written or read.
    #[error(
        "{needed} replicas are needed and {reachable} can be reached{}; lower the level or wait",
        being_refilled(*refilling)
    )]
    NotEnoughReplicas {
        /// Asked for.
        needed: u32,
        /// Can be reached now, or answered in time.
        reachable: u32,
        /// Of the others, those that answered and do not count: their disk was replaced, and they are being refilled.
        refilling: u32,
    },
    /// The write may or may not become visible.
    #[error("the write is durable on {} of {} replicas as far as is known; retry with the same request id", acks.replicas.len(), acks.needed)]
    Uncertain {
        /// Its dot if it does; None if another node was coordinating it.
        dot: Option<Dot>,
        /// Covers the write: a read that is to show at least this finds out whether it has become visible. Empty without a dot.
        context: Bytes,
        /// Who has it for certain.
        acks: Acks,
    },
    /// Too many siblings, or too many bytes in them, for a put that replaces none, or too few, of them (R12).
    #[error(
        "the key has {siblings} siblings of {size_bytes} bytes together, {limit} and {limit_bytes} are the limits; \
         read them, and put one value with the context of that read, or with the one that came with this"
    )]
    SiblingLimit {
        /// Now.
        siblings: u32,
        /// The keyspace's limit.
        limit: u32,
        /// Of these, and of what was to be put.
        size_bytes: u64,
        /// The limit.
        limit_bytes: u64,
        /// Covers all of them.
        context: Bytes,
    },
    /// A lattice's key holds too much that is not joined for another put or operation (R12).
    #[error(
        "the key holds {operands} operands of {size_bytes} bytes that are not joined, the limits are {operands_max} and {size_bytes_max}; \
         get --siblings says why; put again once the plugin has joined them, or delete them with the context that came with this"
    )]
    OperandLimit {
        /// Now.
        operands: u32,
        /// The keyspace's `siblings_max`.
        operands_max: u32,
        /// With the put.
        size_bytes: u64,
        /// [`crate::limits::CLIENT_STATE_BYTES_MAX`].
        size_bytes_max: u64,
        /// Covers all of them.
        context: Bytes,
    },
    /// The key is not as the condition of the write says; nothing was done.
    #[error(
        "the key has changed, or has a value, against the condition of the write; nothing was done; read the key again"
    )]
    Changed {
        /// Covers what was found.
        context: Bytes,
    },
    /// No state that covers the context could be reached in time; nothing was done.
    #[error(
        "no replica within reach holds all that the context covers; nothing was done; try again, or read the key anew"
    )]
    Stale {
        /// Of each run of writes that is missing the last one, 16 at most.
        missing: Vec<Dot>,
    },
    /// Longer or larger than allowed.
    #[error("{what} has {size_bytes} bytes, the limit is {limit_bytes}")]
    TooLarge {
        /// `key`, `value`, `context`, …
        what: &'static str,
        /// As it came.
        size_bytes: u64,
        /// At most.
        limit_bytes: u64,
    },
    /// The keyspace's plugin refused the value or operation.
    #[error("the keyspace's plugin refuses this ({kind}): {reason}")]
    InvalidValue {
        /// The plugin's word.
        kind: String,
        /// The plugin's message.
        reason: String,
    },
    /// The policy needs to know what the write is based on.
    #[error("send the context of your last read or write of this key, or say blind")]
    ContextRequired,
    /// The token does not decode, or its seal is not of this key and cluster.
    #[error("{}", if *.forged { "the context was changed on its way, or is of another key or cluster; read the key again" } else { "the context is malformed; send it as it came" })]
    InvalidContext {
        /// Decodes, but the seal does not match.
        forged: bool,
    },
    /// A context or page token names a later sealing key than this node has; nothing was done.
    #[error(
        "this node does not know the key that has sealed the token; nothing was done; ask another node, and read anew if none knows it"
    )]
    UnknownSeal,
    /// Whoever asks may not do this; nothing was done.
    #[error(transparent)]
    MissingRight(#[from] MissingRight),
    /// No such keyspace on this node.
    #[error("there is no keyspace {keyspace:?}; create it, or restore it if it was dropped")]
    UnknownKeyspace {
        /// As asked.
        keyspace: String,
    },
    /// Shed; nothing was done.
    #[error("overloaded; retry in {retry_after_ms} ms")]
    Overloaded {
        /// When to come back.
        retry_after_ms: u32,
    },
    /// The disk of the node is full; nothing was done. Deletes are taken.
    #[error(
        "the disk at node {node:?} is full, only deletes are taken there; nothing was done; ask another node, or make room"
    )]
    DiskFull {
        /// Whose.
        node: String,
    },
    /// Another request came with this id, for this key; nothing was done.
    #[error(
        "the request id was used for another request of this key; nothing was done; draw a new id for each request"
    )]
    RequestIdReused,
    /// Whoever asked has given it up, or would have by the time of an earlier boot; nothing was done.
    #[error(
        "the write came too late, or may have waited past its timeout while this node was paused; nothing was done; send it again, with a new `until` if it had one"
    )]
    Late,
    /// More is asked of this key than its keyspace's `key_rate_max` allows; nothing was done.
    #[error("the key is asked for more than {limit_per_s} times a second; retry in {retry_after_ms} ms")]
    KeyTooHot {
        /// The keyspace's limit.
        limit_per_s: u32,
        /// When to come back.
        retry_after_ms: u32,
    },
    /// A field that cannot be.
    #[error("{field}: {reason}")]
    InvalidArgument {
        /// Which.
        field: &'static str,
        /// Why.
        reason: String,
    },
    /// A plugin's answer was needed and there is none (R7); nothing was written.
    #[error("the plugin gave no answer: {reason}")]
    Unresolved {
        /// Why, for people.
        reason: String,
    },
    /// The clock of the node is off the majority's, and would order the write, or end it (R15); nothing was done.
    #[error(
        "the clock of node {node:?} is {} ms {} the majority's, so it takes no writes that a clock orders or ends; nothing was done; ask another node, and set its clock right",
        .ahead_ms.unsigned_abs(), if *.ahead_ms < 0 { "behind" } else { "ahead of" }
    )]
    ClockSkew {
        /// Whose.
        node: String,
        /// Negative: behind.
        ahead_ms: i64,
    },
    /// An operator is about to stop the node; nothing was done.
    #[error(
        "node {node:?} takes no more requests, it is about to be stopped; nothing was done; ask another node"
    )]
    NotServing {
        /// Which.
        node: String,
    },
    /// This node cannot read or write its disk.
    #[error("storage failed: {reason}")]
    Storage {
        /// Why, for people.
        reason: String,
    },
}

fn being_refilled(replicas: u32) -> String {
    match replicas {
        0 => String::new(),
        _ => {
            format!(", {replicas} more are being refilled after their disk was replaced and do not count yet")
        }
    }
}

impl Sealer {
    /// What a client's token says, if the token is one of this key; otherwise what the client is told.
    pub fn open(&self, keyspace: KeyspaceId, key: &[u8], token: &Bytes) -> Result<Context, Problem> {
        self.unseal(keyspace, key, token).map_err(|bad| match bad {
            BadToken::TooLong => Problem::TooLarge {
                what: "context",
                size_bytes: token.len() as u64,
                limit_bytes: CONTEXT_BYTES_MAX as u64,
            },
            BadToken::Malformed => Problem::InvalidContext { forged: false },
            BadToken::Forged => Problem::InvalidContext { forged: true },
            BadToken::UnknownSeal => Problem::UnknownSeal,
        })
    }
}

//! The variants of [`Error`] and their fields.

use crate::{context::Context, entry::Entry, uncertain::Uncertain};
use merganser_primitives::id::Dot;
use std::time::Duration;

/// Why a request failed. Only [`Error::Uncertain`], [`Error::UncertainChange`] and [`Error::UnconfirmedChange`]
/// mean that a write may have taken effect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// No node responded. If `sent` is true, a node may still have received the request.
    Unavailable {
        /// The last node tried. Empty if the client has held the request back.
        node: String,
        /// Why the attempt at that node failed.
        reason: String,
        /// Whether the request may have left this process.
        sent: bool,
    },
    /// Fewer replicas are reachable than the quorum requires. Nothing was changed.
    NotEnoughReplicas {
        /// The number of replicas that the quorum requires.
        needed: u32,
        /// The number of replicas that the coordinator could reach.
        reachable: u32,
        /// The number of additional replicas that responded but do not count, because their replaced disks
        /// are being rebuilt.
        #[doc(alias = "rebuilding")]
        refilling: u32,
    },
    /// The write may or may not take effect. See [`Uncertain`] for how to retry it or check its outcome.
    Uncertain(Box<Uncertain>),
    /// An administrative change could not reach a majority of the voters. Nothing was changed.
    NoMajority {
        /// The number of voters required: a majority, or all of them for a cluster's first change.
        needed: u32,
        /// The number of voters that agreed or could have agreed.
        reachable: u32,
    },
    /// An administrative change may or may not take effect.
    UncertainChange {
        /// The id to pass to [`crate::Admin::change_applied`]. `None` if the node did not respond.
        change: Option<String>,
    },
    /// A drop or truncation has begun, but members that still accept writes to the old keyspace have not learned of it.
    UnconfirmedChange {
        /// The change's id.
        change: String,
        /// The node's explanation, which names those members.
        reason: String,
    },
    /// The key's siblings exceed the limit on their number or total size, and the put does not replace enough
    /// of them.
    SiblingLimit {
        /// The number of siblings that the key has.
        siblings: u32,
        /// The number of siblings at which blind puts are rejected.
        limit: u32,
        /// The total size that the siblings would have after this put.
        size_bytes: u64,
        /// The limit on the total size of the siblings.
        limit_bytes: u64,
        /// A context that covers all the siblings.
        context: Context,
    },
    /// A lattice key has too many operands, or too many bytes in operands, that its plugin has not merged.
    OperandLimit {
        /// The number of unmerged operands.
        operands: u32,
        /// The limit on the number of unmerged operands.
        operands_max: u32,
        /// The total size of the operands, including this put.
        size_bytes: u64,
        /// The limit on the total size of the operands.
        size_bytes_max: u64,
        /// A context that covers all the operands.
        context: Context,
    },
    /// The condition of a conditional write was not met. Nothing was changed.
    Changed {
        /// A context that covers the versions found. A write with it replaces them without having read them.
        context: Context,
    },
    /// No reachable replica has all the writes that a context or session covers. Nothing was changed.
    Stale {
        /// The last dot of each missing run of writes; at most 16.
        missing: Vec<Dot>,
        /// For a get, the entry without the missing writes. `None` if that could not be read in time either.
        found: Option<Box<Entry>>,
    },
    /// A key, value or reply exceeds its size limit.
    TooLarge {
        /// What is too large, such as `key`, `value` or `reply`.
        what: String,
        /// The actual size.
        size_bytes: u64,
        /// The size limit.
        limit_bytes: u64,
    },
    /// The keyspace's plugin rejected the value or operation.
    InvalidValue {
        /// The kind of error, as reported by the plugin.
        kind: String,
        /// The plugin's error message.
        reason: String,
    },
    /// A put or delete has no context and is not marked as blind.
    ContextRequired,
    /// The node no longer has the value that a patch is based on; see [`Context::with_base`]. Nothing was changed.
    BaseNeeded,
    /// The context was not issued by this cluster for this key.
    InvalidContext {
        /// True if the signature does not match; false if the context is malformed.
        forged: bool,
    },
    /// A context or page token was signed with a key that the contacted nodes do not know yet. Nothing was
    /// changed.
    #[doc(alias = "UnknownSigningKey")]
    UnknownSeal,
    /// The keyspace does not exist.
    UnknownKeyspace {
        /// The name of the keyspace.
        keyspace: String,
    },
    /// The cluster has no datacenter of the name given to [`crate::Builder::local_datacenter`].
    UnknownDatacenter {
        /// The name that was given.
        datacenter: String,
        /// The names of the cluster's datacenters.
        known: Vec<String>,
    },
    /// The node is overloaded.
    Overloaded {
        /// How long to wait before retrying.
        retry_after: Duration,
    },
    /// A node's disk is full, so it accepts only deletes. Nothing was changed.
    DiskFull {
        /// The name of the node.
        node: String,
    },
    /// Requests for this key exceed the keyspace's per-key rate limit at one node.
    KeyTooHot {
        /// How long to wait before retrying.
        retry_after: Duration,
    },
    /// The write reached the node after its deadline, or its deadline refers to an earlier boot of the node.
    /// Nothing was changed.
    Late,
    /// The request id was already used for a different request on this key. Nothing was changed.
    RequestIdReused,
    /// The request is invalid.
    InvalidArgument {
        /// The name of the invalid field.
        field: String,
        /// Why the field is invalid.
        reason: String,
    },
    /// A single value was required, but the key has unresolved siblings.
    Unresolved {
        /// Why the siblings are unresolved.
        reason: String,
    },
    /// A node's clock is skewed relative to the other nodes, so it rejects `lww` writes and writes with a
    /// TTL. Nothing was changed.
    ClockSkew {
        /// The name of the node.
        node: String,
        /// How far the node's clock is ahead. Negative if it is behind.
        ahead_ms: i64,
    },
    /// A node is drained for shutdown and no longer accepts requests. Nothing was changed.
    NotServing {
        /// The name of the node.
        node: String,
    },
    /// The caller is not authenticated or lacks a required right. Nothing was changed.
    MissingRight {
        /// The authenticated user. Empty if the caller is not authenticated.
        principal: String,
        /// The required right, such as `read`, `write` or `admin`. Empty if any authenticated user is
        /// allowed.
        right: String,
        /// The keyspace that the right applies to. Empty if the right is cluster-wide or no keyspace is
        /// named.
        keyspace: String,
        /// The node's error message.
        reason: String,
    },
    /// An object with this name already exists.
    AlreadyExists {
        /// The node's error message, which names the object.
        what: String,
    },
    /// No object with this name exists.
    NotFound {
        /// The node's error message, which names the object.
        what: String,
    },
    /// A concurrent administrative change was applied first. Nothing was changed.
    Conflict {
        /// The node's error message.
        what: String,
        /// The current revision. Empty if the object kept changing.
        revision: String,
    },
    /// A cluster-wide limit has been reached.
    LimitReached {
        /// What is limited.
        what: String,
        /// The limit.
        limit: u64,
        /// For the plugin limit: some plugins that no keyspace uses, in a form accepted for removal.
        unused: Vec<String>,
    },
    /// The request is not allowed in the cluster's current state.
    Refused {
        /// Why the request was refused.
        reason: String,
    },
    /// The node had an internal error, or sent a reply that this client does not understand.
    Server {
        /// The gRPC code.
        code: u32,
        /// The error message.
        reason: String,
    },
}

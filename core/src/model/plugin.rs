//! Plugin calls and their results, as plain data that mirrors `plugin-sdk/wit/plugin.wit`.
//!
//! Calls leave the node as effects, and results return as events. The server runs the Wasm, enforces its
//! limits and caches compiled modules.

use crate::base::id::{ActorId, Dot};
use crate::model::version::{DotSet, Stamp};
use bytes::Bytes;

/// The largest module that can be uploaded, sent between peers or compiled.
pub const MODULE_BYTES_MAX: u64 = 8 << 20;

/// The interface that a module implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum World {
    /// Any deterministic function of a sibling set.
    Resolver,
    /// A join semilattice.
    Lattice,
    /// A lattice with operations and queries.
    ReplicatedType,
    /// A resolver that merges two siblings with their common ancestor.
    ThreeWay,
}

impl World {
    /// Returns whether plugins of this world serve the `resolver` policy. The others serve `lattice`.
    pub fn resolves(self) -> bool {
        matches!(self, World::Resolver | World::ThreeWay)
    }
}

/// The common ancestor of the two sides of a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    /// Both sides descend from this value, and from no later one.
    Value {
        /// The value.
        value: Bytes,
        /// Its content type, if known.
        content_type: Option<Bytes>,
    },
    /// Both sides descend from several concurrent values, whose merge is the base. `three_way::fold` computes it,
    /// so a plugin never gets this variant.
    Merged {
        /// Two or more values.
        siblings: Vec<PluginSibling>,
        /// The base for merging in each value after the first.
        bases: Vec<Base>,
    },
    /// The only base of a conflict whose versions are joined by replaying steps. `three_way::fold` merges these
    /// values instead of the versions, so a plugin never gets this variant.
    Replay {
        /// One of the versions, followed by the value after each step.
        siblings: Vec<PluginSibling>,
        /// The value before each step.
        bases: Vec<Base>,
        /// Whether a step may contain a change that no client made. The conflict log keeps only the resulting report.
        is_guess: bool,
    },
    /// Both sides started from nothing.
    None,
    /// The ancestor is not known.
    Lost,
}

impl Base {
    /// Returns whether this base, or one that it is made from, is lost.
    pub fn is_lost(&self) -> bool {
        match self {
            Base::Merged { bases, .. } | Base::Replay { bases, .. } => bases.iter().any(Base::is_lost),
            other => *other == Base::Lost,
        }
    }

    /// Returns the total size of the values in it.
    pub fn size_bytes(&self) -> usize {
        match self {
            Base::Value { value, .. } => value.len(),
            Base::Merged { siblings, bases } | Base::Replay { siblings, bases, .. } => {
                let values = siblings.iter().filter_map(|sibling| sibling.content.as_ref());
                values.map(Bytes::len).chain(bases.iter().map(Base::size_bytes)).sum()
            }
            Base::None | Base::Lost => 0,
        }
    }
}

/// The maximum number of paths in each list of a [`MergeReport`].
pub const REPORT_PATHS_MAX: usize = 64;

/// Where the sides of a three-way merge changed the same part of a value. An empty path means the whole value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergeReport {
    /// One side's change is not in the result.
    pub discarded: Vec<String>,
    /// Both sides made the same change, and the result has it once.
    pub coincided: Vec<String>,
    /// Whether the plugin does not report, or a join had to guess a base.
    pub is_unknown: bool,
}

impl MergeReport {
    /// Returns the report for a plugin that gives none.
    pub fn unknown() -> MergeReport {
        MergeReport { is_unknown: true, ..MergeReport::default() }
    }

    /// Returns whether the result may lack a change.
    pub fn may_have_discarded(&self) -> bool {
        self.is_unknown || !self.discarded.is_empty()
    }

    /// Returns the total size of the paths.
    pub fn size_bytes(&self) -> usize {
        self.discarded.iter().chain(&self.coincided).map(String::len).sum()
    }

    /// Adds the report of another call, as far as its paths fit.
    pub(crate) fn add(&mut self, other: MergeReport) {
        self.is_unknown |= other.is_unknown;
        for (own, paths) in [(&mut self.discarded, other.discarded), (&mut self.coincided, other.coincided)] {
            for path in paths {
                if own.len() < REPORT_PATHS_MAX && !own.contains(&path) {
                    own.push(path);
                }
            }
        }
    }
}

/// The format of a patch of a JSON document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchFormat {
    /// JSON Merge Patch (RFC 7396).
    MergePatch,
    /// JSON Patch (RFC 6902).
    JsonPatch,
}

/// What a coordinator knows of the current value of a key that is being patched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CurrentValue {
    /// The value, if the key has one.
    Known(Option<Bytes>),
    /// The coordinator lacks writes that the client has seen. A patch with tests is answered with `Unresolved`.
    Unknown,
}

/// The longest report of a law check that the catalog keeps.
pub const LAW_REPORT_BYTES_MAX: usize = 4 << 10;

/// The result of checking a module against the plugin laws when it was uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LawCheck {
    /// Whether the module obeys the binding laws.
    pub outcome: LawOutcome,
    /// The report for people, whose first line is a summary. At most [`LAW_REPORT_BYTES_MAX`] bytes are kept.
    pub report: String,
}

impl LawCheck {
    /// Returns whether the check passed or failed, so that repeating it would add nothing.
    pub fn is_decided(&self) -> bool {
        self.outcome != LawOutcome::Incomplete
    }
}

/// The outcome of a [`LawCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LawOutcome {
    /// All laws were tried, and no binding one is broken.
    Passed,
    /// No binding law was found broken, but some could not be tried.
    Incomplete,
    /// A binding law is broken, so the module is attached only if an operator insists.
    Failed,
    /// The module loses data, and does not declare that. It is treated as failed, except that a keyspace which had it
    /// can be restored from a backup.
    Lossy,
}

/// A module's self-description, obtained when it is loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginFacts {
    /// The interface that the module implements.
    pub world: World,
    /// The name that the module declares.
    pub name: String,
    /// The version that the module declares.
    pub version: String,
    /// A one-line description.
    pub summary: String,
    /// The size of the uploaded module.
    pub size_bytes: u64,
    /// Whether the module has a size check, which a put of any length may fail.
    pub checks_size: bool,
}

/// The key that a plugin call is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    /// The keyspace name.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The keyspace's configuration for the plugin.
    pub config: Bytes,
    /// The keyspace's resource budget for a call. It is not passed to the plugin.
    pub budget: Option<u32>,
}

/// A sibling in the canonical form that a resolver receives (R1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginSibling {
    /// The dots of all siblings with these bytes, in order.
    pub dots: Vec<Dot>,
    /// The write's timestamp, for information only.
    pub stamp: Stamp,
    /// The value, or `None` for a concurrent delete.
    pub content: Option<Bytes>,
    /// The content type that the writer gave.
    pub content_type: Option<Bytes>,
}

/// An operation in the form that a replicated type receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginOperation {
    /// The operation, in a format that the plugin defines.
    pub body: Bytes,
    /// The operation's unique dot.
    pub dot: Dot,
    /// The actor made no other write to this key in `(previous, dot]`. This says nothing about writes before
    /// `previous` (R5).
    pub previous: u64,
    /// The timestamp that the write is stored with.
    pub stamp: Stamp,
    /// The client's id of the operation.
    pub op_id: Bytes,
    /// The dots that the client had seen, or `None` if it sent no context or had seen the whole state.
    pub seen: Option<DotSet>,
    /// The state's dots that `seen` lacks. Empty if `seen` names no write.
    pub unseen: DotSet,
    /// Writes that precede the operation but have not reached this node, such as its client's own.
    pub missing: DotSet,
    /// Whether an earlier attempt of this operation may have been stored, perhaps where this node cannot see it.
    pub is_retry: bool,
    /// Whether the state includes a fresh read of all the key's replicas, so that ids of old operations may go.
    pub may_forget: bool,
}

/// A call to a plugin function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PluginCall {
    /// Checks whether a value may be stored.
    Validate {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The value.
        value: Bytes,
    },
    /// Resolves siblings into one value.
    Resolve {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// Two or more siblings, in dot order.
        siblings: Vec<PluginSibling>,
        /// For a three-way plugin, the base for merging in each sibling after the first (see
        /// [`fold`](crate::model::three_way::fold)). Empty if the keyspace keeps no ancestors.
        bases: Vec<Base>,
    },
    /// Applies a patch, and answers `Value`, `Rejected` or `TooLarge`. The server does this itself, without the
    /// module. It is a call so that parsing a large document does not block the node.
    Patch {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The format of the patch.
        format: PatchFormat,
        /// The document, if the key has one.
        document: Option<Bytes>,
        /// The key's current value, for which the patch's tests must hold too.
        current: CurrentValue,
        /// The patch.
        patch: Bytes,
    },
    /// Computes the least upper bound of lattice states.
    Merge {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// Two or more states.
        states: Vec<Bytes>,
    },
    /// Checks the state that a put would leave. A merge cannot refuse all that is too large, because it must leave
    /// room for replicas that have diverged.
    Fits {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The merge of the put and the key's value.
        state: Bytes,
    },
    /// Applies an operation and returns the new state.
    Apply {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The current state, if any.
        state: Option<Bytes>,
        /// The operation and its causal metadata.
        operation: PluginOperation,
    },
    /// Returns an equivalent state with the contributions of dead actors folded in. These actors never write
    /// again, and all replicas hold the same writes from them.
    Retire {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The state.
        state: Bytes,
        /// The dead actors.
        actors: Vec<ActorId>,
    },
    /// Computes a projection of a state.
    Query {
        /// The key and its keyspace's plugin settings.
        key: KeyInfo,
        /// The state.
        state: Bytes,
        /// The query, in a format that the plugin defines.
        path: Bytes,
    },
}

/// The result of a plugin call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PluginAnswer {
    /// `Validate` or `Fits` accepted the value.
    Valid,
    /// The result of `Merge`, `Apply`, `Retire` or `Query`.
    Value(Bytes),
    /// `Resolve` produced a value.
    Keep {
        /// The value.
        value: Bytes,
        /// The content type. If `None`, the one that all siblings share is used.
        content_type: Option<Bytes>,
        /// What a three-way plugin discarded. `three_way::fold` takes `None` for unknown, and always sets it.
        report: Option<Box<MergeReport>>,
    },
    /// `Resolve` decided that the key is deleted.
    Delete,
    /// `Resolve` declined, and the siblings stay. This is not a failure.
    Unresolved(String),
    /// `Validate`, `Fits`, `Merge`, `Apply`, `Retire` or `Query` rejected its input.
    Rejected {
        /// The error kind that the plugin gave.
        kind: String,
        /// A human-readable explanation.
        message: String,
    },
    /// The result exceeds the size limit for merged values.
    TooLarge {
        /// The size of the result.
        size_bytes: u64,
        /// The limit.
        limit_bytes: u64,
    },
    /// A deterministic failure, which a retry would repeat: a trap, exhausted fuel or memory, or a malformed
    /// result (R7).
    Broke(String),
    /// A failure that does not depend on the input, such as overload, a timeout, or a missing or quarantined
    /// plugin (R7).
    Failed(String),
    /// The request's time ran out before the plugin answered. Only `core` itself gives this answer.
    TimedOut,
}

impl PluginAnswer {
    /// Returns whether the call failed for a reason that does not depend on its input.
    pub fn is_transient_failure(&self) -> bool {
        matches!(self, PluginAnswer::Failed(_) | PluginAnswer::TimedOut)
    }

    /// Returns the report of a three-way merge that produced a value.
    pub fn report(&self) -> Option<&MergeReport> {
        match self {
            PluginAnswer::Keep { report, .. } => report.as_deref(),
            _ => None,
        }
    }
}

//! Plugin calls, answers and failures as plain data.
//!
//! An [`Answer`] comes from the plugin, and a [`Failure`] means that it gave none. Nothing is ever
//! substituted for a missing answer (R7): after a failure, siblings remain and lattice operands stay
//! unmerged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::call_file;
use crate::plugin::World;

/// The key that a call is for, and its keyspace's plugin settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyInfo {
    /// The keyspace's name.
    pub keyspace: String,
    /// The key.
    #[serde(with = "call_file")]
    pub key: Bytes,
    /// The keyspace's configuration for the plugin. Part of the policy epoch.
    #[serde(with = "call_file")]
    pub config: Bytes,
    /// The keyspace's budget for the plugin, or `None` for the budget that the plugin declares. Part of the
    /// policy epoch.
    pub budget: Option<u32>,
}

/// One of several concurrent versions of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The `(actor, counter)` of every write that stored these bytes, in order.
    pub dots: Vec<(u64, u64)>,
    /// The physical part of the hybrid logical timestamp, in milliseconds.
    pub millis: u64,
    /// The logical part of the hybrid logical timestamp.
    pub logical: u32,
    /// The value, or `None` for a tombstone.
    #[serde(with = "call_file")]
    pub content: Option<Bytes>,
    /// The content type the client gave, if any.
    pub content_type: Option<String>,
}

/// The common ancestor of two siblings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Base {
    /// Both siblings descend from this value, and from no later one.
    Value {
        /// The value.
        #[serde(with = "call_file")]
        value: Bytes,
        /// Its content type, if known.
        content_type: Option<String>,
    },
    /// Both started from nothing.
    None,
    /// The ancestor is not known.
    Lost,
}

/// A range of one actor's dots: the counters above `after`, up to and including `upto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The actor.
    pub actor: u64,
    /// The exclusive lower bound.
    pub after: u64,
    /// The inclusive upper bound.
    pub upto: u64,
}

/// A client's operation, with metadata that the caller guarantees to be correct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The operation as the client sent it, in the plugin's format.
    #[serde(with = "call_file")]
    pub body: Bytes,
    /// The `(actor, counter)` that is unique to this call.
    pub dot: (u64, u64),
    /// The actor made no other write to this key with a counter between this one and the dot's.
    pub previous: u64,
    /// The physical part of the write's timestamp, in milliseconds.
    pub millis: u64,
    /// The logical part of the write's timestamp.
    pub logical: u32,
    /// The client's id for the operation. A retry has the same id.
    #[serde(with = "call_file")]
    pub op_id: Bytes,
    /// The writes that the client had seen, in order, or `None` if it sent no context.
    pub seen: Option<Vec<Span>>,
    /// What only a plugin with the interface `attempts` is told.
    #[serde(default, skip_serializing_if = "Attempt::is_default")]
    pub attempt: Attempt,
}

/// What the node knows about one attempt to apply an operation; see `plugin-sdk/wit-lattice/lattice.wit`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attempt {
    /// The writes to the key that are in the state, but that the client had not seen.
    pub unseen: Vec<Span>,
    /// Writes that precede the operation but have not reached this node.
    pub missing: Vec<Span>,
    /// Whether an earlier attempt may be stored where this node cannot see it.
    pub is_retry: bool,
    /// Whether the state includes a fresh read of all the key's replicas.
    pub may_forget: bool,
}

impl Attempt {
    fn is_default(&self) -> bool {
        *self == Attempt::default()
    }
}

/// A call to a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// Checks whether a value may be stored. Supported by all worlds.
    Validate {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The value that a client is writing.
        #[serde(with = "call_file")]
        value: Bytes,
    },
    /// Resolves siblings. Supported by the `resolver` world.
    Resolve {
        /// The key and its keyspace.
        key: KeyInfo,
        /// All siblings, ordered by their dots (R1). The host does not check the order.
        siblings: Vec<Sibling>,
    },
    /// Merges two siblings with their common ancestor. Supported by the `three-way` world.
    ThreeWay {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The common ancestor.
        base: Base,
        /// The sibling with the lower dots, or the merge of several.
        left: Sibling,
        /// The other sibling.
        right: Sibling,
    },
    /// Merges states. Supported by the `lattice` and `replicated-type` worlds.
    Merge {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The states.
        #[serde(with = "call_file")]
        states: Vec<Bytes>,
    },
    /// Computes a fingerprint that is equal for equivalent states. Supported by the `lattice` and
    /// `replicated-type` worlds.
    Fingerprint {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The state.
        #[serde(with = "call_file")]
        state: Bytes,
    },
    /// Checks the state that a put would leave. Supported by the `lattice` and `replicated-type` worlds. For a plugin
    /// without a size check, every state is valid.
    Fits {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The state.
        #[serde(with = "call_file")]
        state: Bytes,
    },
    /// Applies an operation to a state. Supported by the `replicated-type` world.
    Apply {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The current state, or `None` if the key does not exist.
        #[serde(with = "call_file")]
        state: Option<Bytes>,
        /// The operation and its metadata.
        operation: Operation,
    },
    /// Compacts the per-actor metadata of retired actors. Supported by the `replicated-type` world.
    Retire {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The state.
        #[serde(with = "call_file")]
        state: Bytes,
        /// The actors that will never write again.
        actors: Vec<u64>,
    },
    /// Queries a state. Supported by the `replicated-type` world.
    Query {
        /// The key and its keyspace.
        key: KeyInfo,
        /// The state.
        #[serde(with = "call_file")]
        state: Bytes,
        /// What to query, in the plugin's format.
        #[serde(with = "call_file")]
        path: Bytes,
    },
}

impl Call {
    /// Returns the key that the call is for.
    pub fn key(&self) -> &KeyInfo {
        match self {
            Call::Validate { key, .. }
            | Call::Resolve { key, .. }
            | Call::ThreeWay { key, .. }
            | Call::Merge { key, .. }
            | Call::Fingerprint { key, .. }
            | Call::Fits { key, .. }
            | Call::Apply { key, .. }
            | Call::Retire { key, .. }
            | Call::Query { key, .. } => key,
        }
    }

    /// Returns the name of the function in the plugin interface.
    pub fn function(&self) -> &'static str {
        match self {
            Call::Validate { .. } => "validate",
            Call::Resolve { .. } => "resolve",
            Call::ThreeWay { .. } | Call::Merge { .. } => "merge",
            Call::Fingerprint { .. } => "fingerprint",
            Call::Fits { .. } => "fits",
            Call::Apply { .. } => "apply",
            Call::Retire { .. } => "retire",
            Call::Query { .. } => "query",
        }
    }

    /// Returns the size of the input, by which the fuel and memory limits are scaled.
    pub fn input_bytes(&self) -> u64 {
        let sum = |lengths: &[usize]| lengths.iter().map(|&length| length as u64).sum::<u64>();
        // The keyspace's configuration comes with every call, so it does not raise the limits.
        let key = self.key();
        let of_call = match self {
            Call::Validate { value, .. } => value.len() as u64,
            Call::Resolve { siblings, .. } => siblings.iter().map(Sibling::input_bytes).sum(),
            Call::ThreeWay { base, left, right, .. } => {
                let base = if let Base::Value { value, .. } = base { value.len() as u64 } else { 0 };
                base + left.input_bytes() + right.input_bytes()
            }
            Call::Merge { states, .. } => states.iter().map(|state| state.len() as u64).sum(),
            Call::Fingerprint { state, .. } | Call::Fits { state, .. } => state.len() as u64,
            Call::Apply { state, operation, .. } => {
                state.as_ref().map_or(0, Bytes::len) as u64 + operation.input_bytes()
            }
            Call::Retire { state, actors, .. } => sum(&[state.len(), actors.len() * 8]),
            Call::Query { state, path, .. } => sum(&[state.len(), path.len()]),
        };
        sum(&[key.keyspace.len(), key.key.len()]) + of_call
    }

    /// Returns whether plugins of `world` support this call.
    pub fn is_supported_by(&self, world: World) -> bool {
        match self {
            Call::Validate { .. } => true,
            Call::Resolve { .. } => world == World::Resolver,
            Call::ThreeWay { .. } => world == World::ThreeWay,
            Call::Merge { .. } | Call::Fingerprint { .. } | Call::Fits { .. } => {
                matches!(world, World::Lattice | World::ReplicatedType)
            }
            Call::Apply { .. } | Call::Retire { .. } | Call::Query { .. } => world == World::ReplicatedType,
        }
    }
}

impl Sibling {
    fn input_bytes(&self) -> u64 {
        let text = self.content_type.as_ref().map_or(0, String::len);
        (self.dots.len() * 16 + self.content.as_ref().map_or(0, Bytes::len) + text) as u64
    }
}

impl Operation {
    fn input_bytes(&self) -> u64 {
        let spans = self.seen.as_ref().map_or(0, Vec::len) * size_of::<Span>();
        (self.body.len() + self.op_id.len() + spans) as u64
    }
}

/// A plugin's answer to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The value is valid.
    Valid,
    /// The merged state, the new state or the query result.
    Value(Bytes),
    /// The resolved value.
    Keep {
        /// The value.
        value: Bytes,
        /// The content type, or `None` to use the one on which all siblings agree.
        content_type: Option<String>,
    },
    /// The conflict resolves to a delete.
    Delete,
    /// The plugin declines to resolve the conflict, so the siblings remain. This is not a failure.
    Unresolved(String),
    /// The plugin rejected the input.
    Rejected {
        /// The kind of problem.
        kind: RejectionKind,
        /// A human-readable message, truncated to [`crate::Limits::message_bytes_max`].
        message: String,
    },
    /// The state's fingerprint, or `None` if states are canonical and are compared byte for byte.
    Fingerprint(Option<Bytes>),
}

/// Why a plugin rejects an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RejectionKind {
    /// The input cannot be decoded.
    Malformed,
    /// The input has a format version that the plugin does not support.
    UnsupportedVersion,
    /// The input is too large for the plugin.
    TooLarge,
    /// The input is well-formed but not allowed.
    Forbidden,
}

impl RejectionKind {
    /// Returns the name used in the WIT package.
    pub fn name(self) -> &'static str {
        match self {
            RejectionKind::Malformed => "malformed",
            RejectionKind::UnsupportedVersion => "unsupported-version",
            RejectionKind::TooLarge => "too-large",
            RejectionKind::Forbidden => "forbidden",
        }
    }
}

/// Why a call produced no answer. A failure never becomes a value or causes one to be lost (R7).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The plugin is not loaded on this node.
    #[error("the plugin is not ready on this node, which is still compiling it or failed to load it")]
    Missing,
    /// The plugin's world does not support the call.
    #[error("plugin's world does not support the call")]
    WrongWorld,
    /// The plugin trapped, for example on a panic, an out-of-bounds access or a stack overflow.
    #[error("plugin trapped: {0}")]
    Trap(String),
    /// The plugin used up its fuel.
    #[error("plugin ran out of fuel")]
    OutOfFuel,
    /// The plugin failed after trying to exceed its memory limit.
    #[error("plugin ran out of memory")]
    OutOfMemory,
    /// The node's watchdog stopped the plugin.
    #[error("plugin ran out of time")]
    Timeout,
    /// The answer exceeds the size limit.
    #[error("plugin answer too large: {bytes} bytes; the limit is {limit}")]
    TooLarge {
        /// Size of the answer.
        bytes: usize,
        /// The size limit.
        limit: usize,
    },
    /// The plugin violated the calling convention, for example with a list outside its memory, invalid UTF-8
    /// or an invalid tag.
    #[error("plugin gave a malformed answer: {0}")]
    BadAnswer(String),
    /// The node could not run the call, because it lacked memory or an instance slot, or the engine failed.
    /// This is not the plugin's fault.
    #[error("the node could not run the plugin: {0}")]
    Host(String),
}

impl Failure {
    /// Returns a stable short name, for metrics and `UNRESOLVED(reason)`.
    pub fn name(&self) -> &'static str {
        match self {
            Failure::Missing => "missing",
            Failure::WrongWorld => "wrong-world",
            Failure::Trap(_) => "trap",
            Failure::OutOfFuel => "out-of-fuel",
            Failure::OutOfMemory => "out-of-memory",
            Failure::Timeout => "timeout",
            Failure::TooLarge { .. } => "too-large",
            Failure::BadAnswer(_) => "bad-answer",
            Failure::Host(_) => "host",
        }
    }
}

/// The resources that a call used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// Fuel consumed; deterministic.
    pub fuel: u64,
    /// Largest size of the guest's linear memory.
    pub memory_bytes: u64,
    /// Wall time, including instantiation but not the wait for a free slot.
    pub micros: u64,
}

impl std::ops::AddAssign for Stats {
    /// Adds a later call. The memory is that of the larger one.
    fn add_assign(&mut self, later: Stats) {
        self.fuel += later.fuel;
        self.micros += later.micros;
        self.memory_bytes = self.memory_bytes.max(later.memory_bytes);
    }
}

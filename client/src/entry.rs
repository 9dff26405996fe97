//! The results of reads and writes.
//!
//! An [`Entry`] holds a key's versions together with the context of the read. It writes with that context and
//! then keeps the context that the write returns, so callers do not have to track contexts. It never merges
//! siblings. This module has the data; `update` has the methods that can fail.

use crate::{
    context::{Context, Details},
    keyspace_ref::KeyspaceRef,
    revision::Revision,
    uncertain::Uncertain,
};
use bytes::Bytes;
use merganser_primitives::id::{ActorId, Dot};
use merganser_proto::v1::{self, pipeline_request::Request};

/// Whether a key has a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The key was never written, or its tombstone has been garbage collected.
    NotFound,
    /// The key has one value or several siblings.
    Found,
    /// The key was deleted. The context covers the delete.
    Deleted,
}

/// One of the concurrent versions of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Sibling {
    /// The value, or a tombstone if this version is a delete.
    pub content: Content,
    /// The dots (unique write ids) of all writes that stored these bytes.
    pub dots: Vec<Dot>,
    /// When the version was written, by the writing node's clock. For display only; do not use it for
    /// ordering.
    pub stamp: v1::Stamp,
    /// The content type that the writer specified.
    pub content_type: String,
    /// Set if this version is a resolver's stored result. Identifies the inputs and the plugin.
    pub receipt: Option<v1::Receipt>,
    /// Why this lattice operand is excluded from the merged value: it has not been validated yet, or it is
    /// quarantined. Empty for all other versions.
    #[doc(alias = "quarantined")]
    pub apart: String,
    /// If `apart` is set, a context that covers only this operand. A delete with it removes the operand and
    /// nothing else.
    pub context: Context,
}

/// The content of a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A value.
    Value(Bytes),
    /// A delete marker.
    Tombstone,
}

impl Sibling {
    /// Returns the value, or `None` for a tombstone.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        }
    }

    /// Returns `None` if the sibling has no content.
    pub(crate) fn from_wire(sibling: v1::Sibling) -> Option<Sibling> {
        let content = match sibling.content? {
            v1::sibling::Content::Value(value) => Content::Value(value),
            v1::sibling::Content::Tombstone(_) => Content::Tombstone,
        };
        Some(Sibling {
            content,
            dots: sibling.dots.into_iter().map(dot_from_wire).collect(),
            stamp: sibling.stamp.unwrap_or_default(),
            content_type: sibling.content_type,
            receipt: sibling.receipt,
            apart: sibling.apart,
            context: Context::from_bytes(sibling.context),
        })
    }
}

/// When a version expires, after which it reads as deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The version has no TTL.
    Never,
    /// The version expires at this Unix time, in milliseconds.
    AtMs(u64),
    /// The entry has been written since it was read.
    Unknown,
}

impl Expiry {
    pub(crate) fn from_wire(sibling: &v1::Sibling) -> Expiry {
        match sibling.expires_at_ms {
            None => Expiry::Unknown,
            Some(0) => Expiry::Never,
            Some(at_ms) => Expiry::AtMs(at_ms),
        }
    }
}

/// How a read handled conflicting versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// There was no conflict.
    NoneNeeded,
    /// The keyspace's plugin computed the value from the siblings.
    Resolved {
        /// The BLAKE3 hash of the plugin.
        plugin_hash: Bytes,
        /// The policy epoch under which the plugin ran.
        policy_epoch: u64,
    },
    /// The plugin did not resolve the conflict.
    Unresolved {
        /// Why the conflict is unresolved.
        reason: String,
    },
    /// The siblings are returned unmerged, because the keyspace's policy or the call requested that.
    Siblings,
}

impl Resolution {
    pub(crate) fn from_wire(resolution: Option<v1::Resolution>) -> Resolution {
        use v1::resolution::Kind;
        let resolution = resolution.unwrap_or_default();
        match resolution.kind() {
            Kind::NoneNeeded => Resolution::NoneNeeded,
            Kind::Resolved => Resolution::Resolved {
                plugin_hash: resolution.plugin_hash,
                policy_epoch: resolution.policy_epoch,
            },
            Kind::Unresolved => Resolution::Unresolved { reason: resolution.reason },
            Kind::Siblings => Resolution::Siblings,
        }
    }
}

/// The result of a successful write.
#[derive(Clone, Debug, PartialEq)]
pub struct Written {
    /// The dot (unique id) of the write.
    pub dot: Option<Dot>,
    /// The context for the next write of this key. It covers this write and the versions that it was based
    /// on. After a [merge](Written::merge) it stands for the value that was sent, and does not cover the stored one.
    pub context: Context,
    /// The replicas that acknowledged the write.
    pub acks: v1::Acks,
    /// How durably those replicas stored the write. `None` if the reply does not say.
    pub durability: Option<v1::Durability>,
    /// The number of concurrent versions at the coordinator, including this one. More than 1 means that the
    /// key has siblings; a delete has then left a version that its context did not cover.
    pub siblings: u32,
    /// Why the plugin did not validate the value in time. The value is stored anyway, but a lattice merges it
    /// only after validation. Empty if the value was validated or the keyspace has no plugin.
    pub unvalidated: String,
    /// How many times the write was sent, or `None` if unknown, as in a batch. A write that was sent more than
    /// once may have been applied independently by two nodes. It then has two dots, and `dot` is the one from
    /// the node that replied.
    pub attempts: Option<u32>,
}

impl Written {
    /// Returns how this write was merged with others, and what that discarded, or `None` if it was not merged.
    ///
    /// After a merge, further puts need no read. A conditional write or a delete does, because the caller has
    /// not seen the stored value.
    pub fn merge(&self) -> Option<&v1::WriteMerge> {
        self.context.details()?.merge.as_ref()
    }

    /// Returns the answer to the query of [`Keyspace::with_apply_query`](crate::Keyspace::with_apply_query).
    ///
    /// It is `None` without such a query, or if the answers of a batch exceed its reply.
    pub fn answer(&self) -> Option<&v1::QueryAnswer> {
        self.context.details()?.answer.as_ref()
    }

    /// Returns whether this operation was applied after reading fewer than R primaries. Its answer may then lack
    /// earlier writes. A removal without a context fails instead.
    pub fn missed_read_quorum(&self) -> bool {
        self.context.details().is_some_and(|details| details.missed_read_quorum)
    }

    /// Returns the write's fencing token, or `None` if the keyspace is not atomic.
    pub fn revision(&self) -> Option<Revision> {
        self.context.details()?.revision
    }

    pub(crate) fn from_wire(
        reply: v1::WriteReply,
        request: Option<&Request>,
        attempts: Option<u32>,
    ) -> Written {
        let revision = Revision::from_wire(&reply.revision);
        let mut details = Details {
            merge: reply.merge,
            revision,
            answer: reply.answer,
            missed_read_quorum: reply.missed_read_quorum,
            ..Details::default()
        };
        if reply.accepts_base
            && let Some(Request::Put(put)) = request
        {
            details.base = Some(put.value.clone());
            details.base_on_demand = put.can_send_base;
        }
        Written {
            dot: reply.dot.map(dot_from_wire),
            context: Context::new(reply.context, details),
            acks: reply.acks.unwrap_or_default(),
            durability: reply.durability.and_then(|durability| durability.try_into().ok()),
            siblings: reply.siblings,
            unvalidated: reply.unvalidated,
            attempts,
        }
    }
}

impl From<v1::WriteReply> for Written {
    fn from(reply: v1::WriteReply) -> Written {
        Written::from_wire(reply, None, None)
    }
}

/// The result of reading a key. It keeps the causal context, so that writes through it replace what was read.
///
/// If a write was uncertain or its future was dropped, the next [`Entry::put`] or [`Entry::delete`] retries it first, so
/// that both take effect in order. In an atomic keyspace, the next one fails if the earlier one took effect.
#[derive(Clone, Debug)]
pub struct Entry {
    pub(crate) keyspace: KeyspaceRef,
    pub(crate) key: Bytes,
    pub(crate) state: State,
    pub(crate) siblings: Vec<Sibling>,
    pub(crate) expiries: Vec<Expiry>,
    pub(crate) context: Context,
    pub(crate) resolution: Resolution,
    pub(crate) acks: v1::Acks,
    pub(crate) report: Option<Box<v1::MergeReport>>,
    pub(crate) merges_at_write: bool,
    pub(crate) is_atomic: bool,
    /// The last write, if it was uncertain or dropped, and its value (`None` for a delete).
    pub(crate) uncertain: Option<(Uncertain, Option<Bytes>)>,
}

impl Entry {
    /// Returns the key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns whether the key has a value.
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns all versions that the read returned. A resolved conflict has a single version.
    pub fn siblings(&self) -> &[Sibling] {
        &self.siblings
    }

    /// Returns when each of [`Entry::siblings`] expires, in the same order.
    pub fn expiries(&self) -> &[Expiry] {
        &self.expiries
    }

    /// Returns the context of the read, or of the last write through this entry.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Returns the revision of the write that stored the value, or `None` if there is no value or the keyspace is
    /// not atomic.
    pub fn revision(&self) -> Option<Revision> {
        self.context.details()?.revision.filter(|_| self.state == State::Found)
    }

    /// Returns how the read handled conflicting versions.
    pub fn resolution(&self) -> &Resolution {
        &self.resolution
    }

    /// Returns what a three-way plugin discarded, if it merged the value for this read.
    pub fn report(&self) -> Option<&v1::MergeReport> {
        self.report.as_deref()
    }

    /// Returns whether the keyspace merges concurrent puts when they are written.
    pub fn merges_at_write(&self) -> bool {
        self.merges_at_write
    }

    /// Returns the replicas that responded to the last read or write.
    pub fn acks(&self) -> &v1::Acks {
        &self.acks
    }
}

pub(crate) fn dot_from_wire(dot: v1::Dot) -> Dot {
    Dot { actor: ActorId(dot.actor), counter: dot.counter }
}

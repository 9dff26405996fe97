//! The results of reads and writes.
//!
//! An [`Entry`] holds a key's versions together with the context of the read. It writes with that context and
//! then keeps the context that the write returns, so callers do not have to track contexts. It never merges
//! siblings.

use crate::{
    Keyspace,
    context::Context,
    error::{self, Error, Uncertain},
    keyspace::check_session,
};
use bytes::Bytes;
use merganser_primitives::id::Dot;
use merganser_proto::v1;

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

    fn from_wire(sibling: v1::Sibling) -> Result<Sibling, Error> {
        let content = match sibling.content {
            Some(v1::sibling::Content::Value(value)) => Content::Value(value),
            Some(v1::sibling::Content::Tombstone(_)) => Content::Tombstone,
            None => return Err(Error::protocol("sibling has no content")),
        };
        Ok(Sibling {
            content,
            dots: sibling.dots.into_iter().map(error::dot).collect(),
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
    /// The node runs an earlier release that does not report expiry, or the entry has been written since it
    /// was read.
    Unknown,
}

impl Expiry {
    fn from_wire(sibling: &v1::Sibling) -> Expiry {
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
    /// on.
    pub context: Context,
    /// The replicas that acknowledged the write.
    pub acks: v1::Acks,
    /// How durably those replicas stored the write. `None` if the node runs an earlier release that does not
    /// report it.
    pub durability: Option<v1::Durability>,
    /// The number of concurrent versions at the coordinator, including this one. More than 1 means that the
    /// write raced with another.
    pub siblings: u32,
    /// Why the plugin did not validate the value in time. The value is stored anyway, but a lattice merges it
    /// only after validation. Empty if the value was validated or the keyspace has no plugin.
    pub unvalidated: String,
    /// How many times the write was sent, or `None` for an item of a batch. A write that was sent more than
    /// once may have been applied independently by two nodes. It then has two dots, and `dot` is the one from
    /// the node that replied.
    pub attempts: Option<u32>,
}

impl Written {
    pub(crate) fn from_wire(reply: v1::WriteReply, attempts: Option<u32>) -> Written {
        Written {
            dot: reply.dot.map(error::dot),
            context: Context::from_bytes(reply.context),
            acks: reply.acks.unwrap_or_default(),
            durability: reply.durability.and_then(|durability| durability.try_into().ok()),
            siblings: reply.siblings,
            unvalidated: reply.unvalidated,
            attempts,
        }
    }
}

/// The result of reading a key. It keeps the causal context, so that writes through it replace what was read.
#[derive(Clone, Debug)]
pub struct Entry {
    keyspace: Keyspace,
    key: Bytes,
    state: State,
    siblings: Vec<Sibling>,
    expiries: Vec<Expiry>,
    context: Context,
    resolution: Resolution,
    acks: v1::Acks,
    uncertain: Option<(Uncertain, Option<Bytes>)>,
}

impl Entry {
    /// Builds an entry from the reply to a get.
    pub(crate) fn from_wire(
        keyspace: Keyspace,
        request: &v1::GetRequest,
        reply: v1::GetReply,
    ) -> Result<Entry, Error> {
        check_session(&request.at_least, reply.heeds_at_least)?;
        let state = match reply.state() {
            v1::State::NotFound => State::NotFound,
            v1::State::Found => State::Found,
            v1::State::Deleted => State::Deleted,
        };
        let expiries = reply.siblings.iter().map(Expiry::from_wire).collect();
        let siblings: Vec<Sibling> =
            reply.siblings.into_iter().map(Sibling::from_wire).collect::<Result<_, _>>()?;
        if state == State::Found && siblings.is_empty() {
            return Err(Error::protocol("key is reported as found but has no value"));
        }
        let (key, context) = (request.key.clone(), Context::from_bytes(reply.context));
        keyspace.update_session(&key, &request.at_least, &context);
        Ok(Entry {
            keyspace,
            key,
            state,
            siblings,
            expiries,
            context,
            resolution: Resolution::from_wire(reply.resolution),
            acks: reply.acks.unwrap_or_default(),
            uncertain: None,
        })
    }

    /// Returns the key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns whether the key has a value.
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns the value, or `None` if the key is missing or deleted.
    ///
    /// Fails with [`Error::Unresolved`] if the key has siblings. In that case, merge [`Entry::siblings`] and
    /// write the result with [`Entry::put`].
    pub fn value(&self) -> Result<Option<&Bytes>, Error> {
        // Unvalidated and quarantined operands are listed next to the value, but do not conflict with it.
        let shown: Vec<&Sibling> = self.siblings.iter().filter(|sibling| sibling.apart.is_empty()).collect();
        match (self.state, shown.as_slice()) {
            (State::Found, [one]) => Ok(one.value()),
            (State::Found, _) => {
                let several = &self.siblings;
                let why = match &self.resolution {
                    Resolution::Unresolved { reason } => reason.as_str(),
                    _ => "the keyspace keeps siblings",
                };
                let reason = format!("{} concurrent versions ({why})", several.len());
                Err(Error::Unresolved { reason })
            }
            (State::NotFound | State::Deleted, _) => Ok(None),
        }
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

    /// Returns how the read handled conflicting versions.
    pub fn resolution(&self) -> &Resolution {
        &self.resolution
    }

    /// Returns the replicas that responded to the last read or write.
    pub fn acks(&self) -> &v1::Acks {
        &self.acks
    }

    /// Replaces all versions in this entry with `value`. In a lattice keyspace, merges `value` into the
    /// state.
    pub async fn put(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        let written = match self.context.is_empty() {
            // The read found no versions, so there is no context to send.
            true => self.keyspace.put_blind(&self.key, value.clone()).await,
            false => self.keyspace.put(&self.key, value.clone(), &self.context).await,
        };
        self.record_write(written, Some(value))
    }

    /// Like [`Entry::put`], but only if the key has not changed since this entry was read or written.
    /// Otherwise writes nothing and fails with [`Error::Changed`]; call [`Entry::refresh`] and decide again.
    pub async fn put_if_unchanged(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        let written = self.keyspace.put_if_unchanged(&self.key, value.clone(), &self.context).await;
        self.record_write(written, Some(value))
    }

    /// Deletes all versions in this entry.
    pub async fn delete(&mut self) -> Result<Written, Error> {
        let written = self.keyspace.delete(&self.key, &self.context).await;
        self.record_write(written, None)
    }

    /// Retries the last write if it failed with [`Error::Uncertain`]. The retry has the same request id, so a
    /// node that knows of the write does not apply it again. Returns `None` if there is no such write.
    pub async fn retry(&mut self) -> Option<Result<Written, Error>> {
        let (uncertain, value) = self.uncertain.clone()?;
        let written = uncertain.retry().await;
        Some(self.record_write(written, value))
    }

    /// Reads the key again.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        *self = self.keyspace.get(&self.key).await?;
        Ok(())
    }

    fn record_write(
        &mut self,
        written: Result<Written, Error>,
        value: Option<Bytes>,
    ) -> Result<Written, Error> {
        self.uncertain = match &written {
            Err(Error::Uncertain(facts)) => Some(((**facts).clone(), value.clone())),
            _ => None,
        };
        let written = written?;
        self.context = written.context.clone();
        self.acks = written.acks.clone();
        self.resolution = Resolution::NoneNeeded;
        (self.state, self.siblings) = match value {
            Some(value) => (State::Found, vec![self.version(value, &written)]),
            None => (State::Deleted, Vec::new()),
        };
        self.expiries = vec![Expiry::Unknown; self.siblings.len()];
        Ok(written)
    }

    fn version(&self, value: Bytes, written: &Written) -> Sibling {
        Sibling {
            content: Content::Value(value),
            dots: written.dot.into_iter().collect(),
            stamp: v1::Stamp::default(),
            content_type: self.keyspace.content_type().to_owned(),
            receipt: None,
            apart: String::new(),
            context: Context::from_bytes(Bytes::new()),
        }
    }
}

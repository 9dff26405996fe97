//! The methods of [`Entry`] that can fail: taking its single value, writing it back and reading it again.

use crate::{
    basis::Basis,
    context::Context,
    entry::{Content, Entry, Expiry, Resolution, Sibling, State, Written},
    error::Error,
    keyspace::Keyspace,
};
use bytes::Bytes;
use merganser_proto::v1::{self, pipeline_request::Request};
use std::time::Duration;

/// A put sends its base if the value was read longer ago than this, because later writes may have displaced it.
const BASE_AGE: Duration = Duration::from_secs(1);

impl Entry {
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

    /// Replaces all versions in this entry with `value`. In a lattice keyspace, merges `value` into the
    /// state.
    pub async fn put(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        let written = match self.context.is_empty() {
            // The read found no versions, so there is no context to send.
            true => self.keyspace().put_blind(&self.key, value.clone()).await,
            false => self.put_on(Basis::Context(&self.context), value.clone()).await,
        };
        self.record_write(written, Some(value))
    }

    /// Like [`Entry::put`], but only if the key has not changed since this entry was read or written.
    /// Otherwise writes nothing and fails with [`Error::Changed`]; call [`Entry::refresh`] and decide again.
    pub async fn put_if_unchanged(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        let written = self.put_on(Basis::Unchanged(&self.context), value.clone()).await;
        self.record_write(written, Some(value))
    }

    /// Deletes all versions in this entry.
    pub async fn delete(&mut self) -> Result<Written, Error> {
        let written = self.keyspace().delete(&self.key, &self.context).await;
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
        *self = self.keyspace().get(&self.key).await?;
        Ok(())
    }

    /// Sends a put, with the entry's value as its base if the node may not have that value.
    async fn put_on(&self, basis: Basis<'_>, value: Bytes) -> Result<Written, Error> {
        let keyspace = self.keyspace();
        let mut put = keyspace.put_request(&self.key, value, basis)?;
        let is_resolved = matches!(self.resolution, Resolution::Resolved { .. });
        if self.base_since.is_some_and(|since| is_resolved || since.elapsed() > BASE_AGE) {
            put.base = self.siblings.first().and_then(Sibling::value).cloned();
        }
        keyspace.send(Request::Put(put)).await
    }

    fn keyspace(&self) -> Keyspace {
        Keyspace::from_ref(&self.keyspace)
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
        // Only a get says whether its context accepts a base.
        self.base_since = None;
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
            content_type: self.keyspace().content_type().to_owned(),
            receipt: None,
            apart: String::new(),
            context: Context::from_bytes(Bytes::new()),
        }
    }
}

//! Read-modify-write: [`Keyspace::update`], and the methods of [`Entry`] that can fail.

use crate::{
    basis::Basis,
    context::Context,
    entry::{Content, Entry, Expiry, Resolution, Sibling, State, Written},
    error::Error,
    keyspace::Keyspace,
    limiter::Ticket,
    retry::{is_retryable, uncertain_without_details},
    uncertain::{PendingWrite, Uncertain, WriteRequest},
};
use bytes::Bytes;
use merganser_proto::v1::{self, pipeline_request::Request, put_request::UpdateRun};
use rand::RngExt as _;
use std::time::Duration;
use tokio::time::Instant;

/// How often an update reads the key at most.
const ROUNDS_MAX: u32 = 100;
/// The longest pause doubles this often, starting from the duration of a round.
const DOUBLINGS_MAX: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// What one round of an update writes.
pub(crate) enum Round {
    Edit(Bytes),
    /// Replaces siblings, so that the next round has one value to edit.
    Resolution(Bytes),
}

/// Records an entry's write as uncertain if the caller drops its future after it has left the queue.
struct DropGuard<'a> {
    uncertain: &'a mut Option<(Uncertain, Option<Bytes>)>,
    /// `None` once the write has a result.
    write: Option<(Uncertain, Option<Bytes>)>,
    ticket: Ticket,
}

impl Drop for DropGuard<'_> {
    fn drop(&mut self) {
        if self.write.is_some() && !self.ticket.take() {
            *self.uncertain = self.write.take();
        }
    }
}

impl Keyspace {
    /// Replaces a key's values with what `change` makes of them. They are none for a missing key, and several
    /// if it has siblings. The value keeps its expiry and its content type, unless this handle sets them.
    ///
    /// If another write comes in between, `change` is called again with the new values. In a keyspace that
    /// merges at write, that happens only if both changed the same part of the value; see also
    /// [`Keyspace::with_conditional_updates`]. After 100 rounds this fails with [`Error::Changed`]; the timeout
    /// applies to each request. Like [`Keyspace::put_if_unchanged`], it needs a majority of the key's primaries.
    ///
    /// If a put has had an unknown effect and a later round fails, even in `change`, that put is resent with its
    /// check. Unless it succeeds, the result is [`Error::Uncertain`]. After a duplicate, read the key before
    /// the next put, because the value of an earlier call of `change` may have been applied.
    pub async fn update<V: Into<Bytes>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Vec<Bytes>) -> Result<V, E>,
    ) -> Result<Written, E> {
        self.update_in_rounds(key.as_ref(), "", |entry| Ok(Round::Edit(change(entry.values())?.into()))).await
    }

    pub(crate) async fn update_in_rounds<E: From<Error>>(
        &self,
        key: &[u8],
        default_content_type: &str,
        decide: impl FnMut(&Entry) -> Result<Round, E>,
    ) -> Result<Written, E> {
        self.refuse_request_id("an update")?;
        // `E` need not be `Send`, so it must be gone before the next `await`.
        let earlier = {
            let mut earlier = None;
            let result = self.run_rounds(key, default_content_type, decide, &mut earlier).await;
            match (result, earlier) {
                (Err(_), Some(earlier)) => earlier,
                (result, _) => return result,
            }
        };
        // The error would say that the update has had no effect, but this put cannot be taken back.
        earlier.retry().await.map_err(E::from)
    }

    /// Keeps in `earlier` the uncertain put that a rerun has yet to replace, if there is one.
    async fn run_rounds<E: From<Error>>(
        &self,
        key: &[u8],
        default_content_type: &str,
        mut decide: impl FnMut(&Entry) -> Result<Round, E>,
        earlier: &mut Option<Box<Uncertain>>,
    ) -> Result<Written, E> {
        for number in 1..=ROUNDS_MAX {
            let began = Instant::now();
            let mut entry = self.get(key).await?;
            entry.keep_metadata(default_content_type);
            let round = decide(&entry)?;
            match round {
                Round::Edit(value) => match entry.put_edit(value, earlier.as_deref()).await {
                    Err(Error::Uncertain(facts)) => {
                        let was_rerun = earlier.take().is_some();
                        let may_rerun = facts.is_changed && (was_rerun || entry.merges_at_write);
                        if !may_rerun {
                            return Err(Error::Uncertain(facts).into());
                        }
                        *earlier = Some(facts);
                    }
                    Err(Error::Changed { .. }) if number < ROUNDS_MAX => {}
                    written => return Ok(written?),
                },
                Round::Resolution(value) => match entry.put_if_unchanged(value).await {
                    Ok(_) => continue,
                    // The caller would take `Uncertain` for the outcome of the edit. The next read settles it.
                    Err(Error::Changed { .. } | Error::Uncertain(_)) => {}
                    Err(error) => return Err(error.into()),
                },
            }
            // Rounds collide when they overlap in time, so the pause is a random multiple of their duration.
            let longest = (began.elapsed() * (1 << number.min(DOUBLINGS_MAX))).min(PAUSE_MAX);
            let pause = longest.mul_f64(self.client().shared.random.lock().random());
            tokio::time::sleep(pause).await;
        }
        Err(Error::Unresolved { reason: format!("it still had siblings after {ROUNDS_MAX} rounds") }.into())
    }
}

impl Entry {
    /// Returns the value, or `None` if the key is missing or deleted.
    ///
    /// Fails with [`Error::Unresolved`] if the key has siblings or unmerged operands. Merge siblings from
    /// [`Entry::siblings`], and write the result with [`Entry::put`].
    pub fn value(&self) -> Result<Option<&Bytes>, Error> {
        match (self.state, &self.resolution, self.siblings.as_slice()) {
            (State::NotFound | State::Deleted, ..) => Ok(None),
            // The answer to a query lists none of the operands that it lacks.
            (_, Resolution::Unresolved { reason }, [_]) => Err(Error::Unresolved { reason: reason.clone() }),
            (_, Resolution::Unresolved { reason }, all) => {
                Err(Error::Unresolved { reason: format!("{} concurrent versions ({reason})", all.len()) })
            }
            (_, _, [one]) if one.apart.is_empty() => Ok(one.value()),
            (_, _, all) => {
                let reason = format!("{} concurrent versions (the keyspace keeps siblings)", all.len());
                Err(Error::Unresolved { reason })
            }
        }
    }

    /// Replaces all versions in this entry with `value`. In a lattice keyspace, merges `value` into the
    /// state.
    pub async fn put(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        self.settle().await?;
        // If the read found no versions, there may be no context to send.
        let basis = if self.context.is_empty() { Basis::Blind } else { Basis::Context(&self.context) };
        let put = self.keyspace().put_request(&self.key, value.clone(), basis)?;
        self.write(Request::Put(put), Some(value)).await
    }

    /// Like [`Entry::put`], but only if the key has not changed since this entry was read or written.
    /// Otherwise writes nothing and fails with [`Error::Changed`]; call [`Entry::refresh`] and decide again.
    pub async fn put_if_unchanged(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> {
        let value = value.into();
        let put = self.keyspace().put_request(&self.key, value.clone(), Basis::Unchanged(&self.context))?;
        self.write(Request::Put(put), Some(value)).await
    }

    /// Deletes all versions in this entry. Any other version stays, and [`Written::siblings`] is then above 1.
    /// If a document has been edited since it was read, the delete fails with [`Error::Changed`].
    pub async fn delete(&mut self) -> Result<Written, Error> {
        self.settle().await?;
        let delete = self.keyspace().delete_request(&self.key, Basis::Context(&self.context));
        self.write(Request::Delete(delete), None).await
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

    async fn write(&mut self, request: Request, value: Option<Bytes>) -> Result<Written, Error> {
        let (keyspace, request) = (self.keyspace(), WriteRequest::Plain(request));
        let mut dropped = uncertain_without_details("the call was dropped".into());
        dropped.pending = Some(PendingWrite {
            keyspace: self.keyspace.clone(),
            request: request.clone(),
            first_sent: Instant::now(),
        });
        let write = Some((dropped, value.clone()));
        let mut guard = DropGuard { uncertain: &mut self.uncertain, write, ticket: Ticket::default() };
        let written = keyspace.send_with_ticket(&request, None, Some(guard.ticket.clone())).await;
        guard.write = None;
        drop(guard);
        match written {
            Ok(_) | Err(Error::Uncertain(_)) => self.record_write(written, value),
            refused => refused,
        }
    }

    /// Retries an uncertain write, because the next one can replace it only with its context.
    async fn settle(&mut self) -> Result<(), Error> {
        let Some((uncertain, value)) = &self.uncertain else { return Ok(()) };
        let Some(pending) = &uncertain.pending else { return Ok(()) };
        let keyspace = self.keyspace();
        // With a chosen request id, the next write is itself the retry. In an atomic keyspace, it is conditional.
        if keyspace.has_request_id() || self.is_atomic {
            return Ok(());
        }
        let resent = keyspace.send_write(&pending.request, Some(pending.first_sent)).await;
        match resent {
            Ok(written) => self.record_write(Ok(written), value.clone()).map(drop),
            Err(error) if is_retryable(&error) => {
                Err(Error::not_sent("the entry's previous write could not be confirmed"))
            }
            Err(error) => {
                self.uncertain = None;
                match error {
                    // The caller would take this for the outcome of the new write.
                    Error::Uncertain(_) => Err(Error::Changed { context: Context::from_bytes("") }),
                    error => Err(error),
                }
            }
        }
    }

    /// Sends the put of an update. Overlaps are defined only against a base, so a missing key or one with
    /// siblings gets a condition instead. After an `earlier` uncertain put, this is another attempt of that request.
    async fn put_edit(&mut self, value: Bytes, earlier: Option<&Uncertain>) -> Result<Written, Error> {
        let keyspace = self.keyspace();
        let (basis, refuse_overlap) = match keyspace.conditional_updates() {
            None if self.merges_at_write && self.context.base().is_some() => {
                (Basis::Context(&self.context), true)
            }
            None | Some(true) => (Basis::Unchanged(&self.context), false),
            Some(false) => return self.put(value).await,
        };
        let mut put = v1::PutRequest { refuse_overlap, ..keyspace.put_request(&self.key, value, basis)? };
        let pending = earlier.and_then(|earlier| earlier.pending.as_ref());
        if let Some((_, id)) = pending.and_then(|pending| pending.request.key_and_id()) {
            put.request_id.clone_from(id);
            put.set_update_run(UpdateRun::Rerun);
        } else if self.merges_at_write {
            put.set_update_run(UpdateRun::First);
        }
        let first_sent = pending.map(|pending| pending.first_sent);
        keyspace.send_write(&WriteRequest::Plain(Request::Put(put)), first_sent).await
    }

    pub(crate) fn values(&self) -> Vec<Bytes> {
        self.live_versions().filter_map(|(sibling, _)| sibling.value().cloned()).collect()
    }

    /// Returns the versions without tombstones and quarantined operands.
    fn live_versions(&self) -> impl Iterator<Item = (&Sibling, Expiry)> {
        let versions = self.siblings.iter().zip(self.expiries.iter().copied());
        versions.filter(|(sibling, _)| sibling.value().is_some() && sibling.apart.is_empty())
    }

    /// Gives the next put this entry's expiry and content type, where the handle has none. Siblings combine as
    /// in a plugin's resolution: the latest expiry holds, and a content type only if they all have it.
    fn keep_metadata(&mut self, default_content_type: &str) {
        let (mut content_type, mut latest) = match self.live_versions().next() {
            Some((first, expiry)) => (first.content_type.as_str(), expiry),
            None => ("", Expiry::Unknown),
        };
        for (sibling, expiry) in self.live_versions() {
            if sibling.content_type != content_type {
                content_type = "";
            }
            latest = match (latest, expiry) {
                (Expiry::AtMs(one), Expiry::AtMs(other)) => Expiry::AtMs(one.max(other)),
                (Expiry::Never, _) | (_, Expiry::Never) => Expiry::Never,
                _ => Expiry::Unknown,
            };
        }
        if content_type.is_empty() {
            content_type = default_content_type;
        }
        let mut keyspace = self.keyspace();
        if keyspace.content_type().is_empty() {
            keyspace = keyspace.with_content_type(content_type);
        }
        if !keyspace.sets_expiry() {
            keyspace = keyspace.with_expiry(latest);
        }
        self.keyspace = keyspace.to_ref();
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
        self.report = None;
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

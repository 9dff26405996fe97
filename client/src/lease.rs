//! A lease that renews itself. `docs/concepts/atomic.md` explains its times.

use crate::{
    context::Context, entry::State, error::Error, keyspace::Keyspace, retry::is_retryable, revision::Revision,
};
use bytes::Bytes;
use rand::Rng as _;
use std::{ops::RangeInclusive, time::Duration};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{Instant, sleep, timeout, timeout_at},
};

const TTLS: RangeInclusive<Duration> = Duration::from_secs(3)..=Duration::from_secs(86_400);
/// The node that ends a lease can be this far ahead of the one that granted it.
const CLOCK_SKEW: Duration = Duration::from_secs(1);
const RENEWALS_PER_TERM: u32 = 4;
const ATTEMPTS_PER_TERM: u32 = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A lease from [`Keyspace::acquire_lease`], which a task renews. Dropping it releases it in the background.
#[derive(Debug)]
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    token: Revision,
    /// The task closes this channel when the lease ends.
    held_until: watch::Receiver<Instant>,
    /// Dropping this tells the task to release the lease.
    wanted: oneshot::Sender<()>,
    task: JoinHandle<()>,
    timeout: Duration,
}

impl Lease {
    /// Returns the fencing token. It never changes, and every later holder has a greater one.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// Returns whether the lease is still held. It checks the clock, so it is right just after a pause too.
    pub fn is_held(&self) -> bool {
        self.held_until.has_changed().is_ok() && Instant::now() < *self.held_until.borrow()
    }

    /// Waits until the lease is lost. Race it against the work that needs the lease.
    pub async fn ended(&self) {
        let mut held_until = self.held_until.clone();
        while held_until.changed().await.is_ok() {}
    }

    /// Frees the lease for others. It never fails: if no node answers, the lease expires.
    pub async fn release(self) {
        drop(self.wanted);
        let _ = timeout(self.timeout, self.task).await;
    }
}

impl Keyspace {
    /// Waits until `key` is free, stores `holder` in it, and keeps renewing it. The keyspace must be atomic. If this
    /// process dies, the lease ends within `ttl`, which is from 3 seconds to a day.
    pub async fn acquire_lease(
        &self,
        key: impl AsRef<[u8]>,
        holder: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Lease, Error> {
        let key = LeaseKey::new(self, key.as_ref(), holder.into(), ttl).await?;
        loop {
            match key.take().await {
                Err(Error::Changed { .. } | Error::Uncertain(_)) => {}
                Err(error) if is_retryable(&error) => {}
                result => return result,
            }
            let jitter = self.client().shared.random.lock().random_range(0.5..1.0);
            sleep(POLL_INTERVAL.mul_f64(jitter)).await;
        }
    }

    /// Like [`Keyspace::acquire_lease`], but fails with [`Error::Changed`] if another holder has the lease.
    pub async fn try_acquire_lease(
        &self,
        key: impl AsRef<[u8]>,
        holder: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Lease, Error> {
        LeaseKey::new(self, key.as_ref(), holder.into(), ttl).await?.take().await
    }
}

/// The requests of one holder for one key.
#[derive(Clone)]
struct LeaseKey {
    keyspace: Keyspace,
    key: Bytes,
    holder: Bytes,
    /// For how long after it was first sent a put can be relied on.
    term: Duration,
}

impl LeaseKey {
    async fn new(given: &Keyspace, key: &[u8], holder: Bytes, ttl: Duration) -> Result<LeaseKey, Error> {
        let invalid =
            |field: &str, reason: &str| Error::InvalidArgument { field: field.into(), reason: reason.into() };
        if !TTLS.contains(&ttl) {
            return Err(invalid("ttl", "a lease must last from 3 seconds to a day"));
        }
        let described = given.client().admin().with_timeout(given.timeout()).keyspace(given.name()).await?;
        if described.settings.unwrap_or_default().policy != "atomic" {
            return Err(invalid("keyspace", "a lease needs an atomic keyspace"));
        }
        let term = ttl - CLOCK_SKEW;
        let client = given.client().urgent(term / ATTEMPTS_PER_TERM);
        let keyspace = client.keyspace(given.name()).with_ttl(ttl).with_timeout(given.timeout());
        Ok(LeaseKey { keyspace, key: Bytes::copy_from_slice(key), holder, term })
    }

    async fn take(&self) -> Result<Lease, Error> {
        let entry = self.keyspace.get(&self.key).await?;
        if entry.state() == State::Found {
            return Err(Error::Changed { context: entry.context });
        }
        let (sent, timeout) = (Instant::now(), self.keyspace.timeout());
        // The other half of the term is left for the first renewal.
        let keyspace = self.keyspace.with_timeout(timeout.min(self.term / 2));
        let granted = keyspace.put_if_absent(&self.key, self.holder.clone()).await?;
        let token = granted.revision().ok_or_else(|| Error::protocol("the lease has no revision"))?;
        let (extend, held_until) = watch::channel(sent + self.term);
        let (wanted, released) = oneshot::channel();
        let task = tokio::spawn(self.clone().keep(granted.context, sent, extend, released));
        Ok(Lease { token, held_until, wanted, task, timeout })
    }

    async fn keep(
        self,
        mut context: Context,
        mut renewed: Instant,
        held_until: watch::Sender<Instant>,
        mut released: oneshot::Receiver<()>,
    ) {
        while timeout_at(renewed + self.term / RENEWALS_PER_TERM, &mut released).await.is_err() {
            let sent = Instant::now();
            let keyspace = self.keyspace.with_timeout(self.term.saturating_sub(renewed.elapsed()));
            match keyspace.put_if_unchanged(&self.key, self.holder.clone(), &context).await {
                Ok(written) => context = written.context,
                Err(error) => {
                    tracing::warn!(%error, "a lease could not be renewed");
                    return;
                }
            }
            if renewed.elapsed() >= self.term {
                break;
            }
            renewed = sent;
            held_until.send_replace(sent + self.term);
        }
        drop(held_until);
        let _ = self.keyspace.delete_if_unchanged(&self.key, &context).await;
    }
}

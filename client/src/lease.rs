//! A lease that renews itself. `docs/concepts/atomic.md` explains its times.

use crate::{
    client::Client, context::Context, entry::State, error::Error, keyspace::Keyspace, retry::is_retryable,
    revision::Revision, uncertain::PendingWrite,
};
use bytes::Bytes;
use rand::RngExt as _;
use std::{
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};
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

/// A time on both clocks: the monotonic one stops in a system suspend, and the wall clock can be set back.
#[derive(Clone, Copy, Debug)]
struct Moment {
    monotonic: Instant,
    wall: SystemTime,
}

impl Moment {
    fn now() -> Moment {
        Moment { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    fn elapsed(&self) -> Duration {
        self.monotonic.elapsed().max(self.wall.elapsed().unwrap_or_default())
    }
}

/// A lease from [`Keyspace::acquire_lease`], which a task renews. Dropping it releases it in the background.
#[derive(Debug)]
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    token: Revision,
    /// The task closes this channel when the lease ends.
    renewals: watch::Receiver<Moment>,
    term: Duration,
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
        self.renewals.has_changed().is_ok() && self.renewals.borrow().elapsed() < self.term
    }

    /// Waits until the lease is lost. Race it against the work that needs the lease.
    pub async fn ended(&self) {
        let mut renewals = self.renewals.clone();
        while renewals.changed().await.is_ok() {}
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
        let mut key = LeaseKey::new(self, key.as_ref(), holder.into(), ttl)?;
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
        let mut key = LeaseKey::new(self, key.as_ref(), holder.into(), ttl)?;
        match key.take().await {
            Err(Error::Uncertain(_)) => key.take().await,
            result => result,
        }
    }
}

/// The requests of one holder for one key.
#[derive(Clone)]
struct LeaseKey {
    client: Client,
    keyspace: Keyspace,
    key: Bytes,
    holder: Bytes,
    /// For how long after it was first sent a put can be relied on.
    term: Duration,
    is_known_atomic: bool,
    /// A put that may have acquired the lease. If it were forgotten, nobody could have the lease until it expires.
    uncertain: Option<PendingWrite>,
}

fn invalid(field: &str, reason: &str) -> Error {
    Error::InvalidArgument { field: field.into(), reason: reason.into() }
}

impl LeaseKey {
    fn new(given: &Keyspace, key: &[u8], holder: Bytes, ttl: Duration) -> Result<LeaseKey, Error> {
        if !TTLS.contains(&ttl) {
            return Err(invalid("ttl", "a lease must last from 3 seconds to a day"));
        }
        let term = ttl - CLOCK_SKEW;
        let client = given.client().urgent(term / ATTEMPTS_PER_TERM);
        let keyspace = client.keyspace(given.name()).with_ttl(ttl).with_timeout(given.timeout());
        let key = Bytes::copy_from_slice(key);
        Ok(LeaseKey {
            client: given.client().clone(),
            keyspace,
            key,
            holder,
            term,
            is_known_atomic: false,
            uncertain: None,
        })
    }

    async fn take(&mut self) -> Result<Lease, Error> {
        if !self.is_known_atomic {
            let admin = self.client.admin().with_timeout(self.keyspace.timeout());
            if admin.keyspace(self.keyspace.name()).await?.settings.unwrap_or_default().policy != "atomic" {
                return Err(invalid("keyspace", "a lease needs an atomic keyspace"));
            }
            self.is_known_atomic = true;
        }
        let result = self.claim().await;
        match &result {
            Err(error) if !is_retryable(error) => self.uncertain = None,
            Err(Error::Uncertain(facts)) => self.uncertain.clone_from(&facts.pending),
            _ => {}
        }
        result
    }

    async fn claim(&self) -> Result<Lease, Error> {
        let timeout = self.keyspace.timeout();
        // The other half of the term is left for the first renewal.
        let keyspace = self.keyspace.with_timeout(timeout.min(self.term / 2));
        let (sent, granted) = if let Some(put) = &self.uncertain {
            // The grant may be old, so it is renewed before it is relied on.
            let own = keyspace.send_write(&put.request, Some(put.first_sent)).await?;
            (Moment::now(), keyspace.put_if_unchanged(&self.key, self.holder.clone(), &own.context).await?)
        } else {
            let entry = self.keyspace.get(&self.key).await?;
            if entry.state() == State::Found {
                return Err(Error::Changed { context: entry.context });
            }
            (Moment::now(), keyspace.put_if_absent(&self.key, self.holder.clone()).await?)
        };
        let token = granted.revision().ok_or_else(|| Error::protocol("the lease has no revision"))?;
        let (extend, renewals) = watch::channel(sent);
        let (wanted, released) = oneshot::channel();
        let task = tokio::spawn(self.clone().keep(granted.context, sent, extend, released));
        Ok(Lease { token, renewals, term: self.term, wanted, task, timeout })
    }

    async fn keep(
        self,
        mut context: Context,
        mut renewed: Moment,
        renewals: watch::Sender<Moment>,
        mut released: oneshot::Receiver<()>,
    ) {
        while timeout_at(renewed.monotonic + self.term / RENEWALS_PER_TERM, &mut released).await.is_err() {
            let sent = Moment::now();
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
            renewals.send_replace(sent);
        }
        drop(renewals);
        let _ = self.keyspace.delete_if_unchanged(&self.key, &context).await;
    }
}

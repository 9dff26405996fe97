//! Limits how many requests run at once. `docs/decisions/storage.md` gives the reasons.
//!
//! A caller can stop polling its requests, as `buffered` does while the body of its loop makes another call. If those
//! requests held all slots, that call would wait in vain. So only half of the slots go to requests that their callers
//! poll, and all other requests run as tasks.
//!
//! The default timeout starts with a request's turn. If the wait counted, the end of a long burst would fail on a
//! healthy cluster. Waiting requests give up together when the queue has stalled, so that an outage does not cost
//! one timeout for every 256 of them. A timeout that the program has set includes the wait, because the program
//! relies on it.

use crate::{error::Error, reply_sizes::ReplySizes, retry::is_retryable};
use parking_lot::Mutex;
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::JoinSet,
    time::Instant,
};

const WAITING_MAX: usize = 100_000;
const SLOT_BYTES: usize = 32 << 10;
/// One such part of an explicit timeout is kept for the answer. A write that is sent later would end as uncertain.
const TIMEOUT_PARTS: u32 = 10;

/// Decides the race between a request that leaves the queue and a caller that drops it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ticket(Arc<AtomicBool>);

impl Ticket {
    /// Returns true only for the first call among all clones.
    pub(crate) fn take(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

/// What a request counts for.
pub(crate) enum Size<K> {
    Bytes(usize),
    /// As much as recent replies from this keyspace.
    ReplyFrom(K),
}

/// A semaphore whose waiters take their turns in order.
pub(crate) struct Limiter {
    slots: Semaphore,
    inline_slots: Semaphore,
    /// The most slots that one request takes: as many as inline requests always leave.
    share_max: usize,
    waiting: Semaphore,
    /// Held by the first waiter, so that each is weighed only in its turn.
    front: tokio::sync::Mutex<()>,
    pub(crate) replies: ReplySizes,
    answered_at: Mutex<Instant>,
}

impl Limiter {
    pub(crate) fn new(slots: usize) -> Limiter {
        let slots = slots.clamp(1, Semaphore::MAX_PERMITS);
        Limiter {
            slots: Semaphore::new(slots),
            inline_slots: Semaphore::new(slots / 2),
            share_max: slots.div_ceil(2),
            waiting: Semaphore::new(WAITING_MAX),
            front: tokio::sync::Mutex::default(),
            replies: ReplySizes::default(),
            answered_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the permits for a request that its caller polls, if they are free.
    pub(crate) fn try_inline(&self, size: &Size<&str>) -> Option<[SemaphorePermit<'_>; 2]> {
        let slots = self.slots_for(size);
        Some([self.inline_slots.try_acquire_many(slots).ok()?, self.slots.try_acquire_many(slots).ok()?])
    }

    /// Runs `send` as a task in its turn, unless no earlier request gets a final answer for `timeout`. Dropping the
    /// returned future cancels it. `send` gets its timeout, less the wait if that `is_explicit`.
    pub(crate) async fn spawn<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send>(
        self: &Arc<Self>,
        size: Size<&str>,
        timeout: Duration,
        is_explicit: bool,
        send: impl FnOnce(Duration) -> F + Send + 'static,
    ) -> Result<T, Error> {
        let (limiter, began) = (Arc::clone(self), Instant::now());
        let size = match size {
            Size::Bytes(bytes) => Size::Bytes(bytes),
            Size::ReplyFrom(keyspace) => Size::ReplyFrom(keyspace.to_owned()),
        };
        let mut task = JoinSet::new();
        task.spawn(async move {
            let turn = limiter.wait(size, timeout);
            let (_slot, left) = if is_explicit {
                let wait_max = timeout - timeout / TIMEOUT_PARTS;
                match tokio::time::timeout(wait_max.saturating_sub(began.elapsed()), turn).await {
                    Ok(slot) if began.elapsed() < wait_max => {
                        (slot?, timeout.saturating_sub(began.elapsed()))
                    }
                    _ => return Err(Error::not_sent("its time ran out in the queue")),
                }
            } else {
                (turn.await?, timeout)
            };
            let result = send(left).await;
            if !result.as_ref().is_err_and(is_retryable) {
                *limiter.answered_at.lock() = Instant::now();
            }
            result
        });
        match task.join_next().await {
            Some(Ok(result)) => result,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and is about to drop the caller too.
            _ => std::future::pending().await,
        }
    }

    fn slots_for(&self, size: &Size<impl AsRef<str>>) -> u32 {
        let bytes = match size {
            Size::Bytes(bytes) => *bytes,
            Size::ReplyFrom(keyspace) => self.replies.estimate(keyspace.as_ref()),
        };
        (1 + bytes / SLOT_BYTES).min(self.share_max) as u32
    }

    async fn wait(&self, size: Size<String>, timeout: Duration) -> Result<SemaphorePermit<'_>, Error> {
        let Ok(_place) = self.waiting.try_acquire() else {
            return Err(Error::not_sent(&format!("{WAITING_MAX} requests are waiting")));
        };
        let mut turn = pin!(async {
            let _front = self.front.lock().await;
            self.slots.acquire_many(self.slots_for(&size)).await
        });
        let mut left = timeout;
        loop {
            if let Ok(slot) = tokio::time::timeout(left, &mut turn).await {
                return Ok(slot.expect("the semaphore is never closed"));
            }
            left = timeout.saturating_sub(self.answered_at.lock().elapsed());
            if left.is_zero() {
                return Err(Error::not_sent("earlier requests got no answer"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_weighs_as_much_as_earlier_replies() {
        let limiter = Limiter::new(256);
        for _ in 0..100 {
            limiter.replies.record("large", 1_000_000);
            limiter.replies.record("small", 100);
        }
        assert_eq!(
            ["large", "small", "new"].map(|name| limiter.slots_for(&Size::ReplyFrom(name))),
            [31, 1, 9]
        );
    }

    #[tokio::test]
    async fn only_an_explicit_timeout_includes_the_wait() {
        let limiter = Arc::new(Limiter::new(1));
        let send = |left| async move { Ok(left) };
        assert!(limiter.spawn(Size::Bytes(0), Duration::ZERO, false, send).await.is_ok());
        let late = limiter.spawn(Size::Bytes(0), Duration::ZERO, true, send).await;
        assert!(matches!(late, Err(Error::Unavailable { sent: false, .. })));
    }
}

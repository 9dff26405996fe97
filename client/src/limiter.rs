//! Limits how many requests run at once. `docs/decisions/pipelining.md` gives the reasons.
//!
//! A caller can stop polling its requests, as `buffered` does while the body of its loop makes another call. If those
//! requests held all slots, that call would wait in vain. So only half of the slots go to requests that their callers
//! poll, and all other requests run as tasks.

use crate::{error::Error, retry::is_retryable};
use parking_lot::Mutex;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::JoinSet,
    time::Instant,
};

const WAITING_MAX: usize = 100_000;
const SLOT_BYTES: usize = 32 << 10;

/// A semaphore whose waiters take their turns in order, and give up only if the queue has stalled.
pub(crate) struct Limiter {
    slots: Semaphore,
    inline_slots: Semaphore,
    /// The most slots that one request takes: as many as inline requests always leave.
    share_max: usize,
    waiting: Semaphore,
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
            answered_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the permits for a request that its caller polls, if they are free.
    pub(crate) fn try_inline(&self, bytes: usize) -> Option<[SemaphorePermit<'_>; 2]> {
        let slots = self.slots_for(bytes);
        Some([self.inline_slots.try_acquire_many(slots).ok()?, self.slots.try_acquire_many(slots).ok()?])
    }

    /// Runs `send` as a task in its turn, unless no earlier request gets a final answer for `timeout`. Dropping the
    /// returned future cancels it.
    pub(crate) async fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        bytes: usize,
        timeout: Duration,
        send: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let limiter = Arc::clone(self);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _slot = limiter.wait(bytes, timeout).await?;
            let result = send.await;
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

    fn slots_for(&self, bytes: usize) -> u32 {
        (1 + bytes / SLOT_BYTES).min(self.share_max) as u32
    }

    async fn wait(&self, bytes: usize, timeout: Duration) -> Result<SemaphorePermit<'_>, Error> {
        let Ok(_place) = self.waiting.try_acquire() else {
            return Err(Error::not_sent(&format!("{WAITING_MAX} requests are waiting")));
        };
        let mut turn = pin!(self.slots.acquire_many(self.slots_for(bytes)));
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

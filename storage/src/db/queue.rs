//! The write queue, which passes writes from any thread to the log thread in groups.
//!
//! Every submitted write completes exactly once, either through the sink or by waking a blocked caller.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::Inner;
use crate::error::Error;
use crate::limits;
use crate::metrics::Counters;
use crate::options::Background;
use crate::packed::PackedBody;
use crate::record::{Durability, Op, Write};

/// Returns a body's stored form, if the submitter has it.
type Packer<'a> = &'a mut dyn FnMut(&Bytes) -> Option<PackedBody>;

/// The recipient of a write's result.
#[derive(Clone)]
pub(super) enum Waiter {
    Ticket(u64),
    Blocked(Arc<Blocked>),
}

/// A caller that is blocked in `Db::write`.
#[derive(Default)]
pub(super) struct Blocked {
    result: Mutex<Option<Result<(), Error>>>,
    done: Condvar,
}

/// A write in the queue.
pub(super) struct Queued {
    pub(super) waiter: Waiter,
    pub(super) ops: Vec<Op>,
    /// The stored forms that the submitter supplied, sorted by the index of their operation.
    pub(super) packed: Vec<(usize, PackedBody)>,
    pub(super) durability: Durability,
    pub(super) bytes: usize,
    /// The error of a rejected write. It is queued anyway, so that the log thread completes it.
    pub(super) refused: Option<Error>,
}

#[derive(Default)]
struct Waiting {
    writes: Vec<Queued>,
    bytes: usize,
    /// Whether the queue has been closed.
    closed: bool,
}

/// The writes that are waiting to be committed.
#[derive(Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.waiting.lock().writes.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.waiting.lock().bytes
    }

    pub(super) fn wake(&self) {
        // Take the lock, so that no thread is between its check and its wait.
        let _waiting = self.waiting.lock();
        self.arrived.notify_all();
    }

    /// Closes the queue to new writes, and returns the remaining ones.
    pub(super) fn close(&self) -> Vec<Queued> {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        waiting.bytes = 0;
        std::mem::take(&mut waiting.writes)
    }

    /// Removes a group of at most about `bytes_max` bytes, but at least one write.
    pub(super) fn take(&self, bytes_max: usize) -> Vec<Queued> {
        let mut waiting = self.waiting.lock();
        if waiting.bytes <= bytes_max {
            waiting.bytes = 0;
            return std::mem::take(&mut waiting.writes);
        }
        let mut sum = 0;
        let fits = |write: &&Queued| {
            let before = sum;
            sum += write.bytes;
            before == 0 || sum <= bytes_max
        };
        let count = waiting.writes.iter().take_while(fits).count();
        let rest = waiting.writes.split_off(count);
        let taken = std::mem::replace(&mut waiting.writes, rest);
        waiting.bytes -= taken.iter().map(|write| write.bytes).sum::<usize>();
        taken
    }

    /// Waits until there is something to commit, the deadline passes, or someone calls `wake`.
    pub(super) fn wait(&self, deadline: Option<Instant>, stop: impl Fn() -> bool) {
        let mut waiting = self.waiting.lock();
        if !waiting.writes.is_empty() || stop() {
            return;
        }
        match deadline {
            Some(deadline) => {
                self.arrived.wait_until(&mut waiting, deadline);
            }
            None => self.arrived.wait(&mut waiting),
        }
    }
}

impl Inner {
    pub(super) fn submit(&self, writes: Vec<Write>, packer: Packer) {
        if !writes.is_empty() {
            self.enqueue(
                writes.into_iter().map(|write| (Waiter::Ticket(write.ticket), write.ops, write.durability)),
                packer,
            );
        }
    }

    /// Queues writes for the log thread or `step`. If the queue is closed, fails them immediately.
    fn enqueue(&self, writes: impl Iterator<Item = (Waiter, Vec<Op>, Durability)>, packer: Packer) {
        let mut waiting = self.queue.waiting.lock();
        if waiting.closed {
            drop(waiting);
            self.complete(writes.map(|(waiter, _, _)| waiter), Err(Error::NotOpen));
            return;
        }
        for (waiter, ops, durability) in writes {
            let (bytes, refused) = match limits::check(&ops) {
                Ok(bytes) if waiting.bytes + bytes > self.options.queue_bytes_max && waiting.bytes > 0 => {
                    Counters::add(&self.counters.overloaded, 1);
                    (0, Some(Error::Overloaded))
                }
                Ok(bytes) => (bytes, None),
                Err(error) => (0, Some(error)),
            };
            let ops = if refused.is_some() { Vec::new() } else { ops };
            waiting.bytes += bytes;
            let packed = ops.iter().enumerate().filter_map(|(at, op)| {
                let (Op::Put { record, .. } | Op::Merge { record, .. }) = op else { return None };
                let body = Some(&record.body).filter(|body| body.len() >= self.options.large_value_bytes)?;
                Some((at, packer(body)?))
            });
            waiting.writes.push(Queued { waiter, packed: packed.collect(), ops, durability, bytes, refused });
        }
        drop(waiting);
        self.queue.arrived.notify_one();
    }

    /// Fails the queued writes when the last handle is dropped without a close.
    pub(super) fn abandon_queue(&self) {
        let left = self.queue.close();
        // Dropping a stepped database simulates a crash, so no write completes.
        if self.options.background != Background::Stepped {
            self.complete(left.into_iter().map(|write| write.waiter), Err(Error::NotOpen));
        }
    }

    pub(super) fn write_and_wait(&self, ops: Vec<Op>, durability: Durability) -> Result<(), Error> {
        self.check_usable()?;
        let blocked = Arc::new(Blocked::default());
        self.enqueue([(Waiter::Blocked(blocked.clone()), ops, durability)].into_iter(), &mut |_| None);
        if self.options.background == Background::Stepped {
            while blocked.result.lock().is_none() {
                self.step();
            }
        }
        let mut result = blocked.result.lock();
        while result.is_none() {
            blocked.done.wait(&mut result);
        }
        result.take().expect("the loop waited for it")
    }

    /// Notifies the sink, and then the callers blocked in `write`. When `write` returns, all earlier
    /// submissions have therefore completed.
    pub(super) fn complete(&self, waiters: impl IntoIterator<Item = Waiter>, result: Result<(), Error>) {
        let mut tickets = Vec::new();
        let mut waiting = Vec::new();
        for waiter in waiters {
            match waiter {
                Waiter::Ticket(ticket) => tickets.push(ticket),
                Waiter::Blocked(blocked) => waiting.push(blocked),
            }
        }
        if !tickets.is_empty() {
            self.sink.committed(&tickets, result.clone());
        }
        for blocked in waiting {
            *blocked.result.lock() = Some(result.clone());
            blocked.done.notify_all();
        }
    }
}

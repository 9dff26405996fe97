//! Group commit: many writes share one WAL write, one sync and one completion call.
//!
//! Submitters only append to a queue. One thread (or `step`) takes a group in submission order, writes it to
//! the WAL, syncs if required, applies it to the memtable and then notifies the sink. There is no batching
//! delay: a group is whatever arrived while the previous one was being synced.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::queue::{Queued, Waiter};
use super::{Inner, Step};
use crate::compress;
use crate::error::Error;
use crate::fragment::{Body, Kind};
use crate::limits;
use crate::memtable::Memtable;
use crate::metrics::Counters;
use crate::names;
use crate::options::{Background, Options};
use crate::packed::PackedBody;
use crate::record::{Durability, Op};
use crate::wal::deltas::{DeltaEncoder, StagedBases};
use crate::wal::format::{Delta, FrameBuilder, frame_len};
use crate::wal::writer::LogWriter;

/// Raw bodies up to this size are copied into the log frame's buffer.
const COPY_RAW_BYTES_MAX: usize = 16 << 10;
/// Upper bound on the encoded size of an operation's kind and lengths.
const FRAMING_BYTES: usize = 16;
/// A memtable is flushed early once the entries of removed keys take one in this many bytes of its limit. With the
/// records that were written along with them, they take several times as much.
const REMOVED_DIVISOR: usize = 12;
/// A log ends once its deltas stand for this many times the memtable's limit, which bounds the time of a replay.
const REBUILT_MEMTABLES_MAX: usize = 64;

/// The active WAL and its state.
pub(super) struct LogState {
    pub(super) writer: LogWriter,
    pub(super) deltas: DeltaEncoder,
    /// When the oldest unsynced `Durability::Interval` write was written. Unused in stepped mode.
    pub(super) unsynced_since: Option<Instant>,
    /// After a failed log rotation, the memtable size at which it is retried. Otherwise 0.
    pub(super) retry_at_bytes: usize,
    /// Set by `close`: nothing may be appended after the seal.
    pub(super) sealed: bool,
}

impl Inner {
    /// Runs the log thread until the database is closed.
    pub(super) fn log_thread(&self) {
        loop {
            let deadline = self.log.lock().unsynced_since.map(|since| since + self.options.sync_interval);
            self.queue.wait(deadline, || self.is_closed());
            if self.queue.len() > 0 {
                self.throttle_writes();
                self.commit_group();
            } else if self.is_closed() {
                return;
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                // After an error the sync is still due, or the database is poisoned, which later commits report.
                let _ = self.sync_log();
            }
        }
    }

    /// Commits one group. Returns the number of completed writes, including rejected ones.
    pub(super) fn commit_group(&self) -> usize {
        let mut log = self.log.lock();
        let mut group = self.queue.take(self.options.group_bytes_max);
        let count = group.len();
        group.retain(|write| {
            let Some(error) = &write.refused else { return true };
            self.complete([write.waiter.clone()], Err(error.clone()));
            false
        });
        let mut accepted = self.refuse_values_while_full(group);
        let mut result = self.commit_accepted(&mut log, &accepted);
        if matches!(result, Err(Error::NoSpace { .. })) && self.release_ballast() {
            accepted = self.refuse_values_while_full(accepted);
            result = self.commit_accepted(&mut log, &accepted);
        }
        drop(log);
        self.complete(accepted.into_iter().map(|write| write.waiter), result);
        count
    }

    /// If the disk is full, fails the writes that may not use its reserve. Returns the remaining writes.
    fn refuse_values_while_full(&self, group: Vec<Queued>) -> Vec<Queued> {
        if !self.is_full() || group.iter().all(|write| self.is_allowed_when_full(&write.ops)) {
            return group;
        }
        self.restore_ballast();
        if !self.is_full() {
            return group;
        }
        let (accepted, refused): (Vec<_>, Vec<_>) =
            group.into_iter().partition(|write| self.is_allowed_when_full(&write.ops));
        let error =
            Error::NoSpace { file: names::ballast(&self.dir), needed_bytes: Some(self.lacking_bytes()) };
        self.complete(refused.into_iter().map(|write| write.waiter), Err(error));
        accepted
    }

    fn commit_accepted(&self, log: &mut LogState, group: &[Queued]) -> Result<(), Error> {
        if group.is_empty() {
            return Ok(());
        }
        self.check_poison()?;
        if log.sealed {
            return Err(Error::NotOpen);
        }
        self.maybe_rotate(log)?;
        let sync = group.iter().any(|write| write.durability == Durability::Sync);
        let interval = group.iter().any(|write| write.durability == Durability::Interval);
        let bytes = group.iter().map(|write| write.bytes).sum::<usize>();
        let append = AssertUnwindSafe(|| {
            let staged = self.stage(group, &mut log.deltas);
            self.append_and_apply(log, staged, sync)
        });
        let result = catch_unwind(append).unwrap_or_else(|panic| {
            // The caller's fold panicked. Fail all waiters, so that none blocks forever.
            let cause = "panic during commit".to_owned();
            let waiters: Vec<Waiter> = group.iter().map(|write| write.waiter.clone()).collect();
            self.complete(waiters, Err(self.poison(&Error::Poisoned { cause })));
            resume_unwind(panic)
        });
        if result.is_ok() {
            Counters::add(&self.counters.ingested_bytes, bytes as u64);
            let body_bytes: usize = group.iter().flat_map(|write| &write.ops).map(Op::body_bytes).sum();
            Counters::add(&self.counters.ingested_body_bytes, body_bytes as u64);
            let threads = self.options.background != Background::Stepped;
            if sync {
                log.unsynced_since = None;
            } else if interval && threads && log.unsynced_since.is_none() {
                log.unsynced_since = Some(Instant::now());
            }
        }
        result
    }

    /// Returns each operation's body for the memtable, and the delta that replaces it in the log, if any.
    fn pack_bodies(&self, writes: &[Queued], deltas: &mut DeltaEncoder) -> Vec<(Body, Option<Delta>)> {
        let ops = || writes.iter().flat_map(|write| &write.ops);
        let tries_deltas = ops().any(|op| deltas.is_large(op.body_bytes()));
        let mut bases = tries_deltas.then(StagedBases::default);
        let mut packed = Vec::with_capacity(ops().count());
        for write in writes {
            let mut supplied = write.packed.iter().peekable();
            for (at, op) in write.ops.iter().enumerate() {
                let supplied = supplied.next_if(|(of, _)| *of == at);
                let (mut body, mut delta) = (Body::default(), None);
                if let Op::Put { key, record } | Op::Merge { key, record } = op {
                    let raw = &record.body;
                    let supplied = supplied.map(|(_, body)| body).filter(|body| body.is_form_of(raw));
                    if let Some(bases) = bases.as_ref().filter(|_| deltas.is_large(raw.len())) {
                        let forms = supplied.cloned().unwrap_or_else(|| PackedBody::pack(raw.clone()));
                        delta = deltas.encode(key, &forms, bases);
                        if delta.is_some() {
                            body = Body::of_delta(forms.to_base());
                        }
                    }
                    if delta.is_none() {
                        let stored = supplied.map(PackedBody::stored_form);
                        body = detach(stored.unwrap_or_else(|| pack(&self.options, raw.clone())), raw);
                    }
                }
                if let Some(bases) = &mut bases {
                    bases.note(kind_of(op), op.key(), &body);
                }
                packed.push((body, delta));
            }
        }
        packed
    }

    /// Encodes writes into one frame. Bodies are compressed first, so that the buffer, which the memtable
    /// retains, can be allocated without spare capacity.
    fn stage(&self, writes: &[Queued], deltas: &mut DeltaEncoder) -> FrameBuilder {
        let ops = || writes.iter().flat_map(|write| &write.ops);
        let packed = self.pack_bodies(writes, deltas);
        let heads_and_keys = ops().map(|op| match op {
            Op::Put { key, record } | Op::Merge { key, record } => key.len() + record.head.len(),
            Op::Remove { key } => key.len(),
        });
        let copied = packed.iter().map(|(body, delta)| match delta {
            Some(delta) => size_of_val(&delta.checksum) + delta.instructions.len(),
            None if has_own_buffer(body) => 0,
            None => body.stored.len(),
        });
        let framing = FRAMING_BYTES * (packed.len() + writes.len());
        let mut staged =
            FrameBuilder::with_capacity(heads_and_keys.sum::<usize>() + copied.sum::<usize>() + framing);
        let mut packed = packed.into_iter();
        for write in writes {
            staged.begin_write(write.ops.len());
            for (op, (body, delta)) in write.ops.iter().zip(&mut packed) {
                let own_buffer = has_own_buffer(&body);
                match op {
                    Op::Put { key, record } | Op::Merge { key, record } => match delta {
                        Some(delta) => staged.push_delta(kind_of(op), key, &record.head, body, &delta),
                        None => staged.push(kind_of(op), key, &record.head, body, own_buffer),
                    },
                    Op::Remove { key } => staged.push_remove(key),
                }
            }
        }
        staged
    }

    fn append_and_apply(&self, log: &mut LogState, staged: FrameBuilder, sync: bool) -> Result<(), Error> {
        // An append may also wait for the device, so its time counts towards the sync latency.
        let began = Instant::now();
        let padded_bytes = log.writer.append(&staged, sync).map_err(|error| self.failed_append(error))?;
        let frame_bytes = frame_len(staged.payload_len());
        Counters::add(&self.counters.log_padding_bytes, padded_bytes - frame_bytes);
        if sync {
            self.sync(log, began)?;
        }
        let writes = u64::from(staged.writes);
        let memtable = self.read_state().active.clone();
        let ops = staged.into_ops();
        memtable.charge(frame_bytes as usize);
        Counters::add(&self.counters.commit_groups, 1);
        Counters::add(&self.counters.writes, writes);
        Counters::add(&self.counters.ops, ops.len() as u64);
        Counters::add(&self.counters.log_bytes, frame_bytes);
        for (key, fragment) in ops {
            if fragment.rebuilt_bytes() > 0 {
                Counters::add(&self.counters.log_deltas, 1);
            }
            log.deltas.appended(&key, &fragment);
            memtable.insert(key, fragment, self.fold.as_ref(), &mut |body| pack(&self.options, body));
        }
        Ok(())
    }

    /// Poisons the database, unless the disk is only full. In that case the log's position has not moved, and the
    /// next frame overwrites the half-written one.
    fn failed_append(&self, error: Error) -> Error {
        if matches!(error, Error::NoSpace { .. }) { error } else { self.poison(&error) }
    }

    /// Rotates the log and the memtable if either is full. A failed rotation is tolerated for a while,
    /// because the old log can still grow. Failed flushes are tolerated until the limit of frozen memtables
    /// is reached.
    fn maybe_rotate(&self, log: &mut LogState) -> Result<(), Error> {
        let read_state = self.read_state();
        // Each limit is scaled to that of the memtable.
        let log_share = log.writer.written() as f64 / self.options.log_bytes_max as f64;
        let held = (read_state.active.bytes())
            .max(read_state.active.rebuilt_bytes() / REBUILT_MEMTABLES_MAX)
            .max((log_share * self.options.memtable_bytes as f64) as usize);
        // Scans step over removed keys, and a flush drops them. An early flush must not make writes stall or fail.
        let is_worth_flushing = read_state.active.removed_bytes()
            >= self.options.memtable_bytes / REMOVED_DIVISOR
            && read_state.frozen.is_empty()
            && !self.is_full();
        if held < self.options.memtable_bytes && !is_worth_flushing {
            return Ok(());
        }
        if read_state.frozen.len() >= self.options.memtables_frozen_max
            && let Some(failure) = self.background.flush_failure()
        {
            return Err(failure);
        }
        if held < log.retry_at_bytes {
            return Ok(());
        }
        self.end_idle();
        let held_max = 4 * self.options.memtable_bytes;
        match self.rotate(log) {
            Err(error) if self.check_poison().is_ok() && held < held_max => {
                // Back off, because a retry at the next commit would probably fail too.
                log.retry_at_bytes = (held + self.options.memtable_bytes / 4).min(held_max);
                tracing::warn!(%error, "failed to rotate the WAL; continuing with the current file");
                Ok(())
            }
            other => other,
        }
    }

    /// Seals the log and the memtable and starts the next ones. Does nothing while the memtable is empty.
    pub(super) fn rotate(&self, log: &mut LogState) -> Result<(), Error> {
        // After a failed sync, another one can succeed although the data is lost. The next log would then record
        // that data as durable. Check under the log's lock, because a sync may fail while the caller waits for it.
        self.check_poison()?;
        if self.read_state().active.is_empty() {
            return Ok(());
        }
        if log.writer.has_unsynced() {
            // Sync first, because the next log's header records this log's length as durable.
            self.sync(log, Instant::now())?;
        }
        let writer = self.start_log(&mut log.writer)?;
        let active = Arc::new(Memtable::new(writer.number(), writer.sequence_next()));
        log.writer = writer;
        log.deltas.start_log();
        log.retry_at_bytes = 0;
        log.unsynced_since = None;
        let mut read_state = self.read_state.write();
        *read_state = Arc::new(read_state.frozen_into(active));
        drop(read_state);
        Counters::add(&self.counters.log_rotations, 1);
        self.background.wake();
        Ok(())
    }

    /// Syncs the log if it has unsynced writes, and returns whether it had any.
    pub(super) fn sync_log(&self) -> Result<bool, Error> {
        let mut log = self.log.lock();
        log.unsynced_since = None;
        if !log.writer.has_unsynced() {
            return Ok(false);
        }
        self.check_poison()?;
        let began = Instant::now();
        let mut synced = self.sync(&mut log, began);
        if matches!(synced, Err(Error::NoSpace { .. })) && self.release_ballast() {
            synced = self.sync(&mut log, began);
        }
        if matches!(synced, Err(Error::NoSpace { .. })) {
            log.unsynced_since = Some(began);
        }
        synced.map(|()| true)
    }

    /// Pads and syncs the log. Fails without poisoning the database if the padding finds no space.
    fn sync(&self, log: &mut LogState, began: Instant) -> Result<(), Error> {
        let padding_bytes = log.writer.pad().map_err(|error| self.failed_append(error))?;
        Counters::add(&self.counters.log_padding_bytes, padding_bytes);
        log.writer.sync().map_err(|error| self.poison(&error))?;
        self.counters.synced(began.elapsed());
        Ok(())
    }

    /// Commits the queued writes, then appends an empty frame that proves to recovery that no write is
    /// missing.
    pub(super) fn seal(&self) -> Result<(), Error> {
        while self.queue.len() > 0 {
            self.commit_group();
        }
        let left = self.queue.close();
        self.complete(left.into_iter().map(|write| write.waiter), Err(Error::NotOpen));
        self.sync_log()?;
        let mut log = self.log.lock();
        self.check_poison()?;
        log.sealed = true;
        log.writer.append(&FrameBuilder::default(), true)?;
        log.writer.sync().map_err(|error| self.poison(&error))
    }

    /// Performs one unit of work, chosen by fixed priorities.
    pub(super) fn step(&self) -> Step {
        let crowded = self.read_state().frozen.len() + 1 >= self.options.memtables_frozen_max;
        if crowded && self.flush_one() {
            return Step::Flushed;
        }
        if self.queue.len() > 0 {
            self.background.retry_failed_work();
            return Step::Committed { n: self.commit_group() };
        }
        if self.check_usable().is_err() {
            return Step::Idle;
        }
        if self.flush_one() {
            return Step::Flushed;
        }
        if self.compact_one() {
            return Step::Compacted;
        }
        // After an error the sync is still due, or the database is poisoned, which the next call reports.
        if self.sync_log().unwrap_or(false) {
            return Step::Synced;
        }
        if self.on_idle() && self.flush_one() { Step::Flushed } else { Step::Idle }
    }
}

fn kind_of(op: &Op) -> Kind {
    match op {
        Op::Put { .. } => Kind::Put,
        Op::Merge { .. } => Kind::Merge,
        Op::Remove { .. } => Kind::Remove,
    }
}

/// Converts a body to its stored form. A large body is compressed if that saves space, and is never
/// recompressed later.
pub(super) fn pack(options: &Options, raw: Bytes) -> Body {
    if raw.len() >= options.large_value_bytes
        && let Some(stored) = compress::compress(&raw, options.value_zstd_level)
    {
        return Body { stored: stored.into(), raw_len: raw.len() as u32, zstd: true, from_delta: false };
    }
    Body::raw(raw)
}

/// Copies a large uncompressed body into its own buffer, because the caller's bytes may be a slice that would
/// keep a whole receive buffer alive. Small bodies are copied with the frame instead.
fn detach(body: Body, callers: &Bytes) -> Body {
    if body.zstd || !has_own_buffer(&body) {
        return body;
    }
    Body::raw(Bytes::copy_from_slice(callers))
}

/// Returns whether a body keeps its own buffer in the WAL frame and the memtable.
fn has_own_buffer(body: &Body) -> bool {
    body.zstd || body.stored.len() > COPY_RAW_BYTES_MAX
}

const _: () = assert!(limits::WRITE_BYTES_MAX * 2 < crate::wal::format::PAYLOAD_BYTES_MAX);

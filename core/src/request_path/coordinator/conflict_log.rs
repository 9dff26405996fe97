//! Writes resolutions to their keyspace's conflict log, as ordinary puts.
//!
//! A write-back waits until its entry is complete, and is dropped if that fails (R21). In a keyspace that merges at
//! write, so does a put or a get that would discard an edit, which then stays a sibling. Other resolutions that are
//! only shown to a reader are logged in the background, and counted as a miss if that fails.
//!
//! Reads log too, because a client that saves an edit of the resolved value replaces the siblings before any
//! write-back. A get of a document waits for its entry, because its reader's next put may reach a node that lacks
//! the siblings, and so can log nothing. A put waits so that its reply can name the entry.

use super::{Action, Coordinator};
use crate::cluster::view;
use crate::model::plugin::PluginAnswer;

use crate::base::id::{Millis, OpId, RequestId};
use crate::base::key;
use crate::base::mutant::mutant;
use crate::cluster::conflict::{Conflict, EntryId, LogEntry};
use crate::model::catalog::KeyspaceEntry;
use crate::model::quorum::{Count, Scope};
use crate::model::request::{Basis, Level, MergeOptions, Operation, Request, Sloppiness};
use crate::model::target::Target;
use crate::model::version::KeyState;
use crate::request_path::admitted::{LogWaiter, PreReadResult, Resolved};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The rate at which one node may write entries.
const BYTES_PER_S: usize = 16 << 20;
/// The maximum number of entries that are being written.
const WRITING_MAX: usize = 1_024;
/// The maximum number of entries that are remembered, so that repeated reads do not write them again.
const RECENT_MAX: usize = 16_384;
/// Why a reader gets the siblings of a document.
const NOT_LOGGED: &str = "the merge may discard an edit, and the conflict log cannot be written";

/// Identifies a resolution more cheaply than its encoded entry.
type Fingerprint = [u8; 32];

/// The entries that this node is writing or has recently written.
#[derive(Default)]
pub(super) struct LogWriter {
    /// The entries by the id of their put in flight.
    writing: BTreeMap<OpId, Writing>,
    /// When each recent entry must be written again, which is halfway to its expiry.
    recent: BTreeMap<Fingerprint, Millis>,
    /// The current second, and the bytes of the entries that were begun in it.
    spent: (u64, usize),
}

/// What an entry is written for.
enum Purpose {
    Read(Box<Resolved>, Fingerprint),
    Merge(OpId, Option<EntryId>),
}

struct Writing {
    purpose: Purpose,
    /// The name of the log's keyspace.
    log: String,
    level: Level,
    ttl_ms: u64,
    /// The keys and values that remain to be written. The last is next.
    rows: Vec<(Bytes, Bytes)>,
    deadline: Millis,
}

impl LogWriter {
    pub(super) fn is_writing(&self, op: OpId) -> bool {
        self.writing.contains_key(&op)
    }

    fn remember(&mut self, now: Millis, resolved: &Resolved, fingerprint: Fingerprint) {
        if self.recent.len() >= RECENT_MAX {
            self.recent.clear();
        }
        let retention_ms = resolved.read.target.entry.settings.conflict_log_ms.unwrap_or(0);
        self.recent.insert(fingerprint, now.after(retention_ms / 2));
    }
}

impl Resolved {
    fn is_settled_by_plugin(&self) -> bool {
        self.answer.clone().is_some_and(|answer| {
            matches!(view::resolved_value(answer, &[]), Ok(_) | Err(PluginAnswer::Delete))
        })
    }

    /// Returns whether the keyspace logs only what may have discarded something, and this resolution has not.
    fn is_exempt(&self) -> bool {
        let KeyState::Causal(siblings) = &self.read.state else { return false };
        let report = self.answer.as_ref().and_then(PluginAnswer::report);
        self.read.target.entry.settings.merge_at_write
            && siblings.values().count() == siblings.len()
            && report.is_some_and(|report| !report.may_have_discarded())
    }

    fn fingerprint(&self) -> Fingerprint {
        let PreReadResult { target, state, viewed_at, .. } = &self.read;
        let mut hasher = blake3::Hasher::new();
        hasher.update(&state.live_at(*viewed_at).digest().0).update(&[u8::from(self.is_settled_by_plugin())]);
        hasher
            .update(&target.entry.revision.counter.to_be_bytes())
            .update(&target.storage_key)
            .finalize()
            .into()
    }

    fn entry(&self) -> Option<LogEntry> {
        let PreReadResult { target, state, viewed_at, .. } = &self.read;
        let conflict = Conflict::of(&target.entry, target.key.clone(), &state.live_at(*viewed_at))?;
        let (plugin, answer) = match self.answer.clone().map(|answer| conflict.answer(answer)) {
            Some(Ok(answer)) => (target.entry.settings.policy.plugin().map(|plugin| plugin.hash), answer),
            _ => (None, conflict.answer_without_plugin()),
        };
        let report = self.answer.as_ref().and_then(PluginAnswer::report).cloned();
        Some(LogEntry { conflict, plugin, epoch: target.entry.epoch, answer, report })
    }
}

/// Returns the level of an entry that no client waits for. It is about to become the only record of acknowledged writes,
/// so it gets a second copy even in a datacenter with a single replica.
fn level_of_entry(cluster_view: &ClusterView, target: &Target) -> Level {
    let need = Count::Majority.within(Scope::Local);
    let has_second = cluster_view.count_reachable(cluster_view.primaries(target)) > 1;
    if has_second && cluster_view.requirement(target, need).needed == 1 {
        Level::Count(2)
    } else {
        Level::Keyspace
    }
}

impl Coordinator {
    /// Starts writing the entry of a resolution.
    pub(crate) fn log_resolution(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        resolved: Box<Resolved>,
    ) {
        if resolved.is_exempt() {
            return self.resume_waiter(*resolved);
        }
        let (log, fingerprint) = (&mut self.conflict_log, resolved.fingerprint());
        if resolved.waiter == LogWaiter::WriteBack {
            if !resolved.is_settled_by_plugin() {
                return;
            }
        } else if log.recent.get(&fingerprint).is_some_and(|again| ctx.now < *again) {
            return self.resume_waiter(*resolved);
        }
        if log.spent.0 != ctx.now.0 / 1_000 {
            log.spent = (ctx.now.0 / 1_000, 0);
        }
        let level = match resolved.waiter {
            // Like a put, a get that waits needs no limit, because it slows down its client.
            LogWaiter::Get(_, level) => level,
            _ if log.writing.len() >= WRITING_MAX || log.spent.1 >= BYTES_PER_S => {
                return self.not_logged(ctx, &resolved);
            }
            _ => level_of_entry(cluster_view, &resolved.read.target),
        };
        let PreReadResult { target, viewed_at, .. } = &resolved.read;
        let (Some(entry), Some(retention_ms)) = (resolved.entry(), target.entry.settings.conflict_log_ms)
        else {
            return self.not_logged(ctx, &resolved);
        };
        let (rows, ttl_ms) = (entry.rows(), entry.ttl_ms(retention_ms, *viewed_at));
        log.spent.1 += rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        // Other readers can rely on an unfinished entry only if its failure is counted as a miss.
        if resolved.waiter == LogWaiter::Nobody {
            log.remember(ctx.now, &resolved, fingerprint);
        }
        let log = KeyspaceEntry::log_name(&resolved.read.target.entry.name);
        let purpose = Purpose::Read(resolved, fingerprint);
        self.write_next_row(ctx, Writing { purpose, log, level, ttl_ms, rows, deadline: ctx.now });
    }

    /// Starts writing the entry that a put waits for. It needs no rate limit, because it slows down its client.
    pub(crate) fn log_merge(
        &mut self,
        ctx: &mut StepContext,
        write: OpId,
        keyspace: &str,
        level: Level,
        ttl_ms: u64,
        entry: &LogEntry,
    ) {
        let rows = entry.rows();
        let id = rows.last().and_then(|(index_key, _)| EntryId::of_sort_key(key::parts(index_key).1));
        let (purpose, log) = (Purpose::Merge(write, id), KeyspaceEntry::log_name(keyspace));
        self.write_next_row(ctx, Writing { purpose, log, level, ttl_ms, rows, deadline: ctx.now });
    }

    fn resume_waiter(&mut self, Resolved { read, answer, waiter }: Resolved) {
        match (waiter, answer) {
            (LogWaiter::WriteBack, Some(answer)) => self.actions.push(Action::WriteBack(read, answer)),
            (LogWaiter::Get(op, _), Some(answer)) => self.actions.push(Action::JoinLogged(op, answer)),
            _ => {}
        }
    }

    fn write_next_row(&mut self, ctx: &mut StepContext, mut writing: Writing) {
        let Some((key, value)) = writing.rows.pop() else {
            ctx.counters.resolutions_logged += 1;
            return match writing.purpose {
                Purpose::Read(resolved, fingerprint) => {
                    self.conflict_log.remember(ctx.now, &resolved, fingerprint);
                    self.resume_waiter(*resolved)
                }
                Purpose::Merge(write, id) => self.actions.push(Action::MergeLogged(write, id)),
            };
        };
        let (op, deadline) = (ctx.op(), ctx.now.after(ctx.config.timeout_ms));
        let request_id = RequestId((u128::from(ctx.random()) << 64 | u128::from(op.0)).to_be_bytes());
        let put = Operation::Put {
            value,
            content_type: None,
            basis: Basis::Blind,
            request_id,
            ttl_ms: Some(if mutant!(ctx, LogEntryExpiresEarly) { 1 } else { writing.ttl_ms }),
            base: None,
            merge: MergeOptions::default(),
        };
        let request = Request {
            sloppiness: Sloppiness::Sloppy,
            ..Request::strict(writing.log.clone(), key, writing.level, put)
        };
        ctx.set_timer(deadline, Timer::ConflictLog(op));
        self.conflict_log.writing.insert(op, Writing { deadline, ..writing });
        self.actions.push(Action::Coordinate { origin: Origin::ConflictLog(op), request, deadline });
    }

    /// Handles the outcome or the timeout of a put to a conflict log.
    pub(crate) fn log_row_written(&mut self, ctx: &mut StepContext, op: OpId, is_ok: bool) {
        let Some(writing) = self.conflict_log.writing.remove(&op) else { return };
        ctx.clear_timer(writing.deadline, Timer::ConflictLog(op));
        if is_ok {
            return self.write_next_row(ctx, writing);
        }
        match writing.purpose {
            Purpose::Read(resolved, fingerprint) => {
                self.conflict_log.recent.remove(&fingerprint);
                self.not_logged(ctx, &resolved);
            }
            Purpose::Merge(write, _) => self.actions.push(Action::MergeLogged(write, None)),
        }
    }

    fn not_logged(&mut self, ctx: &mut StepContext, resolved: &Resolved) {
        match resolved.waiter {
            LogWaiter::Nobody => ctx.counters.resolutions_unlogged += 1,
            LogWaiter::WriteBack => {
                ctx.counters.write_backs_postponed += 1;
                self.actions.push(Action::WriteBackPostponed);
            }
            LogWaiter::Get(op, _) => {
                self.actions.push(Action::JoinLogged(op, PluginAnswer::Failed(NOT_LOGGED.into())))
            }
        }
    }
}

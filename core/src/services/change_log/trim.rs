//! Removes the oldest entries of the logs: after their retention, when the logs grow too large, or after damage.
//!
//! ```text
//!   the trim position rises ─▶ it is durable ─▶ storage removes the entries
//! ```
//!
//! Every page reports the trim position, so a consumer that is behind it is reset instead of missing changes.
//!
//! Age is measured in the node's running time, so a node that was down for a week still has what nobody could read.

use super::state::{Block, Loading};
use super::{ChangeLogs, Log, Task};
use crate::base::id::KeyspaceId;
use crate::model::change_log::Position;
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, WriteOp};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// A block ends when it spans one part in this many of the retention, or of the size limit.
const BLOCKS: u64 = 16;
/// How often the clock of a log is stored. After a crash, entries are kept longer by at most this.
const SAVE_PERIOD_MS: u64 = 60_000;

impl Log {
    pub(super) fn size_bytes(&self) -> u64 {
        self.new_bytes + self.state.blocks.iter().map(|block| block.bytes).sum::<u64>()
    }

    /// Adds the new entries to the last block, or to a new one.
    fn add_new_entries(&mut self, retention_ms: u64, bytes_max: u64) {
        let (state, last) = (&mut self.state, self.last);
        if last <= state.blocks.back().map_or(state.trimmed, |block| block.last) {
            return;
        }
        let (now_ms, bytes) = (state.clock_ms, std::mem::take(&mut self.new_bytes));
        match state.blocks.back_mut() {
            Some(block)
                if now_ms < block.began_ms + retention_ms / BLOCKS && block.bytes < bytes_max / BLOCKS =>
            {
                (block.last, block.ended_ms) = (last, now_ms);
                block.bytes += bytes;
            }
            _ => state.blocks.push_back(Block { last, began_ms: now_ms, ended_ms: now_ms, bytes }),
        }
    }

    /// Raises the trim position. Returns whether it was lower.
    fn trim_to(&mut self, position: Position) -> bool {
        if position <= self.state.trimmed {
            return false;
        }
        (self.state.trimmed, self.saved_at_ms) = (position, None);
        self.state.blocks.retain(|block| block.last > position);
        if position >= self.last {
            self.new_bytes = 0;
        }
        true
    }
}

impl ChangeLogs {
    /// Ages the logs by `passed_ms`, and takes the next step in trimming each.
    pub(super) fn trim(&mut self, ctx: &mut StepContext, passed_ms: u64, limit_bytes: u64) {
        let bytes_max = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        for log in self.logs.values_mut() {
            log.state.clock_ms += passed_ms;
            let Some(retention_ms) = log.retention_ms else {
                log.trim_to(log.last);
                continue;
            };
            log.add_new_entries(retention_ms, bytes_max);
            let is_expired = |block: &&Block| block.ended_ms + retention_ms <= log.state.clock_ms;
            if let Some(block) = log.state.blocks.iter().take_while(is_expired).last() {
                log.trim_to(block.last);
            }
        }
        while self.size_bytes() > bytes_max {
            let Some(largest) = self.logs.values_mut().max_by_key(|log| log.size_bytes()) else { break };
            if !largest.trim_to(largest.state.blocks.front().map_or(largest.last, |block| block.last)) {
                break;
            }
            ctx.counters.log_early_trims += 1;
        }
        for keyspace in self.logs.keys().copied().collect::<Vec<_>>() {
            self.store_trim(ctx, keyspace);
        }
    }

    fn store_trim(&mut self, ctx: &mut StepContext, keyspace: KeyspaceId) {
        // Nothing may be written to a span while it is removed.
        let end = self.end();
        let Some(log) = self.logs.get_mut(&keyspace).filter(|log| !log.is_removing) else { return };
        let upto = log.durably_trimmed.min(end);
        if log.removed < upto {
            log.is_removing = true;
            let spans = vec![storage_key::log_entries(keyspace, Position::START, upto)];
            let ticket = self.tasks.ticket(ctx, Task::Remove(keyspace, upto));
            ctx.effects.push(Effect::RemoveSpans { ticket, spans });
        }
        if log.retention_ms.is_none() && log.removed >= log.last {
            self.logs.remove(&keyspace);
            return ctx
                .write(vec![WriteOp::Remove { key: storage_key::log_state(keyspace) }], Durability::Sync);
        }
        let is_aging = !log.state.blocks.is_empty();
        if log.saved_at_ms.is_none_or(|at_ms| is_aging && at_ms + SAVE_PERIOD_MS <= log.state.clock_ms) {
            self.save(ctx, keyspace);
        }
    }

    pub(super) fn entries_removed(&mut self, keyspace: KeyspaceId, upto: Position, is_ok: bool) {
        let Some(log) = self.logs.get_mut(&keyspace) else { return };
        log.is_removing = false;
        if is_ok {
            log.removed = upto;
        }
    }

    /// Trims the logs past a damaged range of storage keys. Returns the writes that must be durable before the damage
    /// is discarded.
    pub(crate) fn trim_damaged(&mut self, ctx: &mut StepContext, from: &Bytes, to: &Bytes) -> Vec<WriteOp> {
        self.repeats = Default::default();
        let mut ops = Vec::new();
        for (keyspace, log) in &mut self.logs {
            let (first, end) = storage_key::log_entries(*keyspace, log.state.trimmed, log.last);
            let hits_entries = first.clone().max(from.clone()) < end.clone().min(to.clone());
            let hits_state = (from..to).contains(&&storage_key::log_state(*keyspace));
            if !hits_entries && !hits_state {
                continue;
            }
            let upto = match storage_key::parse_log_entry(to) {
                // The stored trim position is unknown, and about to be overwritten.
                _ if self.loading != Loading::Done => log.last,
                _ if !hits_entries => Position::START,
                Some((_, position)) if *to < end => position,
                _ => log.last,
            };
            ctx.counters.log_early_trims += u64::from(log.trim_to(upto));
            ops.push(log.state.op(*keyspace));
        }
        ops
    }
}

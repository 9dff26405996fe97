//! The stored state of a log, and loading it at startup.
//!
//! ```text
//!   head   format 1 │ trimmed │ clock │ count │ (last position │ began │ ended │ bytes) … │ change │ count │ disk u64 …
//! ```
//!
//! Entries can be appended before the states are loaded, but nothing is served, trimmed or copied until then.

use super::{ChangeLogs, Task};
use crate::base::id::{DiskId, KeyspaceId, Millis};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::change_log::Position;
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{PageSize, StepContext};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeSet, VecDeque};

const FORMAT: u8 = 1;
/// The limits of one page of states.
const PAGE_RECORDS: usize = 1_024;
const PAGE_BYTES: usize = 256 << 10;

/// What a node stores about one of its logs, apart from the entries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct LogState {
    /// The entries up to this position are gone, or about to be removed.
    pub(super) trimmed: Position,
    /// For how long the node has served since it began the log. Entries age by this clock, because no consumer can
    /// read them while the node is down or joining.
    pub(super) clock_ms: u64,
    /// The entries, in the units in which they are trimmed, oldest first.
    pub(super) blocks: VecDeque<Block>,
    /// When the membership change began to which `suppliers` belong.
    pub(super) change: Millis,
    /// The disks from which this node has imported keys, and whose logs it has yet to copy.
    pub(super) suppliers: BTreeSet<DiskId>,
}

/// Consecutive entries. The times are those of the log's clock.
#[derive(Debug, PartialEq)]
pub(super) struct Block {
    pub(super) last: Position,
    pub(super) began_ms: u64,
    pub(super) ended_ms: u64,
    pub(super) bytes: u64,
}

/// The progress of loading the states.
#[derive(Default, PartialEq)]
pub(super) enum Loading {
    /// No keyspace has ever had a feed.
    #[default]
    NotNeeded,
    /// The first page must be read.
    Due,
    Reading,
    Done,
}

impl LogState {
    pub(super) fn op(&self, keyspace: KeyspaceId) -> WriteOp {
        let mut b = BytesMut::new();
        b.put_u8(FORMAT);
        self.trimmed.put(&mut b);
        b.varint(self.clock_ms);
        b.varint(self.blocks.len() as u64);
        for block in &self.blocks {
            block.last.put(&mut b);
            [block.began_ms, block.ended_ms, block.bytes].into_iter().for_each(|number| b.varint(number));
        }
        b.varint(self.change.0);
        b.varint(self.suppliers.len() as u64);
        self.suppliers.iter().for_each(|disk| b.put_u64(disk.0));
        let record = Record::of_head(b.freeze());
        WriteOp::Put { key: storage_key::log_state(keyspace), record }
    }

    fn decode(record: Record) -> Result<LogState, Malformed> {
        let r = &mut Reader::new(record.head);
        if r.u8("log format")? != FORMAT {
            return Err(Malformed("log format"));
        }
        let mut state =
            LogState { trimmed: Position::read(r)?, clock_ms: r.varint("clock")?, ..LogState::default() };
        for _ in 0..r.count(5, "blocks")? {
            let (last, began_ms, ended_ms) = (Position::read(r)?, r.varint("block")?, r.varint("block")?);
            state.blocks.push_back(Block { last, began_ms, ended_ms, bytes: r.varint("block")? });
        }
        state.change = Millis(r.varint("change")?);
        for _ in 0..r.count(8, "suppliers")? {
            state.suppliers.insert(DiskId(r.u64("supplier")?));
        }
        Ok(state)
    }
}

impl ChangeLogs {
    pub(super) fn begin_loading(&mut self, ctx: &mut StepContext) {
        if self.loading == Loading::NotNeeded {
            self.loading = Loading::Due;
            self.continue_loading(ctx);
        }
    }

    /// Reads the states if that is due. Returns whether they are loaded.
    pub(super) fn continue_loading(&mut self, ctx: &mut StepContext) -> bool {
        if self.loading == Loading::Due {
            self.read_states(ctx, storage_key::log_states().0);
        }
        self.loading == Loading::Done
    }

    fn read_states(&mut self, ctx: &mut StepContext, from: Bytes) {
        self.loading = Loading::Reading;
        let range = (from, storage_key::log_states().1);
        self.tasks.scan(ctx, Task::Load, range, PageSize::heads(PAGE_RECORDS, PAGE_BYTES));
    }

    pub(super) fn states_read(&mut self, ctx: &mut StepContext, result: Result<ScanPage, StorageFailure>) {
        let Ok(page) = result else {
            self.loading = Loading::Due;
            return;
        };
        for (key, record) in page.entries {
            let Some(keyspace) = storage_key::parse_log_state(&key) else { continue };
            let log = self.log(keyspace);
            // Without its trim position, no part of the log is known to be complete.
            let state =
                LogState::decode(record).unwrap_or(LogState { trimmed: log.last, ..LogState::default() });
            log.has_stored_suppliers = !state.suppliers.is_empty();
            log.state = LogState { trimmed: state.trimmed.max(log.state.trimmed), ..state };
        }
        for (from, to) in page.damaged {
            self.trim_damaged(ctx, &from, &to);
        }
        match page.next {
            Some(next) => self.read_states(ctx, next),
            None => self.loading = Loading::Done,
        }
    }

    /// Writes a log's state.
    pub(super) fn save(&mut self, ctx: &mut StepContext, keyspace: KeyspaceId) {
        let Some(log) = self.logs.get_mut(&keyspace) else { return };
        log.saved_at_ms = Some(log.state.clock_ms);
        let (trimmed, has_suppliers) = (log.state.trimmed, !log.state.suppliers.is_empty());
        log.has_stored_suppliers |= has_suppliers;
        let ticket = self.tasks.ticket(ctx, Task::Save { keyspace, trimmed, has_suppliers });
        ctx.effects.push(Effect::Write {
            ticket,
            ops: vec![log.state.op(keyspace)],
            durability: Durability::Sync,
        });
    }
}

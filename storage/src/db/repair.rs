//! Damage handling: verifies tables, lists the known damage, and excises damaged spans.
//!
//! The caller repairs the data before it is excised, because only the caller can reach other replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Inner;
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::levels::edit::Change;
use crate::metrics::Counters;
use crate::table::Table;
use crate::table::health::Damage;

/// The position of a verification pass. The default value starts a new pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VerifyCursor {
    /// The number of the current table. If that table is gone, the pass continues with the next.
    table: u64,
    /// The current partition of that table.
    partition: usize,
    /// The next block of that partition.
    block: usize,
    /// The first file number allocated after the pass began; those tables wait for the next pass. 0 before
    /// the first step.
    end: u64,
    /// The number of tables that the pass could not verify.
    skipped: u64,
}

impl VerifyCursor {
    /// Encodes the position, which stays valid when the database is reopened.
    pub fn encode(&self) -> Vec<u8> {
        let fields = [self.table, self.partition as u64, self.block as u64, self.end, self.skipped];
        fields.map(u64::to_be_bytes).concat()
    }

    /// Decodes the result of [`VerifyCursor::encode`].
    pub fn decode(bytes: &[u8]) -> Option<VerifyCursor> {
        let (fields, []) = bytes.as_chunks::<8>() else { return None };
        let fields: [[u8; 8]; 5] = fields.try_into().ok()?;
        let [table, partition, block, end, skipped] = fields.map(u64::from_be_bytes);
        Some(VerifyCursor { table, partition: partition as usize, block: block as usize, end, skipped })
    }
}

/// The result of one verification step.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VerifyProgress {
    /// The position to continue from, or `None` if the pass is complete.
    pub cursor: Option<VerifyCursor>,
    /// Bytes read.
    pub bytes: u64,
    /// Blocks read.
    pub blocks: u64,
    /// Large values read.
    pub values: u64,
    /// The damage that was newly found in this step.
    pub damage: Vec<Damage>,
}

impl Inner {
    pub(super) fn damaged(&self) -> Vec<Damage> {
        let read_state = self.read_state();
        let mut damage: Vec<Damage> = read_state.tables().flat_map(|table| table.health().damage()).collect();
        damage.sort_by_key(|damage| damage.number);
        damage
    }

    pub(super) fn excise(&self, keys: &KeySpan, seen: u64) -> Result<usize, Error> {
        self.check_usable()?;
        // Hold the lock until memory matches the manifest, so that the set of tables cannot change.
        let mut manifest_state = self.manifest_state.lock();
        let read_state = self.read_state();
        let pieces: Vec<(&Arc<Table>, Vec<KeySpan>)> =
            read_state.tables().map(|table| (table, table.health().excisable(keys, seen))).collect();
        let edit = |(table, spans): &(&Arc<Table>, Vec<KeySpan>)| {
            let table = table.meta().number;
            let excise = |keys: &KeySpan| Change::Excise { table, keys: keys.clone() };
            spans.iter().map(excise).collect::<Vec<_>>()
        };
        let changes: Vec<Change> = pieces.iter().flat_map(edit).collect();
        let count = changes.len();
        if count == 0 {
            return Ok(0);
        }
        self.log_and_apply(&mut manifest_state, &[], changes)?;
        for (table, spans) in pieces.into_iter().filter(|(_, spans)| !spans.is_empty()) {
            table.health().excise(spans);
        }
        drop(manifest_state);
        Counters::add(&self.counters.excised_pieces, count as u64);
        // Tables that were excluded as damaged may now be compacted again.
        self.after_install();
        Ok(count)
    }

    pub(super) fn verify_some(
        &self,
        mut cursor: VerifyCursor,
        budget_bytes: u64,
    ) -> Result<VerifyProgress, Error> {
        self.check_usable()?;
        if cursor.end == 0 {
            cursor.end = self.files.next_number.load(Ordering::Relaxed);
        }
        let seen = self.files.damage_numbers.last();
        let read_state = self.read_state();
        let left = read_state.tables().map(|table| (table.meta().number, table));
        let left: BTreeMap<u64, &Arc<Table>> =
            left.filter(|(number, _)| (cursor.table..cursor.end).contains(number)).collect();
        let mut progress = VerifyProgress::default();
        for (number, table) in left {
            if let Err(error) = self.verify_table(table, &mut cursor, &mut progress, budget_bytes) {
                self.check_usable()?;
                tracing::warn!(table = number, %error, "cannot verify a table; continuing with the next");
                cursor.skipped += 1;
            }
            if progress.cursor.is_some() {
                break;
            }
        }
        if progress.cursor.is_none() && cursor.skipped > 0 {
            let what = format!("the files of {} tables could not be opened; see the log", cursor.skipped);
            return Err(Error::io("verify", &self.dir, std::io::Error::other(what)));
        }
        progress.damage = self.damaged().into_iter().filter(|damage| damage.number > seen).collect();
        Counters::add(&self.counters.verified_bytes, progress.bytes);
        Counters::add(&self.counters.verify_passes, u64::from(progress.cursor.is_none()));
        if read_state.tables().any(|table| table.health().needs_rewrite()) {
            self.background.wake();
        }
        Ok(progress)
    }

    /// Verifies a table to its end, or sets `progress.cursor` if the budget ends first.
    fn verify_table(
        &self,
        table: &Arc<Table>,
        cursor: &mut VerifyCursor,
        progress: &mut VerifyProgress,
        budget_bytes: u64,
    ) -> Result<(), Error> {
        let number = table.meta().number;
        let Some(outline) = unless_damaged(table.outline())? else { return Ok(()) };
        if number != cursor.table {
            *cursor = VerifyCursor { table: number, partition: 0, block: 0, ..*cursor };
            progress.bytes += table.verify_meta_blocks();
        }
        while cursor.partition < outline.partitions.len() {
            if progress.bytes >= budget_bytes && progress.blocks > 0 {
                progress.cursor = Some(*cursor);
                break;
            }
            self.check_usable()?;
            if cursor.block == 0 {
                progress.bytes += unless_damaged(table.verify_partition(cursor.partition))?.unwrap_or(0);
            }
            // A decoded cursor may name any block.
            if let Some(partition) = unless_damaged(table.partition(cursor.partition))?
                && cursor.block < partition.index.len()
            {
                let (bytes, values) = table.verify_block(&partition, cursor.block)?;
                cursor.block += 1;
                progress.bytes += bytes;
                progress.blocks += 1;
                progress.values += values;
                if cursor.block < partition.index.len() {
                    continue;
                }
            }
            (cursor.partition, cursor.block) = (cursor.partition + 1, 0);
        }
        Ok(())
    }
}

/// Turns damage, which the table has recorded, into `None`.
fn unless_damaged<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    read.map(Some).or_else(|error| if error.is_damage() { Ok(None) } else { Err(error) })
}

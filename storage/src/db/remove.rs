//! Range deletion: removes whole key spans from the tables with one manifest edit.
//!
//! ```text
//!   keys in memtables ─▶ one synced remove each ─▶ spans recorded per table ─▶ compactions drop the data
//! ```
//!
//! The caller must not read or write the spans meanwhile. After a crash midway, each key is either unchanged
//! or removed, and never in an older state. `compaction::pick` decides when the space is reclaimed.

use std::ops::Bound;
use std::sync::Arc;

use super::Db;
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::levels::edit::Change;
use crate::merge::{MemtableSource, Source, SourceItem};
use crate::record::{Durability, Op};
use crate::table::Table;

/// Maximum number of removes per write.
const OPS_MAX: usize = 4096;

impl Db {
    /// Durably removes every key in `spans`. A concurrent read may see such a key in an older state. Waits
    /// for the disk, and must not be called from the sink or the fold.
    pub fn remove_spans(&self, spans: &[KeySpan]) -> Result<(), Error> {
        let (inner, mut ops) = (&self.inner, Vec::new());
        inner.check_usable()?;
        for memtable in inner.read_state().memtables() {
            for KeySpan { from, to } in spans {
                let (from, to) = (Bound::Included(from.to_vec()), Bound::Excluded(to.to_vec()));
                let mut keys = MemtableSource::new(memtable.clone(), from, to);
                while let Some(SourceItem::Group((key, _))) = keys.next()? {
                    ops.push(Op::Remove { key });
                    if ops.len() >= OPS_MAX {
                        self.write(std::mem::take(&mut ops), Durability::Sync)?;
                    }
                }
            }
        }
        if !ops.is_empty() {
            self.write(ops, Durability::Sync)?;
        }
        // Hold the lock until memory matches the manifest, so that the set of tables cannot change.
        let mut manifest_state = inner.manifest_state.lock();
        let read_state = inner.read_state();
        let removal = Removal::of(read_state.tables(), spans);
        let changes: Vec<Change> = removal.changes().collect();
        if changes.is_empty() {
            return Ok(());
        }
        inner.log_and_apply(&mut manifest_state, &[], changes)?;
        removal.apply();
        drop(manifest_state);
        inner.after_install();
        Ok(())
    }
}

/// The spans to remove from each table.
pub(super) struct Removal<'a>(Vec<(&'a Arc<Table>, Vec<KeySpan>)>);

impl<'a> Removal<'a> {
    pub(super) fn of(tables: impl Iterator<Item = &'a Arc<Table>>, spans: &[KeySpan]) -> Removal<'a> {
        let parts = |table: &'a Arc<Table>| {
            let (keys, removed) = (table.keys(), table.health().removed());
            let inside = spans.iter().filter_map(|span| span.intersection(&keys));
            (table, inside.flat_map(|span| span.without(&removed)).collect::<Vec<_>>())
        };
        Removal(tables.map(parts).filter(|(_, spans)| !spans.is_empty()).collect())
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = Change> {
        self.0.iter().flat_map(|(table, spans)| {
            spans.iter().map(|keys| Change::RemoveKeys { table: table.meta().number, keys: keys.clone() })
        })
    }

    /// Applies the removal to the open tables. The changes must already be in the manifest.
    pub(super) fn apply(self) {
        self.0.into_iter().for_each(|(table, spans)| table.remove(spans));
    }
}

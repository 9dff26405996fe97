//! Whole spans of keys go, at the price of one edit of the manifest.
//!
//! ```text
//!   keys of the spans in memtables ─▶ a remove each, synced ─▶ the spans, noted for every table ─▶ merges leave them out
//! ```
//!
//! In: spans under which nobody reads or writes meanwhile. Out: their absence, durably. A crash in between leaves each key as it was or gone, and
//! never in an older state. Deliberately absent: when the room comes back (`compaction::pick`).

use std::ops::Bound;
use std::sync::Arc;

use super::Db;
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::levels::edit::Change;
use crate::merge::{Found, MemtableSource, Source};
use crate::record::{Durability, Op};
use crate::table::Table;

/// Removes of one write.
const OPS_MAX: usize = 4096;

impl Db {
    /// Removes every key of `spans`, durably. A read meanwhile may find a key of them in an older state. Waits for the
    /// disk; not to be called from the sink or the fold.
    pub fn remove_spans(&self, spans: &[KeySpan]) -> Result<(), Error> {
        let (inner, mut ops) = (&self.inner, Vec::new());
        inner.check_usable()?;
        for memtable in inner.shape().memtables() {
            for KeySpan { from, to } in spans {
                let (from, to) = (Bound::Included(from.to_vec()), Bound::Excluded(to.to_vec()));
                let mut keys = MemtableSource::new(memtable.clone(), from, to);
                while let Some(Found::Group((key, _))) = keys.next()? {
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
        // Held until memory agrees with the manifest: no table comes or goes meanwhile.
        let mut ledger = inner.ledger.lock();
        let shape = inner.shape();
        let removal = Removal::of(shape.tables(), spans);
        let changes: Vec<Change> = removal.changes().collect();
        if changes.is_empty() {
            return Ok(());
        }
        inner.record(&mut ledger, &changes, &[])?;
        removal.apply();
        drop(ledger);
        inner.after_install();
        Ok(())
    }
}

/// What some tables are to lose.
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

    /// Requires: the manifest has the changes.
    pub(super) fn apply(self) {
        self.0.into_iter().for_each(|(table, spans)| table.remove(spans));
    }
}

//! Tracks a table's known damage, and its excised and removed spans.
//!
//! Reads, scans, compactions and the verifier report the damage that they find. It is numbered in the order
//! of discovery, and is kept only in memory, so it has to be found again after a restart. Excised and removed
//! spans are durable in the manifest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::key_span::{self, KeySpan};

/// A corrupt or unreadable part of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The damage's number, in order of discovery since the open. `Db::excise` excises only damage up to a
    /// given number.
    pub number: u64,
    /// The table's file number.
    pub table: u64,
    /// The offset in the table's file, or in the value file that `what` names.
    pub offset: u64,
    /// The keys that are unreadable as a result.
    pub keys: KeySpan,
    /// A description of the damage.
    pub what: String,
}

/// Numbers damage in order of discovery, across all tables of a database.
#[derive(Debug, Default)]
pub(crate) struct DamageNumbers(AtomicU64);

impl DamageNumbers {
    /// Returns the number of the most recently found damage.
    pub(crate) fn last(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }
}

#[derive(Default)]
struct State {
    /// The known damage, by file number and offset.
    damage: BTreeMap<(u64, u64), Damage>,
    /// The excised spans, sorted and disjoint.
    excised: Arc<Vec<KeySpan>>,
    /// The removed spans, sorted and disjoint.
    removed: Arc<Vec<KeySpan>>,
    /// The union of `excised` and `removed`. These keys are never read, so damage among them is ignored.
    skipped: Arc<Vec<KeySpan>>,
    removed_bytes: u64,
}

/// The health of one table. The atomic flags let most reads avoid the lock.
pub(crate) struct Health {
    table: u64,
    numbers: Arc<DamageNumbers>,
    damaged: AtomicBool,
    excised: AtomicBool,
    removed: AtomicBool,
    needs_rewrite: AtomicBool,
    state: RwLock<State>,
}

impl Health {
    pub(crate) fn new(table: u64, numbers: Arc<DamageNumbers>, excised: Vec<KeySpan>) -> Health {
        let excised = Arc::new(excised);
        Health {
            table,
            numbers,
            damaged: AtomicBool::new(false),
            excised: AtomicBool::new(!excised.is_empty()),
            removed: AtomicBool::new(false),
            needs_rewrite: AtomicBool::new(false),
            state: RwLock::new(State { skipped: excised.clone(), excised, ..State::default() }),
        }
    }

    /// Records damage. Damage in skipped spans is ignored, and known damage keeps its number.
    pub(crate) fn record_damage(&self, file: u64, offset: u64, keys: &KeySpan, what: &str) {
        let mut state = self.state.write();
        let Some(keys) = hull(&keys.without(&state.skipped)) else { return };
        let (table, what) = (self.table, what.to_owned());
        state.damage.entry((file, offset)).or_insert_with(|| {
            tracing::warn!(table, offset, what, "damage in a table");
            Damage { number: self.numbers.next(), table, offset, keys, what }
        });
        self.damaged.store(true, Ordering::SeqCst);
    }

    /// Clears the damage at `offset` of a file, after a successful read there.
    pub(crate) fn clear(&self, file: u64, offset: u64) {
        if self.is_damaged() {
            let mut state = self.state.write();
            state.damage.remove(&(file, offset));
            self.damaged.store(!state.damage.is_empty(), Ordering::SeqCst);
        }
    }

    /// Returns whether the table has damage that has not been excised.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::SeqCst)
    }

    /// Returns the damage, split around skipped spans. If those were reported again, the node would repair
    /// them repeatedly.
    pub(crate) fn damage(&self) -> Vec<Damage> {
        let state = self.state.read();
        let pieces = state.damage.values().flat_map(|damage| {
            damage.keys.without(&state.skipped).into_iter().map(|keys| Damage { keys, ..damage.clone() })
        });
        pieces.collect()
    }

    /// Returns the parts of `keys` that have damage numbered `seen` or lower.
    pub(crate) fn excisable(&self, keys: &KeySpan, seen: u64) -> Vec<KeySpan> {
        let state = self.state.read();
        let known = state.damage.values().filter(|damage| damage.number <= seen);
        known.filter_map(|damage| damage.keys.intersection(keys)).collect()
    }

    /// Marks spans as excised, and clears the damage within them.
    pub(crate) fn excise(&self, spans: Vec<KeySpan>) {
        let mut state = self.state.write();
        add_all(&mut state.excised, &spans);
        self.excised.store(true, Ordering::SeqCst);
        self.skip(&mut state, &spans);
    }

    /// Marks spans as removed. `bytes_of` estimates the table's bytes in all of its removed spans.
    pub(super) fn remove(&self, spans: Vec<KeySpan>, bytes_of: impl FnOnce(&[KeySpan]) -> u64) {
        let mut state = self.state.write();
        add_all(&mut state.removed, &spans);
        self.removed.store(true, Ordering::SeqCst);
        self.skip(&mut state, &spans);
        let removed = state.removed.clone();
        drop(state);
        let bytes = bytes_of(&removed);
        self.state.write().removed_bytes = bytes;
    }

    fn skip(&self, state: &mut State, spans: &[KeySpan]) {
        add_all(&mut state.skipped, spans);
        state.damage.retain(|_, damage| match hull(&damage.keys.without(&state.skipped)) {
            Some(left) => {
                damage.keys = left;
                true
            }
            None => false,
        });
        self.damaged.store(!state.damage.is_empty(), Ordering::SeqCst);
    }

    pub(crate) fn removed(&self) -> Arc<Vec<KeySpan>> {
        self.state.read().removed.clone()
    }

    pub(crate) fn removed_bytes(&self) -> u64 {
        self.state.read().removed_bytes
    }

    pub(crate) fn is_removed(&self, key: &[u8]) -> bool {
        self.removed.load(Ordering::SeqCst) && key_span::any_contains(&self.state.read().removed, key)
    }

    /// Returns a consistent snapshot of the excised spans and of the skipped (excised or removed) spans.
    pub(crate) fn excised_and_skipped(&self) -> (Arc<Vec<KeySpan>>, Arc<Vec<KeySpan>>) {
        let state = self.state.read();
        (state.excised.clone(), state.skipped.clone())
    }

    pub(crate) fn excised(&self) -> Arc<Vec<KeySpan>> {
        self.state.read().excised.clone()
    }

    pub(crate) fn has_excised(&self) -> bool {
        self.excised.load(Ordering::SeqCst)
    }

    pub(crate) fn is_excised(&self, key: &[u8]) -> bool {
        self.has_excised() && key_span::any_contains(&self.state.read().excised, key)
    }

    /// Marks the table for a rewrite, because metadata is corrupt on disk although the table is still
    /// readable.
    pub(crate) fn mark_for_rewrite(&self, what: &str) {
        if !self.needs_rewrite.swap(true, Ordering::SeqCst) {
            tracing::warn!(
                table = self.table,
                what,
                "table metadata is corrupt on disk; the table will be rewritten"
            );
        }
    }

    pub(crate) fn needs_rewrite(&self) -> bool {
        self.needs_rewrite.load(Ordering::SeqCst)
    }
}

fn add_all(held: &mut Arc<Vec<KeySpan>>, spans: &[KeySpan]) {
    spans.iter().for_each(|span| key_span::add(Arc::make_mut(held), span.clone()));
}

/// Returns the smallest span that contains all of the sorted `spans`.
fn hull(spans: &[KeySpan]) -> Option<KeySpan> {
    let (first, last) = (spans.first()?, spans.last()?);
    Some(KeySpan { from: first.from.clone(), to: last.to.clone() })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn span(from: &'static str, to: &'static str) -> KeySpan {
        KeySpan { from: Bytes::from(from), to: Bytes::from(to) }
    }

    #[test]
    fn an_excised_span_inside_damage_is_not_reported_again() {
        let health = Health::new(7, Arc::default(), Vec::new());
        health.record_damage(7, 100, &span("c", "k"), "rot");
        health.excise(vec![span("e", "g")]);
        let reported: Vec<KeySpan> = health.damage().into_iter().map(|damage| damage.keys).collect();
        assert_eq!(reported, [span("c", "e"), span("g", "k")]);
    }

    #[test]
    fn damage_is_excised_in_parts_and_only_up_to_the_given_number() {
        let numbers = Arc::new(DamageNumbers::default());
        let health = Health::new(7, numbers.clone(), Vec::new());
        health.record_damage(7, 100, &span("c", "g"), "rot");
        health.record_damage(7, 100, &span("c", "g"), "rot, again");
        let seen = numbers.last();
        health.record_damage(7, 200, &span("g", "k"), "later");
        assert_eq!((seen, numbers.last()), (1, 2));
        let first = health.excisable(&span("a", "e"), seen);
        assert_eq!(first, [span("c", "e")]);
        health.excise(first);
        assert!(health.is_excised(b"d") && !health.is_excised(b"e") && health.is_damaged());
        assert_eq!(health.damage()[0].keys, span("e", "g"));
        let rest = health.excisable(&span("a", "z"), seen);
        assert_eq!(rest, [span("e", "g")], "damage that was found later is not excised");
        health.excise(rest);
        assert_eq!(health.damage().iter().map(|damage| damage.number).collect::<Vec<_>>(), [2]);
        // Damage that is found again in an excised span is ignored.
        health.record_damage(7, 100, &span("c", "g"), "rot");
        assert_eq!(health.damage().len(), 1);
        health.clear(7, 200);
        assert!(!health.is_damaged() && health.has_excised());
    }
}

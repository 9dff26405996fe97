//! Point lookups, blocking and non-blocking.
//!
//! A lookup collects a key's fragments from the memtables and runs, newest first, until it reaches a put or a
//! remove, and then folds them. Damage is always an error, and is never reported as a missing key.

use bytes::Bytes;

use super::Inner;
use crate::error::Error;
use crate::fragment::{Fragment, Fragments, Kind, Value, winner};
use crate::metrics::Counters;
use crate::record::{Fold, Lookup, Record};
use crate::reread::PageReads;
use crate::table::ReadMode;

impl Inner {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        self.check_usable()?;
        match self.lookup(key, ReadMode::Blocking)? {
            Lookup::Found(record) => Ok(Some(record)),
            Lookup::Missing => Ok(None),
            Lookup::WouldBlock => unreachable!("a blocking read never returns WouldBlock"),
        }
    }

    pub(super) fn try_get(&self, key: &[u8]) -> Result<Lookup, Error> {
        self.check_usable()?;
        self.lookup(key, ReadMode::NonBlocking)
    }

    pub(super) fn get_head(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.check_usable()?;
        match self.lookup_head(key, ReadMode::Blocking)? {
            Lookup::Found(head) => Ok(Some(head)),
            Lookup::Missing => Ok(None),
            Lookup::WouldBlock => unreachable!("a blocking read never returns WouldBlock"),
        }
    }

    pub(super) fn try_get_head(&self, key: &[u8]) -> Result<Lookup<Bytes>, Error> {
        self.check_usable()?;
        self.lookup_head(key, ReadMode::NonBlocking)
    }

    pub(super) fn get_fragments(&self, key: &[u8]) -> Result<Vec<Record>, Error> {
        self.check_usable()?;
        let fragments = self.fragments(key, ReadMode::Blocking)?.unwrap_or_default();
        visible(&fragments)
            .map(|part| Ok(Record { head: part.head.clone(), body: part.load_body(key)? }))
            .collect()
    }

    fn lookup(&self, key: &[u8], mode: ReadMode) -> Result<Lookup, Error> {
        match self.fragments(key, mode)? {
            Some(fragments) => self.fold_parts(key, &fragments, mode),
            None => Ok(Lookup::WouldBlock),
        }
    }

    fn fold_parts(&self, key: &[u8], fragments: &[Fragment], mode: ReadMode) -> Result<Lookup, Error> {
        if let Some(winner) = winner(key, visible(fragments), self.fold.as_ref()) {
            let body = self.body(key, winner, mode)?;
            return Ok(body.map_or(Lookup::WouldBlock, |body| {
                Lookup::Found(Record { head: winner.head.clone(), body })
            }));
        }
        let mut records = Vec::with_capacity(fragments.len());
        for part in visible(fragments) {
            let Some(body) = self.body(key, part, mode)? else { return Ok(Lookup::WouldBlock) };
            records.push(Record { head: part.head.clone(), body });
        }
        Ok(fold_records(key, records, self.fold.as_ref())?.map_or(Lookup::Missing, Lookup::Found))
    }

    fn lookup_head(&self, key: &[u8], mode: ReadMode) -> Result<Lookup<Bytes>, Error> {
        let Some(fragments) = self.fragments(key, mode)? else { return Ok(Lookup::WouldBlock) };
        if let Some(folded) = fold_heads_alone(key, &fragments, self.fold.as_ref()) {
            return Ok(folded.map_or(Lookup::Missing, Lookup::Found));
        }
        Ok(match self.fold_parts(key, &fragments, mode)? {
            Lookup::Found(record) => Lookup::Found(record.head),
            Lookup::Missing => Lookup::Missing,
            Lookup::WouldBlock => Lookup::WouldBlock,
        })
    }

    fn body(&self, key: &[u8], part: &Fragment, mode: ReadMode) -> Result<Option<Bytes>, Error> {
        match &part.value {
            Value::Held(_) => part.load_body(key).map(Some),
            Value::At(table, frame) => table.cached_value(key, frame, mode),
        }
    }

    /// Returns the key's fragments, newest first, up to the first put or remove. Returns `None` if the read
    /// would block.
    fn fragments(&self, key: &[u8], mode: ReadMode) -> Result<Option<Fragments>, Error> {
        let read_state = self.read_state();
        let mut fragments = Fragments::new();
        for memtable in read_state.memtables() {
            fragments.append(&mut memtable.get(key));
            if fragments.last().is_some_and(Fragment::is_complete) {
                return Ok(Some(fragments));
            }
        }
        for run in &read_state.runs {
            let Some(table) = run.table_for(key) else { continue };
            let Some(may_hold) = table.may_hold(key, mode)? else { return Ok(None) };
            if !may_hold {
                Counters::add(&self.counters.filter_skips, 1);
                continue;
            }
            Counters::add(&self.counters.table_lookups, 1);
            if table.health().is_excised(key) {
                // The excised data may have shadowed the older fragments.
                fragments.push(Fragment::remove());
                break;
            }
            if table.health().is_removed(key) {
                continue;
            }
            match table.get(key, mode)? {
                Some(mut found) => fragments.append(&mut found),
                None => return Ok(None),
            }
            if fragments.last().is_some_and(Fragment::is_complete) {
                break;
            }
        }
        Ok(Some(fragments))
    }
}

/// Folds records, given newest first and without removes, into one.
fn fold_records(key: &[u8], mut records: Vec<Record>, fold: &dyn Fold) -> Result<Option<Record>, Error> {
    if records.len() <= 1 {
        return Ok(records.pop());
    }
    let folded = fold.fold(key, &records);
    folded.map(Some).map_err(|error| Error::Fold { key: Bytes::copy_from_slice(key), cause: error.0 })
}

/// Returns the fragments that carry state, which excludes a trailing remove.
pub(super) fn visible(fragments: &[Fragment]) -> impl Iterator<Item = &Fragment> {
    fragments.iter().take_while(|part| part.kind != Kind::Remove)
}

/// Folds the fragments' heads. Returns `None` if that needs the bodies, and `Some(None)` if the key has no
/// state.
pub(super) fn fold_heads_alone(key: &[u8], fragments: &[Fragment], fold: &dyn Fold) -> Option<Option<Bytes>> {
    if let Some(winner) = winner(key, visible(fragments), fold) {
        return Some(Some(winner.head.clone()));
    }
    let heads: Vec<Bytes> = visible(fragments).map(|part| part.head.clone()).collect();
    match heads.len() {
        0 => Some(None),
        1 => Some(heads.into_iter().next()),
        _ => fold.fold_heads(key, &heads).map(Some),
    }
}

/// Loads the necessary bodies and folds the fragments, for scans. May wait for the disk. Without `reads`, the
/// block cache is bypassed.
pub(super) fn fold_loaded(
    key: &[u8],
    mut fragments: Fragments,
    fold: &dyn Fold,
    reads: Option<&PageReads>,
) -> Result<Option<Record>, Error> {
    if let [Fragment { kind: Kind::Put | Kind::Merge, value: Value::Held(_), .. }] = &fragments[..] {
        return fragments.pop().map(|alone| alone.into_record(key)).transpose();
    }
    let load = |part: &Fragment| {
        let cached = match (&part.value, reads) {
            (Value::At(table, frame), Some(reads)) => reads.value(table, key, frame)?,
            _ => None,
        };
        Ok(Record { head: part.head.clone(), body: cached.map_or_else(|| part.load_body(key), Ok)? })
    };
    if let Some(winner) = winner(key, visible(&fragments), fold) {
        return load(winner).map(Some);
    }
    let records = visible(&fragments).map(load).collect::<Result<Vec<_>, Error>>()?;
    fold_records(key, records, fold)
}

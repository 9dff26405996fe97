//! The state of a set or map: names, each with the writes that keep it alive.
//!
//! ```text
//!   state   magic, history, number of entries, the entries in the order of their names
//!   entry   name, number of writes, the writes in the order of their dots
//!   write   actor, counter, payload
//! ```
//!
//! There are no tombstones: a dot that is in the history but in no entry was replaced or removed.
//!
//! A state can have tens of thousands of entries, and most calls concern one. So entries stay encoded: a call
//! skips to those that it needs, and copies the rest. Only [`DotMap::check`] verifies them all. The other methods
//! never panic on invalid entries, but may give any answer.

use std::collections::{BTreeMap, BTreeSet};

use merganser_lattice::Attempt;
use merganser_plugin_sdk::{Operation, Rejection};

use crate::codec::{Reader, Writer};
use crate::duplicates::may_replace;
use crate::entries::{Entries, RawEntry, Spliced, common_prefix, weight};
use crate::fold::{Effects, Fold};
use crate::hidden::Filter;
use crate::history::{History, Outcome};
use crate::observed::Observed;

/// The size beyond which no operation may enlarge a state. It is half of what a plugin may return, so that the
/// states of two sides of a network partition can be merged.
pub const STATE_BYTES_MAX: usize = 2 << 20;

/// From this size of the entries, there is no room for the values that a retry outranks.
const CROWDED_BYTES: usize = STATE_BYTES_MAX / 2;

/// What a write stores beside its dot. Of two payloads under one dot, a join keeps the greater.
pub trait Payload<'a>: Ord + Sized {
    /// The magic of the states.
    const MAGIC: &'static [u8; 4];
    /// The message for an operation that would exceed [`STATE_BYTES_MAX`].
    const TOO_LARGE: &'static str;

    /// Decodes a payload.
    fn read(reader: &mut Reader<'a>) -> Result<Self, Rejection>;
    /// Passes over a payload, as cheaply as possible.
    fn skip(reader: &mut Reader<'a>) -> Result<(), Rejection>;
    /// Encodes the payload.
    fn write(&self, writer: &mut Writer);
    /// Returns the size of the part that the client chose.
    fn size(&self) -> usize;
    /// Makes this payload win against an earlier one, and marks that one so that it compares greater than before. A
    /// retry does that instead of replacing the earlier write, so a type that shows only one of a name's writes must
    /// implement it. Unless the state `has_room`, the earlier payload should also give up its value.
    fn outrank(&mut self, earlier: &mut Self, has_room: bool) {
        let _ = (earlier, has_room);
    }
    /// Returns whether [`Payload::outrank`] has marked this payload.
    fn is_outranked(&self) -> bool {
        false
    }
    /// Records the dots of the earlier writes that this retry has outranked, so that its removal can take them too.
    fn set_predecessors(&mut self, dots: Vec<(u64, u64)>) {
        let _ = dots;
    }
    /// Returns the dots that [`Payload::set_predecessors`] has recorded.
    fn predecessors(&self) -> &[(u64, u64)] {
        &[]
    }
}

/// The live writes of an entry, by dot.
pub type Writes<P> = BTreeMap<(u64, u64), P>;

/// The dots of hidden writes, by name; see `hidden.rs`.
type Hidden<'a> = BTreeMap<&'a [u8], Vec<(u64, u64)>>;

/// What an operation does. It replaces or removes only the writes that its client had seen.
pub enum Change<P> {
    /// Writes these entries.
    Write(BTreeMap<String, P>),
    /// Removes these entries.
    Remove(BTreeSet<String>),
    /// Removes all entries.
    Clear,
}

/// A state whose entries are still encoded.
pub struct DotMap<'a, P> {
    history: History<()>,
    count: usize,
    entries: Entries<'a, P>,
}

impl<'a, P: Payload<'a>> DotMap<'a, P> {
    /// Decodes the history of a state. `None` is the empty state.
    pub fn open(state: Option<&'a [u8]>) -> Result<Self, Rejection> {
        let Some(state) = state else {
            return Ok(DotMap { history: History::default(), count: 0, entries: Entries::of(&[]) });
        };
        let mut reader = Reader::new(state, P::MAGIC)?;
        let (history, count) = (History::read(&mut reader)?, reader.count()?);
        Ok(DotMap { history, count, entries: Entries::of(reader.rest()) })
    }

    /// Encodes a state from its parts.
    pub fn encode(history: &History<()>, entries: &BTreeMap<&str, Writes<P>>) -> Vec<u8> {
        let mut result = Spliced::default();
        for (name, writes) in entries {
            result.add(name.as_bytes(), writes);
        }
        result.finish(P::MAGIC, history)
    }

    /// Verifies that the state is in its one valid form, and that `check_payload` accepts each payload.
    pub fn check(self, check_payload: impl Fn(&P) -> Result<(), Rejection>) -> Result<(), Rejection> {
        let mut reader = Reader::part(self.entries.rest);
        let mut last_name = None;
        for _ in 0..self.count {
            let name = reader.text()?;
            let mut last_dot = None;
            for _ in 0..reader.count()? {
                let dot = (reader.number64()?, reader.number64()?);
                if !self.history.contains(dot) || Some(dot) <= last_dot {
                    return Err(Rejection::malformed("dots are unknown or not in order"));
                }
                check_payload(&P::read(&mut reader)?)?;
                last_dot = Some(dot);
            }
            if last_dot.is_none() || Some(name) <= last_name {
                return Err(Rejection::malformed("entries are empty or not in order"));
            }
            last_name = Some(name);
        }
        reader.finish()?;
        self.history.check()
    }

    /// Returns the number of entries.
    pub fn count(&self) -> usize {
        let filter = Filter::of(&self.history);
        if filter.is_empty() {
            return self.count;
        }
        self.visible(&filter).map_or(self.count, |entries| entries.len())
    }

    /// Returns the entry with this name.
    pub fn get(mut self, name: &str) -> Result<Option<Entry<'a, P>>, Rejection> {
        self.entries.skip_to(name.as_bytes())?;
        match self.entries.take_named(name.as_bytes())? {
            Some(raw) => Entry::visible(raw, &Filter::of(&self.history)),
            None => Ok(None),
        }
    }

    /// Returns all entries, in the order of their names.
    pub fn entries(self) -> Result<Vec<Entry<'a, P>>, Rejection> {
        self.visible(&Filter::of(&self.history))
    }

    fn visible(&self, filter: &Filter<'_>) -> Result<Vec<Entry<'a, P>>, Rejection> {
        let (mut entries, mut all) = (Entries::of(self.entries.rest), Vec::new());
        while let Some(raw) = entries.peek()? {
            entries.pass(raw.bytes.len());
            all.extend(Entry::visible(raw, filter)?);
        }
        Ok(all)
    }

    /// Returns the state after an operation.
    pub fn apply(self, operation: &Operation, change: Change<P>) -> Result<Vec<u8>, Rejection> {
        let attempt = Attempt::current();
        let is_retry = attempt.as_ref().is_some_and(|it| it.is_retry) && !operation.op_id.is_empty();
        self.apply_attempt(operation, change, attempt.as_ref(), is_retry)
    }

    fn apply_attempt(
        mut self,
        operation: &Operation,
        change: Change<P>,
        attempt: Option<&Attempt>,
        is_retry: bool,
    ) -> Result<Vec<u8>, Rejection> {
        let history_before_retry = is_retry.then(|| self.history.clone());
        // A second attempt of a removal brings nothing back, so it need not be remembered as one.
        let is_write = matches!(change, Change::Write(_));
        if self.history.record_write(operation, is_retry && is_write)? == Outcome::Known {
            return Ok(self.into_bytes());
        }
        let fold = self.history.due_fold(operation.dot.actor, attempt);
        let Attempt { unseen, missing, may_forget, .. } = attempt.cloned().unwrap_or_default();
        if !missing.is_empty() {
            match &change {
                Change::Remove(names) if !names.is_empty() => {
                    self.history.defer(
                        operation,
                        names.iter().map(|name| name.clone().into()).collect(),
                        &missing,
                    );
                }
                Change::Clear => self.history.defer(operation, BTreeSet::new(), &missing),
                Change::Remove(_) | Change::Write(_) => {}
            }
        }
        let finished = self.history.finished_removals(may_forget);
        let hidden = self.compact(fold.as_slice(), &finished, is_write.then_some(operation.dot.order()))?;
        let observed = Observed::new(operation, &unseen, &self.history);
        let mut edits: BTreeMap<Vec<u8>, Option<P>> = match change {
            Change::Write(payloads) => {
                payloads.into_iter().map(|(name, it)| (name.into(), Some(it))).collect()
            }
            Change::Remove(names) => names.into_iter().map(|name| (name.into(), None)).collect(),
            Change::Clear => return self.clear(&observed, &hidden),
        };
        let (mut weight_before, mut weight_after) = (0, 0);
        let (mut retried, mut kept_dots) = (BTreeMap::new(), BTreeSet::new());
        let state = self.rewrite(edits.keys().cloned().collect(), &hidden, |name, writes, result| {
            weight_before += weight(name, writes);
            if let Some(mut payload) = edits.remove(name).flatten() {
                if is_retry {
                    observed.outrank(writes, &mut payload, self.entries.rest.len() < CROWDED_BYTES);
                } else {
                    observed.replace(writes);
                }
                writes.insert(operation.dot.order(), payload);
            } else {
                observed.remove(writes)?;
            }
            weight_after += weight(name, writes);
            result.add(name, writes);
            if is_retry && let Some(mut payload) = writes.remove(&operation.dot.order()) {
                payload.set_predecessors(Vec::new());
                retried.insert(String::from_utf8_lossy(name).into_owned(), payload);
                kept_dots.extend(writes.keys());
            }
            Ok(())
        })?;
        if state.len() <= STATE_BYTES_MAX || weight_after <= weight_before {
            return Ok(state);
        }
        // There is no room for the writes that a retry keeps, but an unmarked write replaces them and may fit.
        if let Some(history) = history_before_retry
            && !kept_dots.is_empty()
            && may_replace(&history, &operation.op_id, &kept_dots)
        {
            return DotMap { history, ..self }.apply_attempt(
                operation,
                Change::Write(retried),
                attempt,
                false,
            );
        }
        Err(Rejection::too_large(P::TOO_LARGE))
    }

    /// Encodes the state without the hidden and the observed writes.
    fn clear(&self, observed: &Observed<'_>, hidden: &Hidden<'a>) -> Result<Vec<u8>, Rejection> {
        let (mut entries, mut result) = (Entries::<P>::of(self.entries.rest), Spliced::default());
        while let Some(raw) = entries.peek()? {
            entries.pass(raw.bytes.len());
            let name = raw.name;
            let mut writes = Entry::without(raw, hidden).writes()?;
            observed.remove(&mut writes)?;
            result.add(name, &writes);
        }
        Ok(result.finish(P::MAGIC, &self.history))
    }

    /// Encodes the state without the hidden writes. For each of `names`, `edit` adds the changed entry to the result.
    fn rewrite(
        &self,
        names: BTreeSet<Vec<u8>>,
        hidden: &Hidden<'a>,
        mut edit: impl FnMut(&[u8], &mut Writes<P>, &mut Spliced<'a>) -> Result<(), Rejection>,
    ) -> Result<Vec<u8>, Rejection> {
        let (mut entries, mut result) = (Entries::of(self.entries.rest), Spliced::default());
        let mut untouched = self.count;
        let touched: BTreeSet<&[u8]> =
            names.iter().map(Vec::as_slice).chain(hidden.keys().copied()).collect();
        for name in touched {
            result.copy(entries.skip_to(name)?, 0);
            let mut writes = Writes::new();
            if let Some(raw) = entries.take_named(name)? {
                untouched = untouched.saturating_sub(1);
                writes = Entry::without(raw, hidden).writes()?;
            }
            if names.contains(name) {
                edit(name, &mut writes, &mut result)?;
            } else {
                result.add(name, &writes);
            }
        }
        result.copy(entries.rest, untouched);
        Ok(result.finish(P::MAGIC, &self.history))
    }

    /// Makes these folds and forgets these deferred removals. The history may then no longer show which writes are
    /// hidden, so the caller must drop the returned ones. `new_write` is a dot that is not in the entries yet.
    fn compact(
        &mut self,
        folds: &[Fold],
        finished: &[(u64, u64)],
        new_write: Option<(u64, u64)>,
    ) -> Result<Hidden<'a>, Rejection> {
        let (mut hidden, mut effects) = (Hidden::new(), Effects::default());
        if !finished.is_empty() || folds.iter().any(|fold| self.history.has_ids_in(fold)) {
            let filter = Filter::of(&self.history);
            let mut entries = Entries::<P>::of(self.entries.rest);
            while let Some(raw) = entries.peek()? {
                entries.pass(raw.bytes.len());
                let dots = filter.hidden(&raw)?;
                raw.for_each_dot(|dot| {
                    if !dots.contains(&dot) {
                        effects.live.push(dot);
                    }
                })?;
                if !dots.is_empty() {
                    hidden.insert(raw.name, dots);
                }
            }
            effects.live.extend(new_write);
            effects.live.sort_unstable();
            effects.duplicates = filter.duplicates;
        }
        for fold in folds {
            self.history.fold(fold, &effects);
        }
        for dot in finished {
            self.history.deferred.remove(dot);
        }
        Ok(hidden)
    }

    /// Returns the join of two states. It keeps a write if both have it, or if one has it and the other's history
    /// does not contain it.
    pub fn join(mut self, mut other: Self) -> Result<Vec<u8>, Rejection> {
        let mut result = Spliced::default();
        loop {
            // Replicas agree on most entries.
            let (equal, count) =
                self.entries.skip_within(common_prefix(self.entries.rest, other.entries.rest))?;
            other.entries.pass(equal.len());
            result.copy(equal, count);

            let name = match (self.entries.peek()?, other.entries.peek()?) {
                (Some(ours), Some(theirs)) => ours.name.min(theirs.name),
                (Some(only), None) | (None, Some(only)) => only.name,
                (None, None) => break,
            };
            let (mut ours, theirs) = (self.entries.take_writes(name)?, other.entries.take_writes(name)?);
            ours.retain(|dot, _| theirs.contains_key(dot) || !other.history.contains(*dot));
            for (dot, payload) in theirs {
                let is_kept = match ours.get(&dot) {
                    Some(known) => *known < payload,
                    None => !self.history.contains(dot),
                };
                if is_kept {
                    ours.insert(dot, payload);
                }
            }
            result.add(name, &ours);
        }
        self.history.join(&other.history);
        Ok(result.finish(P::MAGIC, &self.history))
    }

    /// Returns the state with the operations of these actors folded; see [`History::retire`].
    pub fn retire(mut self, actors: &[u64]) -> Vec<u8> {
        let history = self.history.clone();
        // Folding is optional, so a state with invalid entries stays as it is.
        self.try_retire(actors).unwrap_or_else(|_| DotMap { history, ..self }.into_bytes())
    }

    fn try_retire(&mut self, actors: &[u64]) -> Result<Vec<u8>, Rejection> {
        let hidden = self.compact(&self.history.last_folds(actors), &[], None)?;
        self.history.retire_cleared(actors);
        self.rewrite(BTreeSet::new(), &hidden, |_, _, _| Ok(()))
    }

    /// Encodes the state.
    pub fn into_bytes(self) -> Vec<u8> {
        let mut result = Spliced::default();
        result.copy(self.entries.rest, self.count);
        result.finish(P::MAGIC, &self.history)
    }
}

/// A name with its writes.
pub struct Entry<'a, P> {
    raw: RawEntry<'a, P>,
    hidden: Vec<(u64, u64)>,
}

impl<'a, P: Payload<'a>> Entry<'a, P> {
    fn without(raw: RawEntry<'a, P>, hidden: &Hidden<'a>) -> Self {
        Entry { hidden: hidden.get(raw.name).cloned().unwrap_or_default(), raw }
    }

    /// Returns the entry as readers see it, or `None` if all its writes are hidden.
    #[inline]
    fn visible(raw: RawEntry<'a, P>, filter: &Filter<'_>) -> Result<Option<Self>, Rejection> {
        let mut entry = Entry { hidden: filter.hidden(&raw)?, raw };
        let mut has_duplicate = false;
        if !filter.duplicates.is_empty() {
            entry.raw.for_each_dot(|dot| has_duplicate |= filter.duplicates.contains(dot))?;
        }
        if has_duplicate {
            entry.hidden.extend(filter.duplicates.outranked(&entry.writes()?));
        }
        let is_visible = entry.hidden.is_empty() || !entry.writes()?.is_empty();
        Ok(is_visible.then_some(entry))
    }

    /// Returns the entry's name.
    pub fn name(&self) -> Result<&'a str, Rejection> {
        Reader::part(self.raw.bytes).text()
    }

    /// Decodes the entry's writes.
    pub fn writes(&self) -> Result<Writes<P>, Rejection> {
        let mut writes = self.raw.writes()?;
        for dot in &self.hidden {
            writes.remove(dot);
        }
        Ok(writes)
    }
}

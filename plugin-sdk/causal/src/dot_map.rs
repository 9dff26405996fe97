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

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use merganser_plugin_sdk::{Operation, Rejection};

use crate::codec::{Reader, Writer};
use crate::history::{History, Outcome};
use crate::observed::Observed;

/// The size beyond which no operation may enlarge a state. It is half of what a plugin may return, so that the
/// states of two sides of a network partition can be merged.
pub const STATE_BYTES_MAX: usize = 2 << 20;

/// What a write counts for without its payload. Real dots vary in length, and replacing one is no growth.
const WRITE_WEIGHT: usize = 32;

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
}

/// The live writes of an entry, by dot.
pub type Writes<P> = BTreeMap<(u64, u64), P>;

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
        self.count
    }

    /// Returns the entry with this name.
    pub fn get(mut self, name: &str) -> Result<Option<Entry<'a, P>>, Rejection> {
        self.entries.skip_to(name.as_bytes())?;
        self.entries.take_named(name.as_bytes())
    }

    /// Returns all entries, in the order of their names.
    pub fn entries(mut self) -> Result<Vec<Entry<'a, P>>, Rejection> {
        let mut all = Vec::new();
        while let Some(entry) = self.entries.peek()? {
            self.entries.pass(entry.bytes.len());
            all.push(entry);
        }
        Ok(all)
    }

    /// Returns the state after an operation.
    pub fn apply(mut self, operation: &Operation, change: Change<P>) -> Result<Vec<u8>, Rejection> {
        if self.history.record_write(operation)? == Outcome::Known {
            return Ok(self.into_bytes());
        }
        let observed = Observed::new(operation, &self.history);
        let mut result = Spliced::default();
        let mut untouched = self.count;
        let (mut weight_before, mut weight_after) = (0, 0);
        let named: Vec<(String, Option<P>)> = match change {
            Change::Write(payloads) => payloads.into_iter().map(|(name, it)| (name, Some(it))).collect(),
            Change::Remove(names) => names.into_iter().map(|name| (name, None)).collect(),
            Change::Clear => {
                while let Some(entry) = self.entries.peek()? {
                    self.entries.pass(entry.bytes.len());
                    let mut writes = entry.writes()?;
                    observed.remove(&mut writes)?;
                    result.add(entry.name, &writes);
                }
                return Ok(result.finish(P::MAGIC, &self.history));
            }
        };
        for (name, payload) in named {
            let name = name.as_bytes();
            result.copy(self.entries.skip_to(name)?, 0);
            let mut writes = Writes::new();
            if let Some(entry) = self.entries.take_named(name)? {
                untouched = untouched.saturating_sub(1);
                writes = entry.writes()?;
            }
            weight_before += weight(name, &writes);
            if let Some(payload) = payload {
                observed.replace(&mut writes);
                writes.insert(operation.dot.order(), payload);
            } else {
                observed.remove(&mut writes)?;
            }
            weight_after += weight(name, &writes);
            result.add(name, &writes);
        }
        result.copy(self.entries.rest, untouched);
        let state = result.finish(P::MAGIC, &self.history);
        if state.len() > STATE_BYTES_MAX && weight_after > weight_before {
            return Err(Rejection::too_large(P::TOO_LARGE));
        }
        Ok(state)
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
        self.history.retire(actors);
        self.into_bytes()
    }

    /// Encodes the state.
    pub fn into_bytes(self) -> Vec<u8> {
        let mut result = Spliced::default();
        result.copy(self.entries.rest, self.count);
        result.finish(P::MAGIC, &self.history)
    }
}

/// Returns a measure of an entry's size that only the client's choices affect.
fn weight<'a>(name: &[u8], writes: &Writes<impl Payload<'a>>) -> usize {
    if writes.is_empty() {
        return 0;
    }
    name.len() + writes.values().map(|payload| WRITE_WEIGHT + payload.size()).sum::<usize>()
}

/// Returns the length of the common prefix, rounded down to eight bytes, which Wasm compares as fast as one.
fn common_prefix(ours: &[u8], theirs: &[u8]) -> usize {
    let words = ours.as_chunks().0.iter().zip(theirs.as_chunks().0);
    8 * words.take_while(|(ours, theirs)| u64::from_le_bytes(**ours) == u64::from_le_bytes(**theirs)).count()
}

/// One encoded entry.
pub struct Entry<'a, P> {
    name: &'a [u8],
    /// The whole entry, including its name.
    bytes: &'a [u8],
    payload: PhantomData<P>,
}

impl<'a, P: Payload<'a>> Entry<'a, P> {
    /// Returns the entry's name.
    pub fn name(&self) -> Result<&'a str, Rejection> {
        Reader::part(self.bytes).text()
    }

    /// Decodes the entry's writes.
    pub fn writes(&self) -> Result<Writes<P>, Rejection> {
        let mut reader = Reader::part(self.bytes);
        reader.bytes()?;
        let mut writes = Writes::new();
        for _ in 0..reader.count()? {
            writes.insert((reader.number64()?, reader.number64()?), P::read(&mut reader)?);
        }
        Ok(writes)
    }
}

/// The encoded entries that have not been passed yet.
struct Entries<'a, P> {
    rest: &'a [u8],
    payload: PhantomData<P>,
}

impl<'a, P: Payload<'a>> Entries<'a, P> {
    fn of(rest: &'a [u8]) -> Self {
        Entries { rest, payload: PhantomData }
    }

    /// Returns the next entry without passing it.
    #[inline(always)]
    fn peek(&self) -> Result<Option<Entry<'a, P>>, Rejection> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let mut reader = Reader::part(self.rest);
        let name = reader.bytes()?;
        for _ in 0..reader.number64()? {
            reader.skip_number()?;
            reader.skip_number()?;
            P::skip(&mut reader)?;
        }
        let bytes = &self.rest[..self.rest.len() - reader.rest().len()];
        Ok(Some(Entry { name, bytes, payload: PhantomData }))
    }

    /// Passes this many bytes, and returns them.
    #[inline(always)]
    fn pass(&mut self, length: usize) -> &'a [u8] {
        let passed;
        (passed, self.rest) = self.rest.split_at(length);
        passed
    }

    /// Passes the entries that sort before `name`, and returns their bytes.
    fn skip_to(&mut self, name: &[u8]) -> Result<&'a [u8], Rejection> {
        let mut ahead = Self::of(self.rest);
        while let Some(entry) = ahead.peek()?
            && is_before(entry.name, name)
        {
            ahead.pass(entry.bytes.len());
        }
        Ok(self.pass(self.rest.len() - ahead.rest.len()))
    }

    /// Passes the entries that lie wholly within the next `length` bytes, and returns their bytes and number.
    fn skip_within(&mut self, mut length: usize) -> Result<(&'a [u8], usize), Rejection> {
        let (mut ahead, mut count) = (Self::of(self.rest), 0);
        while let Some(entry) = ahead.peek()?
            && entry.bytes.len() <= length
        {
            length -= ahead.pass(entry.bytes.len()).len();
            count += 1;
        }
        Ok((self.pass(self.rest.len() - ahead.rest.len()), count))
    }

    /// Passes and returns the next entry if it has this name.
    fn take_named(&mut self, name: &[u8]) -> Result<Option<Entry<'a, P>>, Rejection> {
        let entry = self.peek()?.filter(|entry| entry.name == name);
        if let Some(entry) = &entry {
            self.pass(entry.bytes.len());
        }
        Ok(entry)
    }

    /// Like [`Entries::take_named`], but returns the entry's writes, or none.
    fn take_writes(&mut self, name: &[u8]) -> Result<Writes<P>, Rejection> {
        self.take_named(name)?.map_or(Ok(Writes::new()), |entry| entry.writes())
    }
}

/// Compares names eight bytes at a time. The standard comparison takes them one by one in Wasm.
#[inline(always)]
fn is_before(mut ours: &[u8], mut theirs: &[u8]) -> bool {
    while let (Some(our), Some(their)) = (ours.split_first_chunk(), theirs.split_first_chunk()) {
        match u64::from_be_bytes(*our.0).cmp(&u64::from_be_bytes(*their.0)) {
            Ordering::Equal => (ours, theirs) = (our.1, their.1),
            order => return order.is_lt(),
        }
    }
    ours < theirs
}

/// The entries of a result. They are copied only at the end, because their number precedes them.
#[derive(Default)]
struct Spliced<'a> {
    pieces: Vec<Cow<'a, [u8]>>,
    count: usize,
}

impl<'a> Spliced<'a> {
    /// Appends encoded entries, and raises the number of entries by `count`.
    fn copy(&mut self, entries: &'a [u8], count: usize) {
        if !entries.is_empty() {
            self.pieces.push(Cow::Borrowed(entries));
        }
        self.count += count;
    }

    /// Appends an entry, unless it has no writes.
    fn add<'p>(&mut self, name: &[u8], writes: &Writes<impl Payload<'p>>) {
        if writes.is_empty() {
            return;
        }
        let mut writer = Writer::part(weight(name, writes));
        writer.bytes(name);
        writer.number64(writes.len() as u64);
        for (&(actor, counter), payload) in writes {
            writer.number64(actor);
            writer.number64(counter);
            payload.write(&mut writer);
        }
        self.pieces.push(Cow::Owned(writer.finish()));
        self.count += 1;
    }

    fn finish(self, magic: &[u8; 4], history: &History<()>) -> Vec<u8> {
        let mut writer = Writer::new(magic);
        history.write(&mut writer);
        writer.number64(self.count as u64);
        let mut state = writer.finish();
        state.reserve_exact(self.pieces.iter().map(|piece| piece.len()).sum());
        for piece in self.pieces {
            state.extend_from_slice(&piece);
        }
        state
    }
}

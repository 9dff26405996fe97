//! Reads, skips and copies the encoded entries of a [`DotMap`](crate::DotMap).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::marker::PhantomData;

use merganser_plugin_sdk::Rejection;

use crate::codec::{Reader, Writer};
use crate::dot_map::{Payload, Writes};
use crate::history::History;

/// What a write counts for without its payload. Real dots vary in length, and replacing one is no growth.
const WRITE_WEIGHT: usize = 32;

/// Returns a measure of an entry's size that only the client's choices affect.
pub(crate) fn weight<'a>(name: &[u8], writes: &Writes<impl Payload<'a>>) -> usize {
    if writes.is_empty() {
        return 0;
    }
    name.len() + writes.values().map(|payload| WRITE_WEIGHT + payload.size()).sum::<usize>()
}

/// Returns the length of the common prefix, rounded down to eight bytes, which Wasm compares as fast as one.
pub(crate) fn common_prefix(ours: &[u8], theirs: &[u8]) -> usize {
    let words = ours.as_chunks().0.iter().zip(theirs.as_chunks().0);
    8 * words.take_while(|(ours, theirs)| u64::from_le_bytes(**ours) == u64::from_le_bytes(**theirs)).count()
}

/// One encoded entry.
pub(crate) struct RawEntry<'a, P> {
    pub(crate) name: &'a [u8],
    /// The whole entry, including its name.
    pub(crate) bytes: &'a [u8],
    payload: PhantomData<P>,
}

impl<'a, P: Payload<'a>> RawEntry<'a, P> {
    /// Visits the dots of the entry's writes, without decoding their payloads.
    pub(crate) fn for_each_dot(&self, mut visit: impl FnMut((u64, u64))) -> Result<(), Rejection> {
        let mut reader = Reader::part(self.bytes);
        reader.bytes()?;
        for _ in 0..reader.count()? {
            visit((reader.number64()?, reader.number64()?));
            P::skip(&mut reader)?;
        }
        Ok(())
    }

    /// Decodes the entry's writes.
    pub(crate) fn writes(&self) -> Result<Writes<P>, Rejection> {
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
pub(crate) struct Entries<'a, P> {
    pub(crate) rest: &'a [u8],
    payload: PhantomData<P>,
}

impl<'a, P: Payload<'a>> Entries<'a, P> {
    pub(crate) fn of(rest: &'a [u8]) -> Self {
        Entries { rest, payload: PhantomData }
    }

    /// Returns the next entry without passing it.
    #[inline(always)]
    pub(crate) fn peek(&self) -> Result<Option<RawEntry<'a, P>>, Rejection> {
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
        Ok(Some(RawEntry { name, bytes, payload: PhantomData }))
    }

    /// Passes this many bytes, and returns them.
    #[inline(always)]
    pub(crate) fn pass(&mut self, length: usize) -> &'a [u8] {
        let passed;
        (passed, self.rest) = self.rest.split_at(length);
        passed
    }

    /// Passes the entries that sort before `name`, and returns their bytes.
    pub(crate) fn skip_to(&mut self, name: &[u8]) -> Result<&'a [u8], Rejection> {
        let mut ahead = Self::of(self.rest);
        while let Some(entry) = ahead.peek()?
            && is_before(entry.name, name)
        {
            ahead.pass(entry.bytes.len());
        }
        Ok(self.pass(self.rest.len() - ahead.rest.len()))
    }

    /// Passes the entries that lie wholly within the next `length` bytes, and returns their bytes and number.
    pub(crate) fn skip_within(&mut self, mut length: usize) -> Result<(&'a [u8], usize), Rejection> {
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
    pub(crate) fn take_named(&mut self, name: &[u8]) -> Result<Option<RawEntry<'a, P>>, Rejection> {
        let entry = self.peek()?.filter(|entry| entry.name == name);
        if let Some(entry) = &entry {
            self.pass(entry.bytes.len());
        }
        Ok(entry)
    }

    /// Like [`Entries::take_named`], but returns the entry's writes, or none.
    pub(crate) fn take_writes(&mut self, name: &[u8]) -> Result<Writes<P>, Rejection> {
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
pub(crate) struct Spliced<'a> {
    pieces: Vec<Cow<'a, [u8]>>,
    count: usize,
}

impl<'a> Spliced<'a> {
    /// Appends encoded entries, and raises the number of entries by `count`.
    pub(crate) fn copy(&mut self, entries: &'a [u8], count: usize) {
        if !entries.is_empty() {
            self.pieces.push(Cow::Borrowed(entries));
        }
        self.count += count;
    }

    /// Appends an entry, unless it has no writes.
    pub(crate) fn add<'p>(&mut self, name: &[u8], writes: &Writes<impl Payload<'p>>) {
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

    pub(crate) fn finish(self, magic: &[u8; 4], history: &History<()>) -> Vec<u8> {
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

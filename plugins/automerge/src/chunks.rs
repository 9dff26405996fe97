//! A set of Automerge chunks, deduplicated by their bytes and ordered without loading them.
//!
//! ```text
//!   chunk:   85 6f 4a 83 │ checksum, 4 bytes │ type │ length, LEB128 │ contents
//!   type:    0 document · 1 change · 2 deflated change · 3 bundle of changes
//! ```
//!
//! The state of a key is such a set, concatenated: documents first, the costliest (the *base*) at their
//! head, then *loose* changes, ordered so that most follow their dependencies.
//! Any input that `Automerge::load` accepts
//! in full is such a set, and every set can be passed to `Automerge::load`.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use merganser_plugin_sdk::Rejection;

use crate::columns::{inflate, number};
use crate::contents::Head;
use crate::weight::{self, Weight};

const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];

/// Chunks with valid headers. Their contents have been measured, but not validated.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Chunks<'a> {
    /// Whole documents, the costliest first. Loading skips a document that an earlier one contains.
    documents: BTreeMap<(Reverse<u64>, &'a [u8]), Weight>,
    /// Changes and bundles of them, by the number of their first operation.
    loose: BTreeMap<(u64, Cow<'a, [u8]>), Weight>,
}

/// A change that is stored as its own chunk.
#[derive(Clone, Copy)]
pub(crate) struct Loose<'a> {
    pub(crate) chunk: &'a [u8],
    pub(crate) head: Head<'a>,
    pub(crate) contents: &'a [u8],
}

impl<'a> Loose<'a> {
    /// Returns the chunk's checksum, which is the first four bytes of the change's hash.
    pub(crate) fn checksum(&self) -> &'a [u8] {
        &self.chunk[4..8]
    }
}

impl<'a> Chunks<'a> {
    /// Returns the union of these states.
    pub(crate) fn of(states: &[&'a [u8]]) -> Result<Self, Rejection> {
        let mut chunks = Chunks::default();
        for state in states {
            chunks.add(state)?;
        }
        Ok(chunks)
    }

    /// Adds the chunks of a state, or of any other output of Automerge.
    fn add(&mut self, mut bytes: &'a [u8]) -> Result<(), Rejection> {
        while !bytes.is_empty() {
            let (kind, contents, length) = header(bytes)?;
            let (chunk, rest) = bytes.split_at(length);
            match kind {
                0 => {
                    let weight = weight::of_chunk(kind, contents)?;
                    self.documents.insert((Reverse(weight.cost()), chunk), weight);
                }
                1 => self.add_change(contents, Cow::Borrowed(chunk))?,
                // Store changes inflated, so that both forms of a change are one element.
                2 => {
                    let inflated = inflate(contents)?;
                    self.add_change(&inflated, plain(chunk, &inflated))?;
                }
                3 => {
                    let bundle = (u64::MAX, Cow::Borrowed(chunk));
                    self.loose.insert(bundle, weight::of_chunk(kind, contents)?);
                }
                _ => return Err(Rejection::unsupported_version(format!("chunk of unknown type {kind}"))),
            }
            bytes = rest;
        }
        Ok(())
    }

    fn add_change(&mut self, contents: &[u8], chunk: Cow<'a, [u8]>) -> Result<(), Rejection> {
        let first_operation = Head::read(&mut &*contents).map_or(u64::MAX, |head| head.first_operation);
        self.loose.insert((first_operation, chunk), weight::of_chunk(1, contents)?);
        Ok(())
    }

    /// Returns the union of both sets.
    pub(crate) fn with(mut self, others: &Chunks<'a>) -> Self {
        self.documents.extend(&others.documents);
        self.loose.extend(others.loose.iter().map(|(chunk, weight)| (chunk.clone(), *weight)));
        self
    }

    /// Returns the set without these chunks.
    pub(crate) fn without(&self, dropped: &BTreeSet<&[u8]>) -> Self {
        let mut rest = self.clone();
        rest.documents.retain(|(_, chunk), _| !dropped.contains(chunk));
        rest.loose.retain(|(_, chunk), _| !dropped.contains(&chunk[..]));
        rest
    }

    /// Returns all chunks, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> + '_ {
        self.documents.keys().map(|&(_, chunk)| chunk).chain(self.loose())
    }

    /// Returns the chunks that are not documents.
    pub(crate) fn loose(&self) -> impl Iterator<Item = &[u8]> + '_ {
        self.loose.keys().map(|(_, chunk)| &chunk[..])
    }

    /// Returns each document's chunk and contents.
    pub(crate) fn documents(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + '_ {
        self.documents.keys().filter_map(|&(_, chunk)| Some((chunk, header(chunk).ok()?.1)))
    }

    /// Returns the loose changes, in order.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Loose<'_>> {
        self.loose().filter_map(|chunk| match header(chunk) {
            Ok((1, contents, _)) => Some(Loose { chunk, head: Head::read(&mut &*contents)?, contents }),
            _ => None,
        })
    }

    /// Returns the unpacked size of each document.
    pub(crate) fn document_weights(&self) -> impl Iterator<Item = Weight> + '_ {
        self.documents.values().copied()
    }

    /// Returns the unpacked size of the chunks that are not documents.
    pub(crate) fn loose_weight(&self) -> Weight {
        let weight = self.loose.values().fold(Weight::default(), |sum, weight| sum + *weight);
        let actors: BTreeSet<&[u8]> = self.changes().map(|change| change.head.actor).collect();
        Weight { actors: weight.actors.max(actors.len() as u64), ..weight }
    }

    /// Encodes the set as a state.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.length());
        self.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        bytes
    }

    /// Returns the size of the encoding, in bytes.
    pub(crate) fn length(&self) -> usize {
        self.iter().map(<[u8]>::len).sum()
    }

    /// Returns the chunk of the costliest document, which is empty if there is none.
    pub(crate) fn base(&self) -> &'a [u8] {
        self.documents.first_key_value().map_or(&[], |((_, chunk), _)| chunk)
    }
}

/// Rebuilds a deflated change as a plain chunk. The checksum stays valid: it covers the inflated form.
fn plain<'a>(chunk: &[u8], inflated: &[u8]) -> Cow<'a, [u8]> {
    let mut plain = [&chunk[..8], &[1]].concat();
    let mut length = inflated.len();
    while length >= 0x80 {
        plain.push(length as u8 | 0x80);
        length >>= 7;
    }
    plain.push(length as u8);
    plain.extend_from_slice(inflated);
    Cow::Owned(plain)
}

/// Returns the type, contents and total length of the first chunk.
pub(crate) fn header(bytes: &[u8]) -> Result<(u8, &[u8], usize), Rejection> {
    let ends = || Rejection::malformed("ends within a chunk");
    let (magic, rest) = bytes.split_first_chunk::<4>().ok_or_else(ends)?;
    if *magic != MAGIC {
        return Err(Rejection::malformed("not an Automerge chunk"));
    }
    let (_checksum, rest) = rest.split_first_chunk::<4>().ok_or_else(ends)?;
    let (&kind, mut rest) = rest.split_first().ok_or_else(ends)?;
    let length = number(&mut rest).and_then(|length| usize::try_from(length).ok()).ok_or_else(ends)?;
    let contents = rest.get(..length).ok_or_else(ends)?;
    Ok((kind, contents, bytes.len() - rest.len() + length))
}

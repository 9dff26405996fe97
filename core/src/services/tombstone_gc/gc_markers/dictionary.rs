//! Replaces actor ids in packed markers by small numbers. An id takes eight bytes, and a marker repeats it.
//!
//! Compressed bytes alternate between a literal with its length, and the number of an actor.

use crate::base::id::ActorId;
use crate::base::wire::{Writer, take_varint};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

/// Further actors stay uncompressed.
const ACTORS_MAX: usize = 16_384;

/// The actors that packed markers name.
#[derive(Default)]
pub(super) struct Dictionary {
    actors: Vec<ActorId>,
    numbers: BTreeMap<ActorId, usize>,
}

impl Dictionary {
    /// Appends `bytes` with numbers in place of `actors`, which must be sorted.
    pub(super) fn compress(&mut self, buffer: &mut BytesMut, mut bytes: &[u8], actors: &[ActorId]) {
        let mut length = 0;
        while let Some((id, rest)) = bytes[length..].split_first_chunk() {
            let actor = ActorId(u64::from_be_bytes(*id));
            if actors.binary_search(&actor).is_ok()
                && let Some(number) = self.number_of(actor)
            {
                buffer.bytes(&bytes[..length]);
                buffer.varint(number as u64);
                (bytes, length) = (rest, 0);
            } else {
                length += 1;
            }
        }
        buffer.bytes(bytes);
    }

    /// Reverses [`Dictionary::compress`].
    pub(super) fn expand(&self, mut compressed: &[u8]) -> Option<Bytes> {
        let mut bytes = BytesMut::with_capacity(2 * compressed.len());
        loop {
            let length = take_varint(&mut compressed)? as usize;
            bytes.put_slice(compressed.split_off(..length)?);
            if compressed.is_empty() {
                return Some(bytes.freeze());
            }
            bytes.put_u64(self.actors.get(take_varint(&mut compressed)? as usize)?.0);
        }
    }

    fn number_of(&mut self, actor: ActorId) -> Option<usize> {
        if !self.numbers.contains_key(&actor) && self.actors.len() < ACTORS_MAX {
            self.numbers.insert(actor, self.actors.len());
            self.actors.push(actor);
        }
        self.numbers.get(&actor).copied()
    }
}

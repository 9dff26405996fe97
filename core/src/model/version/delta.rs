//! Byte deltas, in which a version stores its earlier values.
//!
//! ```text
//!   delta  length of the result │ instructions: literal length, literal, copy length, copy offset?
//! ```
//!
//! Every put to a keyspace with ancestors computes one on the node's own thread. The encoder therefore only
//! looks for matches between the common prefix and suffix, and skips ahead faster while it finds none.

use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Writer, take_varint};
use bytes::{BufMut, Bytes, BytesMut};

/// The source is indexed at multiples of this offset, and shorter matches are not used.
const BLOCK_BYTES: usize = 16;

/// Returns the delta that turns `source` into `target`.
pub(super) fn between(source: &[u8], target: &[u8]) -> Bytes {
    let prefix = common_prefix(source, target);
    let suffix = common_suffix(&source[prefix..], &target[prefix..]);
    let (source_end, target_end) = (source.len() - suffix, target.len() - suffix);
    let mut delta = BytesMut::new();
    delta.varint(target.len() as u64);
    put_instruction(&mut delta, &[], 0, prefix);

    let index = Index::of(&source[..source_end], prefix);
    let (mut written, mut at, mut misses) = (prefix, prefix, 0);
    while at + BLOCK_BYTES <= target_end {
        let from = index.candidate(&target[at..]);
        let forward = common_prefix(&source[from..], &target[at..target_end]);
        if forward < BLOCK_BYTES {
            misses += 1;
            // An odd step reaches every alignment of the index.
            at += (misses / 64) | 1;
            continue;
        }
        let back = common_suffix(&source[..from], &target[written..at]);
        put_instruction(&mut delta, &target[written..at - back], from - back, back + forward);
        (written, at, misses) = (at + forward, at + forward, 0);
    }
    put_instruction(&mut delta, &target[written..target_end], source_end, suffix);
    delta.freeze()
}

/// Applies a delta to `source`. Returns `None` if it is malformed.
pub(super) fn apply(source: &[u8], mut delta: &[u8]) -> Option<Bytes> {
    let number = |delta: &mut &[u8]| usize::try_from(take_varint(delta)?).ok();
    let length = number(&mut delta).filter(|length| *length <= VALUE_BYTES_MAX)?;
    let mut target = Vec::with_capacity(length);
    while !delta.is_empty() && target.len() <= length {
        let literal = number(&mut delta)?;
        target.extend_from_slice(delta.split_off(..literal)?);
        let copied = number(&mut delta)?;
        if copied > 0 {
            let from = number(&mut delta)?;
            target.extend_from_slice(source.get(from..from.checked_add(copied)?)?);
        }
    }
    (target.len() == length).then(|| target.into())
}

fn put_instruction(delta: &mut BytesMut, literal: &[u8], from: usize, copied: usize) {
    if literal.is_empty() && copied == 0 {
        return;
    }
    delta.varint(literal.len() as u64);
    delta.put_slice(literal);
    delta.varint(copied as u64);
    if copied > 0 {
        delta.varint(from as u64);
    }
}

/// A hash table of the offsets of a source's blocks. Collisions overwrite each other.
struct Index(Vec<u32>);

impl Index {
    fn of(source: &[u8], start: usize) -> Index {
        let blocks = source[start..].chunks_exact(BLOCK_BYTES);
        let mut index = Index(vec![0; (2 * blocks.len()).next_power_of_two()]);
        for (number, block) in blocks.enumerate() {
            let slot = index.slot(block);
            index.0[slot] = (start + number * BLOCK_BYTES) as u32;
        }
        index
    }

    /// Returns an offset at which the source may start like `bytes`.
    fn candidate(&self, bytes: &[u8]) -> usize {
        self.0[self.slot(bytes)] as usize
    }

    fn slot(&self, bytes: &[u8]) -> usize {
        let block = bytes.first_chunk::<BLOCK_BYTES>().map_or(0, |block| u128::from_le_bytes(*block));
        let folded = (block as u64) ^ ((block >> 64) as u64).rotate_left(29);
        (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize & (self.0.len() - 1)
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let chunks = one.as_chunks::<32>().0.iter().zip(other.as_chunks::<32>().0);
    let whole = 32 * chunks.take_while(|(one, other)| one == other).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(one, other)| one == other).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let chunks = one.as_rchunks::<32>().1.iter().rev().zip(other.as_rchunks::<32>().1.iter().rev());
    let whole = 32 * chunks.take_while(|(one, other)| one == other).count();
    let rest = one[..one.len() - whole].iter().rev().zip(other[..other.len() - whole].iter().rev());
    whole + rest.take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};

    fn random_bytes(random: &mut SmallRng, length: usize, alphabet: u8) -> Vec<u8> {
        (0..length).map(|_| random.random_range(0..=alphabet)).collect()
    }

    #[test]
    fn any_edit_is_restored_and_a_small_one_has_a_small_delta() {
        let random = &mut SmallRng::seed_from_u64(1);
        for case in 0..600 {
            let (length, alphabet) = ([0, 5, 40, 700, 10_000][case % 5], [1, 255, 255][case % 3]);
            let source = random_bytes(random, length, alphabet);
            let (mut target, edits) = (source.clone(), random.random_range(0..6));
            for _ in 0..edits {
                let start = random.random_range(0..=target.len());
                let end = target.len().min(start + random.random_range(0..20));
                let length = random.random_range(0..20);
                target.splice(start..end, random_bytes(random, length, alphabet));
            }
            let delta = between(&source, &target);
            assert_eq!(apply(&source, &delta).as_deref(), Some(&target[..]));
            assert!(
                alphabet == 1 || delta.len() <= 8 + edits * 100,
                "{} bytes for {edits} edits",
                delta.len()
            );
        }
    }

    #[test]
    fn an_unrelated_value_costs_little_more_than_itself() {
        let random = &mut SmallRng::seed_from_u64(2);
        let (source, target) = (random_bytes(random, 10_000, 255), random_bytes(random, 10_000, 255));
        assert!(between(&source, &target).len() <= target.len() + 16);
    }

    #[test]
    fn a_damaged_delta_is_refused_or_has_the_announced_length() {
        let (source, target) = (b"one two three four five six seven", b"one 2 three four five six 7");
        let delta = between(source, target);
        assert!((0..delta.len()).all(|length| apply(source, &delta[..length]).is_none()));
        for (index, flipped) in (1..delta.len()).flat_map(|index| [(index, 1), (index, 0x80)]) {
            let mut damaged = delta.to_vec();
            damaged[index] ^= flipped;
            assert!(apply(source, &damaged).is_none_or(|value| value.len() == target.len()));
        }
        assert_eq!(apply(source, &[0xff, 0xff, 0xff, 0x7f]), None, "larger than any value");
    }
}

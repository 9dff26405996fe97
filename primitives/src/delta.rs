//! Byte deltas, which describe a value by its differences from an earlier one (docs/decisions/lattices.md).
//!
//! ```text
//!   delta  length of the result │ instructions: literal length, literal, copy length, copy offset?
//! ```
//!
//! Numbers are varints, and a copy of length 0 has no offset. A delta has no checksum, so whoever applies one
//! must make sure that it has the right source.
//!
//! Many writes compute a delta. The encoder therefore only looks for matches between the common prefix and
//! suffix, and skips ahead faster while it finds none.
//!
//! The encoder finds only short matches in a value that repeats a few short strings, such as a long list of
//! booleans. Such a value gets a larger delta if its length changes in several places.
//!
//! The alternative is zstd with the source as its prefix. But that indexes the whole prefix for each call, and must
//! compress an unrelated value before it is known to be unrelated. Clients would also need a zstd library with that
//! feature, whereas this decoder takes twenty lines.

use crate::wire::{Writer, take_varint};
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::Range;

/// The source is indexed at multiples of this offset, and shorter matches are not used.
const BLOCK_BYTES: usize = 16;
/// Every block is indexed, and then ever fewer of them again. A long run of equal blocks has only one slot, which it
/// would otherwise often lose to a single other block.
const STRIDES: [usize; 3] = [1, 7, 61];
/// A delta is worth its dependence on the source only if it is this many times smaller than its result.
const SAVING_MIN: usize = 4;
/// The number of places at which a value is searched for any match before it counts as unrelated.
const SAMPLES: usize = 8;
/// The delta of a small edit fits in a buffer of this size.
const USUAL_DELTA_BYTES: usize = 256;
/// [`apply_all`] copies a value once it has this many pieces.
const PIECES_MAX: usize = 512;

/// Returns the delta that turns `source` into `target`.
pub fn between(source: &[u8], target: &[u8]) -> Bytes {
    encode(source, target, &Index::of(source, target))
}

/// Returns the delta if it has at most a quarter of the size of `target`. Unrelated values are rejected early.
pub fn if_small(source: &[u8], target: &[u8]) -> Option<Bytes> {
    let (index, limit) = (Index::of(source, target), target.len() / SAVING_MIN);
    let changed = &target[index.prefix..target.len() - index.suffix];
    if changed.len() > limit && !index.matches_a_sample(source, changed) {
        return None;
    }
    let delta = encode(source, target, &index);
    (delta.len() <= limit).then_some(delta)
}

fn encode(source: &[u8], target: &[u8], index: &Index) -> Bytes {
    let (prefix, suffix) = (index.prefix, index.suffix);
    let (source_end, target_end) = (source.len() - suffix, target.len() - suffix);
    let mut delta = BytesMut::with_capacity(USUAL_DELTA_BYTES);
    delta.varint(target.len() as u64);
    put_instruction(&mut delta, &[], 0, prefix);

    let (mut written, mut at, mut misses) = (prefix, prefix, 0);
    let mut copied_to = prefix;
    while at + BLOCK_BYTES <= target_end {
        let mut from = index.candidate(&target[at..]);
        if source[from..].first_chunk::<BLOCK_BYTES>() != target[at..].first_chunk() {
            misses += 1;
            // An odd step reaches every alignment of the index.
            at += (misses / 64) | 1;
            continue;
        }
        let mut forward = common_prefix(&source[from..], &target[at..target_end]);
        // In repetitive data, the index finds only some occurrence of a block. The right one often continues the
        // last copy, or is equally far from the start or from the end.
        for other in [copied_to + (at - written), at, (source.len() + at).saturating_sub(target.len())] {
            if other != from && other < source.len() {
                let length = common_prefix(&source[other..], &target[at..target_end]);
                if length > forward {
                    (from, forward) = (other, length);
                }
            }
        }
        copied_to = from + forward;
        let back = common_suffix(&source[..from], &target[written..at]);
        put_instruction(&mut delta, &target[written..at - back], from - back, back + forward);
        (written, at, misses) = (at + forward, at + forward, 0);
    }
    put_instruction(&mut delta, &target[written..target_end], source_end, suffix);
    delta.freeze()
}

/// Applies a delta to `source`. Returns `None` if it is malformed, or if its result exceeds `bytes_max`.
pub fn apply(source: &[u8], mut delta: &[u8], bytes_max: usize) -> Option<Bytes> {
    let length = take_size(&mut delta).filter(|length| *length <= bytes_max)?;
    let mut target = Vec::with_capacity(length);
    while !delta.is_empty() {
        let (literal, copied) = take_instruction(&mut delta)?;
        let copied = source.get(copied)?;
        if literal.len() + copied.len() > length - target.len() {
            return None;
        }
        target.extend_from_slice(literal);
        target.extend_from_slice(copied);
    }
    (target.len() == length).then(|| target.into())
}

/// Applies deltas one after another. Until the end, it only tracks which pieces of `source` and of the deltas make up the
/// result, so a long chain of small edits does not copy a large value for each.
pub fn apply_all<'a>(
    mut source: Bytes,
    deltas: impl Iterator<Item = &'a [u8]>,
    bytes_max: usize,
) -> Option<Bytes> {
    let mut deltas = deltas.peekable();
    while deltas.peek().is_some() {
        let mut pieces = vec![(source.len(), &source[..])];
        while pieces.len() < PIECES_MAX
            && let Some(delta) = deltas.next()
        {
            pieces = apply_to_pieces(&pieces, delta, bytes_max)?;
        }
        source = Vec::from_iter(pieces.iter().map(|(_, piece)| *piece)).concat().into();
    }
    Some(source)
}

/// Like [`apply`], for values that consist of pieces. Each piece comes with the offset of its end.
fn apply_to_pieces<'a>(
    source: &[(usize, &'a [u8])],
    mut delta: &'a [u8],
    bytes_max: usize,
) -> Option<Vec<(usize, &'a [u8])>> {
    let length = take_size(&mut delta).filter(|length| *length <= bytes_max)?;
    let (mut target, mut written) = (Vec::with_capacity(source.len() + 2), 0);
    let mut push = |piece: &'a [u8]| {
        written += piece.len();
        target.extend((!piece.is_empty()).then_some((written, piece)));
        (written <= length).then_some(())
    };
    while !delta.is_empty() {
        let (literal, mut copied) = take_instruction(&mut delta)?;
        push(literal)?;
        let mut pieces = source[source.partition_point(|(end, _)| *end <= copied.start)..].iter();
        while !copied.is_empty() {
            let (end, piece) = pieces.next()?;
            let (start, upto) = (end - piece.len(), copied.end.min(*end));
            push(&piece[copied.start - start..upto - start])?;
            copied.start = upto;
        }
    }
    (written == length).then_some(target)
}

fn take_size(delta: &mut &[u8]) -> Option<usize> {
    usize::try_from(take_varint(delta)?).ok()
}

/// Returns a literal, and the part of the source that follows it.
fn take_instruction<'a>(delta: &mut &'a [u8]) -> Option<(&'a [u8], Range<usize>)> {
    let literal_bytes = take_size(delta)?;
    let literal = delta.split_off(..literal_bytes)?;
    let copied_bytes = take_size(delta)?;
    let from = if copied_bytes > 0 { take_size(delta)? } else { 0 };
    Some((literal, from..from.checked_add(copied_bytes)?))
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

/// What a target can copy from its source.
struct Index {
    /// The length of the common prefix.
    prefix: usize,
    /// The length of the common suffix, which does not overlap the prefix.
    suffix: usize,
    /// A hash table of the offsets of the source's blocks between those two.
    offsets: Vec<u32>,
}

impl Index {
    fn of(source: &[u8], target: &[u8]) -> Index {
        let prefix = common_prefix(source, target);
        let suffix = common_suffix(&source[prefix..], &target[prefix..]);
        let blocks = (source.len() - prefix - suffix) / BLOCK_BYTES;
        let mut index = Index { prefix, suffix, offsets: vec![0; (2 * blocks).next_power_of_two()] };
        for stride in STRIDES {
            // The earliest block wins a collision, because it begins the longest match in repetitive data.
            for number in (0..blocks).step_by(stride).rev() {
                let offset = prefix + number * BLOCK_BYTES;
                let slot = index.slot(&source[offset..]);
                index.offsets[slot] = offset as u32;
            }
        }
        index
    }

    /// Returns whether a block of the source occurs at one of a few evenly spaced places in `bytes`.
    fn matches_a_sample(&self, source: &[u8], bytes: &[u8]) -> bool {
        for sample in 0..SAMPLES {
            let start = sample * bytes.len() / SAMPLES;
            for block in bytes[start..].windows(BLOCK_BYTES).take(BLOCK_BYTES) {
                if source[self.candidate(block)..].starts_with(block) {
                    return true;
                }
            }
        }
        false
    }

    /// Returns an offset at which the source may start like `bytes`.
    fn candidate(&self, bytes: &[u8]) -> usize {
        self.offsets[self.slot(bytes)] as usize
    }

    fn slot(&self, bytes: &[u8]) -> usize {
        let block = bytes.first_chunk::<BLOCK_BYTES>().map_or(0, |block| u128::from_le_bytes(*block));
        let folded = (block as u64) ^ ((block >> 64) as u64).rotate_left(29);
        (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize & (self.offsets.len() - 1)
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
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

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
            assert_eq!(apply(&source, &delta, target.len()).as_deref(), Some(&target[..]));
            assert!(
                alphabet == 1 || delta.len() <= 8 + edits * 100,
                "{} bytes for {edits} edits",
                delta.len()
            );
            if length == 10_000 && alphabet > 1 {
                assert_eq!(if_small(&source, &target), Some(delta));
            }
        }
    }

    #[test]
    fn a_chain_of_deltas_restores_its_last_value() {
        let random = &mut SmallRng::seed_from_u64(2);
        let first = random_bytes(random, 20_000, 200);
        let (mut last, mut deltas) = (first.clone(), Vec::new());
        for _ in 0..2 * PIECES_MAX {
            let (before, at) = (last.clone(), random.random_range(0..last.len() - 9));
            last.splice(at..at + random.random_range(0..9), random_bytes(random, 4, 200));
            deltas.push(between(&before, &last));
        }
        let restore =
            |deltas: &[Bytes], max| apply_all(first.clone().into(), deltas.iter().map(|it| &it[..]), max);
        assert_eq!(restore(&deltas, 1 << 20).unwrap(), last);
        assert_eq!(restore(&[], 1 << 20).unwrap(), first);
        assert_eq!(restore(&deltas, last.len() - 1), None);
        assert_eq!(restore(&[between(&first, &first[..100]), deltas[0].clone()], 1 << 20), None);
    }

    #[test]
    fn an_unrelated_value_costs_little_more_than_itself() {
        let random = &mut SmallRng::seed_from_u64(2);
        let (source, target) = (random_bytes(random, 10_000, 255), random_bytes(random, 10_000, 255));
        assert!(between(&source, &target).len() <= target.len() + 16);
        assert_eq!(if_small(&source, &target), None);
    }

    #[test]
    fn repetitive_values_have_small_deltas() {
        let [source, target] = [1, 2].map(|edit| format!("{edit}{}{edit}", "text ".repeat(10_000)));
        assert!(between(source.as_bytes(), target.as_bytes()).len() < 50);

        let bits = random_bytes(&mut SmallRng::seed_from_u64(3), 10_000, 1);
        let list: String = bits.iter().map(|bit| if *bit == 0 { "false," } else { "true," }).collect();
        let (source, target) = (format!("1{list}{list}1"), format!("2{list}null,{list}2"));
        assert!(between(source.as_bytes(), target.as_bytes()).len() < 100);
    }

    #[test]
    fn a_run_among_other_data_is_found() {
        let random = &mut SmallRng::seed_from_u64(4);
        for _ in 0..20 {
            let source = [random_bytes(random, 30_000, 255), vec![7; 2_000]].concat();
            let target = [b"a", &source[..30_000], b"b", &source[30_000..], b"c"].concat();
            assert!(between(&source, &target).len() < 100);
        }
    }

    #[test]
    fn a_damaged_delta_is_refused_or_has_the_announced_length() {
        let (source, target) = (b"one two three four five six seven", b"one 2 three four five six 7");
        let delta = between(source, target);
        assert!((0..delta.len()).all(|length| apply(source, &delta[..length], 100).is_none()));
        for (index, flipped) in (1..delta.len()).flat_map(|index| [(index, 1), (index, 0x80)]) {
            let mut damaged = delta.to_vec();
            damaged[index] ^= flipped;
            assert!(apply(source, &damaged, 100).is_none_or(|value| value.len() == target.len()));
        }
        assert_eq!(apply(source, &delta, target.len() - 1), None);
    }
}

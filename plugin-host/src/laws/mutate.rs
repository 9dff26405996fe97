//! Derives new values from a given one, without knowing its format.
//!
//! Most merge bugs need inputs that are almost equal, or large. The mutations work on words and on elements
//! between separators, so they often keep JSON, lines and numbers valid. `validate` sorts out the rest.

use std::ops::Range;

use bytes::Bytes;

/// A mutation looks at this many bytes of a value, so that its cost does not depend on the value's size.
const WINDOW_BYTES: usize = 256;
/// Numbers at which comparisons, widths and precision change.
const NUMBERS: &str = "0 1 2 9 10 100 -1 -0 0.0 0.1 0.2 0.3 1e2 1e16 1e308 NaN 127 255 256 65535 65536 16777217 \
    2147483647 2147483648 4294967295 4294967296 9007199254740992 9007199254740993 9223372036854775807 \
    18446744073709551615";
/// Text that parsers and comparisons tend to treat specially.
const AFFIXES: [&str; 14] =
    [" ", "\n", "\r", "\0", "0", ".0", "+", "-", "a", "z", "é", "e\u{301}", "\u{1f986}", "\\u0061"];
/// The start of each object that [`nested`] adds.
const LEVEL: &[u8] = br#"{"a":"#;

/// A SplitMix64 generator, so that a seed gives the same cases on every machine.
pub(super) struct Rng(pub(super) u64);

impl Rng {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, or 0 if the bound is 0.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }

    pub(super) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len())).cloned()
    }
}

/// Returns the maximal runs of bytes that belong together.
fn runs(bytes: &[u8], belongs: impl Fn(&u8) -> bool) -> Vec<Range<usize>> {
    let mut at = 0;
    let pieces = bytes.split(|byte| !belongs(byte)).map(|piece| {
        at += piece.len() + 1;
        at - piece.len() - 1..at - 1
    });
    pieces.filter(|run| !run.is_empty()).collect()
}

pub(super) fn words(bytes: &[u8]) -> Vec<Range<usize>> {
    runs(bytes, u8::is_ascii_alphanumeric)
}

pub(super) fn numbers(bytes: &[u8]) -> Vec<Range<usize>> {
    runs(bytes, u8::is_ascii_digit)
}

/// Returns the members of a JSON object or array, the items of a list, or the lines of a text.
pub(super) fn elements(bytes: &[u8]) -> Vec<Range<usize>> {
    runs(bytes, |byte| !b",;\n{}[]".contains(byte))
}

/// Returns `value` with one small change. `donor` is another value, from which an element may be taken.
pub(super) fn near_copy(rng: &mut Rng, value: &[u8], donor: &[u8]) -> Bytes {
    // Prefer the end, so that the copy shares a long prefix with the value.
    let last_start = value.len().saturating_sub(WINDOW_BYTES);
    let start = if rng.one_in(2) { last_start } else { rng.below(last_start + 1) };
    let end = value.len().min(start + WINDOW_BYTES);
    let mut window = value[start..end].to_vec();
    let changed = match rng.below(8) {
        0..=2 => change_word(rng, &mut window),
        3 | 4 => change_number(rng, &mut window),
        5 | 6 => change_element(rng, &mut window, &donor[..donor.len().min(WINDOW_BYTES)]),
        _ => None,
    };
    if changed.is_none() {
        change_byte(rng, &mut window);
    }
    [&value[..start], &window, &value[end..]].concat().into()
}

fn change_word(rng: &mut Rng, bytes: &mut Vec<u8>) -> Option<()> {
    let word = rng.pick(&words(bytes))?;
    let affix = rng.pick(&AFFIXES)?.bytes();
    match rng.below(7) {
        0 => bytes[word].make_ascii_uppercase(),
        1 => bytes[word.start] ^= b'a' ^ b'A',
        2 => bytes[word.end - 1] = b'a' + rng.below(26) as u8,
        3 => bytes[word].reverse(),
        4 => drop(bytes.splice(word.start..word.start, affix)),
        _ => drop(bytes.splice(word.end..word.end, affix)),
    }
    Some(())
}

fn change_number(rng: &mut Rng, bytes: &mut Vec<u8>) -> Option<()> {
    let digits = rng.pick(&numbers(bytes))?;
    let old = String::from_utf8_lossy(&bytes[digits.clone()]).into_owned();
    let number: u64 = old.parse().unwrap_or(0);
    let new = match rng.below(10) {
        0 => number.wrapping_add(1).to_string(),
        1 => number.saturating_sub(1).to_string(),
        2 => format!("0{old}"),
        3 => format!("{old}{}", rng.pick(&[".0", "e0", "0", ".5"])?),
        4 => format!("{}{old}", rng.pick(&["-", "+", " "])?),
        5 => rng.below(1_000).to_string(),
        _ => rng.pick(&NUMBERS.split(' ').collect::<Vec<_>>())?.to_owned(),
    };
    bytes.splice(digits, new.bytes());
    Some(())
}

fn change_element(rng: &mut Rng, bytes: &mut Vec<u8>, donor: &[u8]) -> Option<()> {
    let all = elements(bytes);
    let at = rng.below(all.len());
    let element = all.get(at)?.clone();
    let separator = separator_after(bytes, &element);
    match (rng.below(4), all.get(at + 1)) {
        (0, Some(next)) => drop(bytes.drain(element.start..next.start)),
        (1, Some(next)) => {
            let swapped =
                [&bytes[next.clone()], &bytes[element.end..next.start], &bytes[element.clone()]].concat();
            bytes.splice(element.start..next.end, swapped);
        }
        (2, _) => {
            let mut copy = bytes[element.clone()].to_vec();
            if rng.one_in(2) {
                change_word(rng, &mut copy);
            }
            bytes.splice(element.end..element.end, [separator].into_iter().chain(copy));
        }
        _ => {
            let donated = &donor[rng.pick(&elements(donor))?];
            bytes.splice(element.end..element.end, [separator].iter().chain(donated).copied());
        }
    }
    Some(())
}

fn separator_after(bytes: &[u8], element: &Range<usize>) -> u8 {
    let neighbors = [bytes.get(element.end), element.start.checked_sub(1).map(|before| &bytes[before])];
    neighbors.into_iter().flatten().copied().find(|byte| b",;\n".contains(byte)).unwrap_or(b',')
}

fn change_byte(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let at = if rng.one_in(3) { bytes.len().saturating_sub(1) } else { rng.below(bytes.len()) };
    match rng.below(8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, rng.next() as u8),
        2 if at < bytes.len() => _ = bytes.remove(at),
        3 | 4 if at < bytes.len() => bytes[at] ^= 1 << rng.below(8),
        5 if at < bytes.len() => bytes[at] = rng.pick(&[0, 0x7f, 0x80, 0xff]).unwrap_or(0),
        _ => bytes.extend(rng.pick(&AFFIXES).unwrap_or_default().bytes()),
    }
}

/// Returns `value` enlarged to nearly `size` bytes: with many more elements, with one long word, or repeated.
pub(super) fn enlarged(rng: &mut Rng, value: &[u8], size: usize) -> Option<Bytes> {
    let extra = size.checked_sub(value.len())?;
    let (at, inserted) = match rng.below(5) {
        0 => (value.len(), value.repeat(extra.checked_div(value.len())?)),
        1 => {
            let word = rng.pick(&words(value))?;
            (word.end, vec![value[word.end - 1]; extra])
        }
        _ => {
            let element = rng.pick(&elements(value))?;
            let (head, tail) = value[element.clone()].split_at(words(&value[element.clone()]).first()?.end);
            // Numbers of one width keep a sorted format sorted.
            let (separator, first) = ([separator_after(value, &element)], 100_000 + rng.below(64));
            let numbers = (first..).take(extra / (element.len() + 7));
            (
                element.end,
                numbers.flat_map(|n| [&separator, head, n.to_string().as_bytes(), tail].concat()).collect(),
            )
        }
    };
    Some([&value[..at], &inserted, &value[at..]].concat().into())
}

/// Returns a JSON value inside `depth` objects.
pub(super) fn nested(value: &[u8], depth: usize) -> Bytes {
    [&LEVEL.repeat(depth), value, &b"}".repeat(depth)].concat().into()
}

/// Undoes one level of [`nested`].
pub(super) fn unnested(value: &Bytes) -> Option<Bytes> {
    Some(value.slice_ref(value.strip_prefix(LEVEL)?.strip_suffix(b"}")?))
}

//! Checks a document against RFC 8259 and finds its values, in one pass.
//!
//! `serde_json` does not fit: it accepts a name twice, gives no positions, and would allocate every value.

use crate::document::{Document, Node};
use crate::string::decode;

/// The deepest nesting of objects and arrays. Every recursion over a document fits a stack of 64 KiB.
pub const DEPTH_MAX: usize = 128;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Why a text is no document.
#[derive(Debug)]
pub struct Invalid {
    /// Names the problem, its line and its column.
    pub message: String,
    /// It may be JSON, but is nested deeper than [`DEPTH_MAX`].
    pub is_too_deep: bool,
}

/// Parses a text of less than 4 GiB.
pub fn parse(text: &[u8]) -> Result<Document<'_>, Invalid> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let document =
        Document { text, nodes: Vec::with_capacity(text.len() / 16 + 1), is_compact: true, first_serial: 0 };
    let mut parser = Parser { document, names: Vec::new() };
    match parser.root() {
        Ok(()) => Ok(parser.document),
        Err(error) => {
            Err(Invalid { message: error.message(text), is_too_deep: matches!(error.0, Problem::Depth) })
        }
    }
}

/// What is wrong, and at which byte.
struct Error(Problem, usize);

enum Problem {
    Encoding,
    Value,
    Name,
    Colon,
    AfterMember,
    AfterElement,
    AfterRoot,
    Digit,
    Escape,
    Unclosed,
    Duplicate,
    Depth,
}

impl Error {
    fn message(&self, text: &[u8]) -> String {
        let before = &text[..self.1.min(text.len())];
        let line = before.iter().filter(|&&byte| byte == b'\n').count() + 1;
        let own_line = before.iter().rev().take_while(|&&byte| byte != b'\n');
        let column = own_line.filter(|&&byte| byte & 0xc0 != 0x80).count() + 1;
        let at = format!("at line {line}, column {column}");
        let expected = match self.0 {
            Problem::Encoding => "UTF-8",
            Problem::Value => "a value",
            Problem::Name => "a name in double quotes",
            Problem::Colon => "`:`",
            Problem::AfterMember => "`,` or `}`",
            Problem::AfterElement => "`,` or `]`",
            Problem::AfterRoot => "the end of the document",
            Problem::Digit => "a digit",
            Problem::Escape => "an escape such as \\n or \\u00e9",
            Problem::Unclosed => "`\"` or a printable character",
            Problem::Duplicate => {
                let end = string(text, self.1).map_or(self.1, |(end, _)| end);
                let name: String = String::from_utf8_lossy(&text[self.1..end]).chars().take(100).collect();
                return format!("duplicate name {name} {at}");
            }
            Problem::Depth => return format!("JSON is nested deeper than {DEPTH_MAX} levels {at}"),
        };
        format!("not JSON: expected {expected} {at}")
    }
}

struct Parser<'a> {
    document: Document<'a>,
    /// For each member of the open objects, a hash of its name above the index of its node.
    names: Vec<u64>,
}

/// Each method that reads something takes its position and returns the position after it.
impl Parser<'_> {
    fn root(&mut self) -> Result<(), Error> {
        let text = self.document.text;
        std::str::from_utf8(text).map_err(|error| Error(Problem::Encoding, error.valid_up_to()))?;
        let start = whitespace(text, 0);
        let end = whitespace(text, self.value((start, start), start, 0)?);
        if end == text.len() { Ok(()) } else { Err(Error(Problem::AfterRoot, end)) }
    }

    /// Returns the next byte that is not whitespace, or 0 at the end, and its position.
    #[inline(always)]
    fn token(&mut self, at: usize) -> (u8, usize) {
        let text = self.document.text;
        match text.get(at) {
            Some(&byte) if byte > b' ' => (byte, at),
            _ => {
                self.document.is_compact = false;
                let at = whitespace(text, at);
                (text.get(at).copied().unwrap_or(0), at)
            }
        }
    }

    #[inline(always)]
    fn value(&mut self, name: (usize, usize), start: usize, depth: usize) -> Result<usize, Error> {
        let (text, index) = (self.document.text, self.document.nodes.len());
        let node = |end: usize| Node {
            name_start: name.0 as u32,
            name_end: name.1 as u32,
            start: start as u32,
            end: end as u32,
            next: index as u32 + 1,
        };
        let end = match &text[start..] {
            [b'"', ..] => string(text, start)?.0,
            [b'-' | b'0'..=b'9', ..] => number(text, start)?,
            [b't', b'r', b'u', b'e', ..] | [b'n', b'u', b'l', b'l', ..] => start + 4,
            [b'f', b'a', b'l', b's', b'e', ..] => start + 5,
            [b'{' | b'[', ..] if depth == DEPTH_MAX => return Err(Error(Problem::Depth, start)),
            [open @ (b'{' | b'['), ..] => {
                self.document.nodes.push(node(start));
                let end = match open {
                    b'{' => self.object(start, depth + 1)?,
                    _ => self.array(start, depth + 1)?,
                };
                self.document.nodes[index] = Node { next: self.document.nodes.len() as u32, ..node(end) };
                return Ok(end);
            }
            _ => return Err(Error(Problem::Value, start)),
        };
        self.document.nodes.push(node(end));
        Ok(end)
    }

    #[inline(never)]
    fn array(&mut self, open: usize, depth: usize) -> Result<usize, Error> {
        let (first, mut start) = self.token(open + 1);
        if first == b']' {
            return Ok(start + 1);
        }
        loop {
            let end = self.value((start, start), start, depth)?;
            start = match self.token(end) {
                (b',', at) => self.token(at + 1).1,
                (b']', at) => return Ok(at + 1),
                (_, at) => return Err(Error(Problem::AfterElement, at)),
            };
        }
    }

    #[inline(never)]
    fn object(&mut self, open: usize, depth: usize) -> Result<usize, Error> {
        let (text, first_name) = (self.document.text, self.names.len());
        let (mut byte, mut name) = self.token(open + 1);
        if byte == b'}' {
            return Ok(name + 1);
        }
        // One bit for each hash, which shows for most small objects that no name occurs twice.
        let (mut seen, mut repeated) = (0u64, 0u64);
        loop {
            if byte != b'"' {
                return Err(Error(Problem::Name, name));
            }
            let (name_end, is_escaped) = string(text, name)?;
            let hash = match is_escaped {
                false => hash(&text[name + 1..], name_end - name - 2),
                true => hash_of_escaped(&text[name..name_end]),
            };
            self.names.push(hash << 32 | self.document.nodes.len() as u64);
            repeated |= seen & 1 << (hash >> 26);
            seen |= 1 << (hash >> 26);
            let start = match self.token(name_end) {
                (b':', at) => self.token(at + 1).1,
                (_, at) => return Err(Error(Problem::Colon, at)),
            };
            let end = self.value((name, name_end), start, depth)?;
            (byte, name) = match self.token(end) {
                (b',', at) => self.token(at + 1),
                (b'}', at) => {
                    if repeated != 0 {
                        self.check_names(first_name)?;
                    }
                    self.names.truncate(first_name);
                    return Ok(at + 1);
                }
                (_, at) => return Err(Error(Problem::AfterMember, at)),
            };
        }
    }

    /// Fails if a name occurs twice in `names[first..]`. Sorting keeps this fast even if all hashes are equal.
    #[inline(never)]
    fn check_names(&mut self, first: usize) -> Result<(), Error> {
        let names = &mut self.names[first..];
        names.sort_unstable();
        for run in names.chunk_by(|one, other| one >> 32 == other >> 32).filter(|run| run.len() > 1) {
            let named = |&entry: &u64| (self.document.value(entry as u32).name(), entry as u32);
            let mut run: Vec<_> = run.iter().map(named).collect();
            run.sort_unstable();
            if let Some(pair) = run.windows(2).find(|pair| pair[0].0 == pair[1].0) {
                let second = &self.document.nodes[pair[1].1 as usize];
                return Err(Error(Problem::Duplicate, second.name_start as usize));
            }
        }
        Ok(())
    }
}

/// Returns a 32-bit hash of the name `text[..length]`. A short name needs no loop if more text follows it.
#[inline(always)]
fn hash(text: &[u8], length: usize) -> u64 {
    let mix = |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = text[..length].as_chunks();
    let last = match text[length - rest.len()..].first_chunk() {
        Some(word) => u64::from_le_bytes(*word) & !(u64::MAX << (8 * rest.len())),
        None => rest.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)),
    };
    mix(words.iter().fold(0, |hash, word| mix(hash, u64::from_le_bytes(*word))), last) >> 32
}

#[cold]
fn hash_of_escaped(quoted: &[u8]) -> u64 {
    let name = decode(quoted);
    hash(&name, name.len())
}

fn whitespace(text: &[u8], mut at: usize) -> usize {
    while matches!(text.get(at), Some(b' ' | b'\n' | b'\r' | b'\t')) {
        at += 1;
    }
    at
}

#[inline(always)]
fn number(text: &[u8], start: usize) -> Result<usize, Error> {
    let digits = |start: usize| {
        let mut at = start;
        while text.get(at).is_some_and(u8::is_ascii_digit) {
            at += 1;
        }
        if at > start { Ok(at) } else { Err(Error(Problem::Digit, start)) }
    };
    let mut at = start + usize::from(text[start] == b'-');
    at = if text.get(at) == Some(&b'0') { at + 1 } else { digits(at)? };
    if text.get(at) == Some(&b'.') {
        at = digits(at + 1)?;
    }
    if matches!(text.get(at), Some(b'e' | b'E')) {
        at = digits(at + 1 + usize::from(matches!(text.get(at + 1), Some(b'+' | b'-'))))?;
    }
    Ok(at)
}

/// Returns the position after the string that starts at `open`, and whether the string has an escape.
#[inline(always)]
fn string(text: &[u8], open: usize) -> Result<(usize, bool), Error> {
    let (mut at, mut is_escaped) = (open + 1, false);
    loop {
        at = special(text, at);
        at += match &text[at..] {
            [b'"', ..] => return Ok((at + 1, is_escaped)),
            [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'\\', b'u', a, b, c, d, ..] if [a, b, c, d].iter().all(|digit| digit.is_ascii_hexdigit()) => 6,
            [b'\\', ..] => return Err(Error(Problem::Escape, at)),
            _ => return Err(Error(Problem::Unclosed, at)),
        };
        is_escaped = true;
    }
}

/// Returns the position of the next quote, backslash or control character, or the end. Reads eight bytes at a time.
#[inline(always)]
fn special(text: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // Sets the high bit of the first byte below `limit`, and of no earlier byte.
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & ONES << 7;
    while let Some(word) = text.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        match equal(b'"') | equal(b'\\') | below(word, 0x20) {
            0 => at += 8,
            found => return at + found.trailing_zeros() as usize / 8,
        }
    }
    while text.get(at).is_some_and(|&byte| byte >= 0x20 && byte != b'"' && byte != b'\\') {
        at += 1;
    }
    at
}

//! Removes the escapes from strings, so that `"é"` and `"\u00e9"` are equal.

use std::borrow::Cow;

/// Returns the content of a valid string, which is given with its quotes.
///
/// The content is UTF-8, except that half a surrogate pair, which JSON allows and JavaScript writes, is encoded
/// like a character.
#[inline]
pub(crate) fn decode(quoted: &[u8]) -> Cow<'_, [u8]> {
    let [b'"', content @ .., b'"'] = quoted else { return Cow::Borrowed(quoted) };
    if content.contains(&b'\\') { Cow::Owned(unescape(content)) } else { Cow::Borrowed(content) }
}

#[inline(never)]
fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    loop {
        if let Some((unit, after)) = code_unit(rest) {
            let code;
            (code, rest) = match (unit, code_unit(after)) {
                (0xd800..0xdc00, Some((low @ 0xdc00..0xe000, after))) => {
                    (0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00), after)
                }
                _ => (unit, after),
            };
            match char::from_u32(code) {
                Some(character) => out.extend(character.encode_utf8(&mut [0; 4]).bytes()),
                None => out.extend([0xed, 0x80 | (code >> 6 & 0x3f) as u8, 0x80 | (code & 0x3f) as u8]),
            }
            continue;
        }
        let byte;
        (byte, rest) = match rest {
            [] => return out,
            [b'\\', b'b', after @ ..] => (0x08, after),
            [b'\\', b'f', after @ ..] => (0x0c, after),
            [b'\\', b'n', after @ ..] => (b'\n', after),
            [b'\\', b'r', after @ ..] => (b'\r', after),
            [b'\\', b't', after @ ..] => (b'\t', after),
            [b'\\', byte, after @ ..] | [byte, after @ ..] => (*byte, after),
        };
        out.push(byte);
    }
}

/// Reads an escape such as `\u00e9`, and returns its number and what follows it.
fn code_unit(text: &[u8]) -> Option<(u32, &[u8])> {
    let (digits, after) = text.strip_prefix(b"\\u")?.split_at_checked(4)?;
    let unit = digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)?))?;
    Some((unit, after))
}

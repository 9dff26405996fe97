//! Detects UTF-8 and UTF-16, and decodes one line of either.

use crate::{Cause, MARK};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first two bytes: a byte order mark, or the zero byte of an ASCII
    /// character in UTF-16.
    pub(crate) fn of(start: &[u8]) -> Encoding {
        match start {
            [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => Encoding::Utf16Le,
            [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => Encoding::Utf16Be,
            _ => Encoding::Utf8,
        }
    }

    /// Returns the bytes of a line feed, which is one code unit.
    pub(crate) fn newline(self) -> &'static [u8] {
        match self {
            Encoding::Utf8 => b"\n",
            Encoding::Utf16Le => b"\n\0",
            Encoding::Utf16Be => b"\0\n",
        }
    }

    /// Decodes a line that has no line feed. Any line may begin with a byte order mark, because files get concatenated.
    pub(crate) fn decode_line(self, bytes: &[u8]) -> Result<String, Cause> {
        let text = match self {
            Encoding::Utf8 => String::from_utf8(bytes.to_vec())
                .map_err(|error| Cause::InvalidUtf8(bytes[error.utf8_error().valid_up_to()]))?,
            Encoding::Utf16Le => utf16(bytes, u16::from_le_bytes)?,
            Encoding::Utf16Be => utf16(bytes, u16::from_be_bytes)?,
        };
        if text.contains('\0') {
            return Err(Cause::Nul);
        }
        let bare = text.trim_start_matches(MARK).trim_end_matches('\r');
        Ok(if bare.len() == text.len() { text } else { bare.to_owned() })
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Cause> {
    let (pairs, []) = bytes.as_chunks() else { return Err(Cause::InvalidUtf16) };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .collect::<Result<_, _>>()
        .map_err(|_| Cause::InvalidUtf16)
}

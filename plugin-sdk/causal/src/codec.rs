//! The binary encoding of states: a four-byte magic (three letters and a version), followed by LEB128 numbers
//! and length-prefixed byte strings.
//!
//! Each state has exactly one accepted encoding, so equal states have equal bytes (law L6): numbers are in
//! their shortest form, collections are strictly ascending (the types check that), and there are no trailing
//! bytes. Lengths are checked against the remaining input before anything is allocated.

use merganser_plugin_sdk::Rejection;

/// The most items to preallocate for, because an encoded count may be forged.
pub(crate) const COUNT_TRUSTED: usize = 256;

/// Initial buffer size; most states fit. In Wasm capacity is free, but each byte moved costs an instruction.
const STATE_BYTES_USUAL: usize = 8192;

/// A value that can be encoded as part of a state.
pub trait Encoded: Sized {
    /// Encodes the value.
    fn write(&self, writer: &mut Writer);
    /// Decodes a value.
    fn read(reader: &mut Reader<'_>) -> Result<Self, Rejection>;
}

impl Encoded for () {
    fn write(&self, _: &mut Writer) {}
    fn read(_: &mut Reader<'_>) -> Result<(), Rejection> {
        Ok(())
    }
}

impl Encoded for i64 {
    #[inline]
    fn write(&self, writer: &mut Writer) {
        writer.number64(zigzag(*self));
    }

    #[inline(always)]
    fn read(reader: &mut Reader<'_>) -> Result<i64, Rejection> {
        Ok(unzigzag(reader.number64()?))
    }
}

/// Moves the sign to the lowest bit, so that numbers near zero have short encodings.
#[inline]
pub(crate) fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

#[inline]
pub(crate) fn unzigzag(number: u64) -> i64 {
    (number >> 1 ^ (number & 1).wrapping_neg()) as i64
}

/// Builds an encoding.
pub struct Writer(Vec<u8>);

impl Writer {
    /// Starts an encoding with the magic.
    pub fn new(magic: &[u8; 4]) -> Writer {
        let mut writer = Writer::part(STATE_BYTES_USUAL);
        writer.0.extend_from_slice(magic);
        writer
    }

    /// Creates a writer without a magic, for a part of a state.
    pub fn part(capacity: usize) -> Writer {
        Writer(Vec::with_capacity(capacity))
    }

    /// Writes a number as LEB128.
    #[inline]
    pub fn number(&mut self, number: u128) {
        match u64::try_from(number) {
            Ok(number) => self.number64(number),
            Err(_) => self.long(number),
        }
    }

    /// Writes a 64-bit number, which is much faster in Wasm than a 128-bit one.
    #[inline]
    pub fn number64(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    #[cold]
    fn long(&mut self, mut number: u128) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    /// Writes eight bytes, for numbers whose bits are all random.
    pub(crate) fn fixed64(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    /// Writes the signed, wrapping difference `to - from`.
    #[inline]
    pub(crate) fn distance(&mut self, from: u64, to: u64) {
        (to.wrapping_sub(from) as i64).write(self);
    }

    /// Writes a length-prefixed byte string.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number64(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    /// Returns the finished encoding.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Decodes a state.
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Checks the magic. The same letters with another version give [`Rejection::unsupported_version`].
    pub fn new(bytes: &'a [u8], magic: &[u8; 4]) -> Result<Reader<'a>, Rejection> {
        match bytes.split_first_chunk::<4>() {
            Some((head, rest)) if head == magic => Ok(Reader(rest)),
            Some((head, _)) if head[..3] == magic[..3] => {
                Err(Rejection::unsupported_version("state was written by another version of this plugin"))
            }
            _ => Err(Rejection::malformed("not a state of this plugin")),
        }
    }

    /// Creates a reader without a magic, for a part of a state.
    pub fn part(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    /// Calls `read` on a copy of this reader, so that this one can stay in registers.
    #[inline(always)]
    pub(crate) fn separately<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        let mut reader = Reader(self.0);
        let read = read(&mut reader)?;
        self.0 = reader.0;
        Ok(read)
    }

    /// Reads a number that is at most `max`.
    #[inline(always)]
    pub fn number(&mut self, max: u128) -> Result<u128, Rejection> {
        let (number, rest) = match self.0 {
            [byte @ ..0x80, rest @ ..] => (u128::from(*byte), rest),
            bytes => long(bytes)?,
        };
        self.0 = rest;
        match number <= max {
            true => Ok(number),
            false => Err(out_of_range()),
        }
    }

    /// Reads a 64-bit number, which is much faster in Wasm than a 128-bit one.
    #[inline(always)]
    pub fn number64(&mut self) -> Result<u64, Rejection> {
        // Most numbers are small. The slow path does not take `self`, which can thus stay in registers.
        match self.0 {
            [byte @ ..0x80, rest @ ..] => {
                self.0 = rest;
                Ok(u64::from(*byte))
            }
            [low, high @ 1..0x80, rest @ ..] => {
                self.0 = rest;
                Ok(u64::from(low & 0x7f) | u64::from(*high) << 7)
            }
            bytes => {
                let (number, rest) = long(bytes)?;
                self.0 = rest;
                u64::try_from(number).map_err(|_| out_of_range())
            }
        }
    }

    /// Passes over a number without decoding it, eight bytes at a time.
    #[inline(always)]
    pub fn skip_number(&mut self) -> Result<(), Rejection> {
        const HIGH_BITS: u64 = u64::from_le_bytes([0x80; 8]);
        let mut rest = self.0;
        while let Some((word, after)) = rest.split_first_chunk() {
            // A number ends with the first byte that lacks the high bit.
            let ends = !u64::from_le_bytes(*word) & HIGH_BITS;
            if ends != 0 {
                self.0 = &rest[ends.trailing_zeros() as usize / 8 + 1..];
                return Ok(());
            }
            rest = after;
        }
        self.0 = long(self.0)?.1;
        Ok(())
    }

    /// Reads an eight-byte number.
    #[inline(always)]
    pub(crate) fn fixed64(&mut self) -> Result<u64, Rejection> {
        match self.0.split_first_chunk() {
            Some((bytes, rest)) => {
                self.0 = rest;
                Ok(u64::from_le_bytes(*bytes))
            }
            None => Err(Rejection::malformed("state ends within a number")),
        }
    }

    /// Reads `count` eight-byte numbers.
    pub(crate) fn all_fixed64(&mut self, count: usize) -> Result<&'a [[u8; 8]], Rejection> {
        match count.checked_mul(8).and_then(|length| self.0.split_at_checked(length)) {
            Some((bytes, rest)) => {
                self.0 = rest;
                Ok(bytes.as_chunks().0)
            }
            None => Err(Rejection::malformed("state ends within a list of numbers")),
        }
    }

    /// Reads a number that is encoded as its difference from `from`.
    #[inline(always)]
    pub(crate) fn from(&mut self, from: u64) -> Result<u64, Rejection> {
        Ok(from.wrapping_add(i64::read(self)? as u64))
    }

    /// Reads the number of items that follow, each of which takes at least one byte.
    #[inline(always)]
    pub fn count(&mut self) -> Result<usize, Rejection> {
        match usize::try_from(self.number64()?) {
            Ok(count) if count <= self.0.len() => Ok(count),
            _ => Err(out_of_range()),
        }
    }

    /// Reads a length-prefixed byte string.
    #[inline(always)]
    pub fn bytes(&mut self) -> Result<&'a [u8], Rejection> {
        let length = self.number64()?;
        match usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length)) {
            Some((bytes, rest)) => {
                self.0 = rest;
                Ok(bytes)
            }
            None => Err(Rejection::malformed("state ends within a byte string")),
        }
    }

    /// Reads a length-prefixed UTF-8 string.
    pub fn text(&mut self) -> Result<&'a str, Rejection> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Rejection::malformed("text is not UTF-8"))
    }

    /// Returns the bytes that have not been read.
    #[inline(always)]
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails if any bytes remain.
    pub fn finish(self) -> Result<(), Rejection> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(Rejection::malformed("something follows the end of the state")),
        }
    }
}

/// Decodes a number of any length, which must be in its shortest form. Also returns the remaining bytes.
#[inline(never)]
fn long(bytes: &[u8]) -> Result<(u128, &[u8]), Rejection> {
    // Nine bytes are 63 bits.
    let (mut low, mut high) = (0u64, 0u128);
    for (at, &byte) in bytes.iter().take(18).enumerate() {
        let bits = u64::from(byte & 0x7f);
        match at {
            ..9 => low |= bits << (7 * at),
            _ => high |= u128::from(bits) << (7 * at),
        }
        if byte < 0x80 {
            if byte == 0 && at > 0 {
                return Err(Rejection::malformed("number is not in its shortest form"));
            }
            return Ok((high | u128::from(low), &bytes[at + 1..]));
        }
    }
    Err(Rejection::malformed(if bytes.len() < 18 {
        "state ends within a number"
    } else {
        "number is too long"
    }))
}

#[cold]
fn out_of_range() -> Rejection {
    Rejection::malformed("number is out of range")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_back_and_have_one_form() {
        for number in [0, 1, 127, 128, 1 << 63, u128::from(u64::MAX), 1 << 100] {
            let mut writer = Writer::new(b"TST1");
            writer.number(number);
            let bytes = writer.finish();
            let mut reader = Reader::new(&bytes, b"TST1").unwrap();
            assert_eq!(reader.number(u128::MAX), Ok(number));
            assert_eq!(reader.finish(), Ok(()));
        }
        let mut long = Reader::new(b"TST1\x80\x00", b"TST1").unwrap();
        assert!(long.number(u128::MAX).is_err());
        let mut endless = Reader::new(
            b"TST1\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
            b"TST1",
        )
        .unwrap();
        assert!(endless.number(u128::MAX).is_err());
    }

    #[test]
    fn numbers_of_any_length_are_skipped() {
        for number in [0, 127, 128, 1 << 53, 1 << 56, u64::MAX] {
            for rest in [&[][..], &[0; 20], &[0xff; 20]] {
                let mut writer = Writer::part(0);
                writer.number64(number);
                let bytes = [&writer.finish(), rest].concat();
                let mut reader = Reader::part(&bytes);
                assert_eq!((reader.skip_number(), reader.rest()), (Ok(()), rest));
            }
        }
        assert!(Reader::part(&[0x80; 9]).skip_number().is_err());
    }

    #[test]
    fn lying_lengths_and_other_versions_are_rejected() {
        assert!(Reader::new(b"TST1\xff\xff\x7fabc", b"TST1").unwrap().bytes().is_err());
        assert!(Reader::new(b"TST1\x05abc", b"TST1").unwrap().count().is_err());
        let other = Reader::new(b"TST2", b"TST1").err().map(|rejection| rejection.kind);
        assert_eq!(other, Some(merganser_plugin_sdk::RejectionKind::UnsupportedVersion));
    }
}

//! Encoding primitives for this crate: varints, fixed-width integers and length-prefixed bytes.
//!
//! Input from a disk, peer or client is untrusted. Every length is checked against the remaining input before
//! anything is allocated, and errors are returned as [`Malformed`].

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The length of the longest varint.
pub const VARINT_BYTES_MAX: usize = 10;

/// A decoding error. It names what was being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {0}")]
pub struct Malformed(pub &'static str);

/// Reads from the front of a buffer without copying.
pub struct Reader {
    rest: Bytes,
}

impl Reader {
    /// Creates a reader over these bytes.
    #[inline]
    pub fn new(bytes: Bytes) -> Reader {
        Reader { rest: bytes }
    }

    /// Returns the number of unread bytes.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self, what: &'static str) -> Result<u8, Malformed> {
        if self.rest.is_empty() {
            return Err(Malformed(what));
        }
        Ok(self.rest.get_u8())
    }

    /// Reads a big-endian `u64`.
    #[inline]
    pub fn u64(&mut self, what: &'static str) -> Result<u64, Malformed> {
        if self.rest.len() < 8 {
            return Err(Malformed(what));
        }
        Ok(self.rest.get_u64())
    }

    /// Reads a varint (LEB128). Only the shortest form is accepted, so that each value has one encoding.
    #[inline]
    pub fn varint(&mut self, what: &'static str) -> Result<u64, Malformed> {
        self.read(what, take_varint)
    }

    /// Parses a value with `take`, which must advance its slice past what it consumes.
    #[inline]
    pub fn read<T>(
        &mut self,
        what: &'static str,
        take: impl FnOnce(&mut &[u8]) -> Option<T>,
    ) -> Result<T, Malformed> {
        let mut rest = &self.rest[..];
        let taken = take(&mut rest).ok_or(Malformed(what))?;
        self.rest.advance(self.rest.len() - rest.len());
        Ok(taken)
    }

    /// Reads a varint that must fit in 32 bits.
    #[inline]
    pub fn varint_u32(&mut self, what: &'static str) -> Result<u32, Malformed> {
        u32::try_from(self.varint(what)?).map_err(|_| Malformed(what))
    }

    /// Reads one byte that must be 0 or 1.
    #[inline]
    pub fn flag(&mut self, what: &'static str) -> Result<bool, Malformed> {
        match self.u8(what)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed(what)),
        }
    }

    /// Reads a count of items that each take at least `bytes_each`. Fails if they cannot fit in the remaining
    /// input.
    #[inline]
    pub fn count(&mut self, bytes_each: usize, what: &'static str) -> Result<usize, Malformed> {
        let count = self.varint(what)?;
        if count > (self.rest.len() / bytes_each.max(1)) as u64 {
            return Err(Malformed(what));
        }
        Ok(count as usize)
    }

    /// Reads exactly `length` bytes, without copying.
    #[inline]
    pub fn take(&mut self, length: usize, what: &'static str) -> Result<Bytes, Malformed> {
        if length > self.rest.len() {
            return Err(Malformed(what));
        }
        Ok(self.rest.split_to(length))
    }

    /// Reads a fixed-size array.
    pub fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        self.read(what, take_array)
    }

    /// Reads length-prefixed bytes.
    #[inline]
    pub fn bytes(&mut self, what: &'static str) -> Result<Bytes, Malformed> {
        let length = self.count(1, what)?;
        self.take(length, what)
    }

    /// Reads a length-prefixed UTF-8 string.
    #[inline]
    pub fn string(&mut self, what: &'static str) -> Result<String, Malformed> {
        let bytes = self.bytes(what)?;
        std::str::from_utf8(&bytes).map(str::to_owned).map_err(|_| Malformed(what))
    }

    /// Fails unless all input has been read.
    #[inline]
    pub fn end(self, what: &'static str) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed(what)) }
    }
}

/// Like [`Reader::varint`], but reads from a slice and advances it.
#[inline(always)]
pub fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    if let [byte @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Some(u64::from(*byte));
    }
    // Lists of edits and requests hold thousands of numbers of this length.
    if let [low, high @ 1..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Some(u64::from(low & 0x7f) | (u64::from(*high) << 7));
    }
    let mut value: u64 = 0;
    for (index, &byte) in bytes.iter().take(VARINT_BYTES_MAX).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            *bytes = &bytes[index + 1..];
            let is_shortest = byte != 0 || index == 0;
            return (is_shortest && (index < VARINT_BYTES_MAX - 1 || byte == 1)).then_some(value);
        }
    }
    None
}

/// Reads an array from a slice and advances it.
#[inline(always)]
pub fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (array, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*array)
}

/// A stack buffer for a few small fields. It avoids the capacity check and `memcpy` of each separate append
/// to a heap buffer.
pub struct Fields<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> Default for Fields<N> {
    fn default() -> Fields<N> {
        Fields::new()
    }
}

impl<const N: usize> Fields<N> {
    /// Returns an empty buffer.
    #[inline]
    pub fn new() -> Fields<N> {
        Fields { bytes: [0; N], len: 0 }
    }

    /// Appends bytes. Panics if they do not fit.
    #[inline]
    pub fn slice(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Appends a varint, which needs up to [`VARINT_BYTES_MAX`] bytes of capacity.
    #[inline]
    pub fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.slice(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.slice(&[value as u8]);
    }

    /// Returns the bytes written so far.
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Writes what [`Reader`] reads.
pub trait Writer {
    /// Appends a varint. See [`Reader::varint`].
    fn varint(&mut self, value: u64);
    /// Appends length-prefixed bytes. See [`Reader::bytes`].
    fn bytes(&mut self, bytes: &[u8]);
}

impl Writer for BytesMut {
    #[inline]
    fn varint(&mut self, value: u64) {
        // A length known at compile time needs no `memcpy`.
        if value < 0x80 {
            return self.extend_from_slice(&[value as u8]);
        }
        let mut fields = Fields::<VARINT_BYTES_MAX>::new();
        fields.varint(value);
        self.extend_from_slice(fields.as_slice());
    }

    #[inline]
    fn bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.put_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_come_back_and_have_one_form() {
        for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
            let mut buffer = BytesMut::new();
            buffer.varint(value);
            assert_eq!(Reader::new(buffer.freeze()).varint("v"), Ok(value));
        }
        let rejected: [&[u8]; 5] = [
            &[],
            &[0x80],
            &[0x80, 0x00],
            &[0xff; 10],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
        ];
        for bytes in rejected {
            assert!(Reader::new(Bytes::copy_from_slice(bytes)).varint("v").is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_length_beyond_the_input_is_refused_before_allocating() {
        let mut buffer = BytesMut::new();
        buffer.varint(u64::MAX);
        assert_eq!(Reader::new(buffer.clone().freeze()).bytes("b"), Err(Malformed("b")));
        assert_eq!(Reader::new(buffer.freeze()).count(9, "c"), Err(Malformed("c")));
    }
}

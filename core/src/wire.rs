//! The primitives of every encoding of this room: varints, fixed words, length-prefixed bytes.
//!
//! In: bytes from a disk, a peer or a client, never trusted. Out: values, or [`Malformed`].
//! A length is checked against what is left before anything is allocated. Absent: any knowledge
//! of what is encoded.

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub(crate) const VARINT_BYTES_MAX: usize = 10;

/// The bytes are not what they should be; says what was being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {0}")]
pub struct Malformed(pub &'static str);

/// Reads from the front of a buffer without copying.
pub struct Reader {
    rest: Bytes,
}

impl Reader {
    /// Over these bytes.
    pub fn new(bytes: Bytes) -> Reader {
        Reader { rest: bytes }
    }

    /// How much is left.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// One byte.
    pub fn u8(&mut self, what: &'static str) -> Result<u8, Malformed> {
        if self.rest.is_empty() {
            return Err(Malformed(what));
        }
        Ok(self.rest.get_u8())
    }

    /// Eight bytes, big-endian.
    pub fn u64(&mut self, what: &'static str) -> Result<u64, Malformed> {
        if self.rest.len() < 8 {
            return Err(Malformed(what));
        }
        Ok(self.rest.get_u64())
    }

    /// A varint (LEB128), in its shortest form only: one value, one encoding.
    pub fn varint(&mut self, what: &'static str) -> Result<u64, Malformed> {
        self.read(what, take_varint)
    }

    /// What `take` makes of the front of the bytes, which it leaves behind that.
    #[inline]
    pub(crate) fn read<T>(
        &mut self,
        what: &'static str,
        take: impl FnOnce(&mut &[u8]) -> Option<T>,
    ) -> Result<T, Malformed> {
        let mut rest = &self.rest[..];
        let taken = take(&mut rest).ok_or(Malformed(what))?;
        self.rest.advance(self.rest.len() - rest.len());
        Ok(taken)
    }

    /// A varint that must fit into 32 bits.
    pub(crate) fn varint_u32(&mut self, what: &'static str) -> Result<u32, Malformed> {
        u32::try_from(self.varint(what)?).map_err(|_| Malformed(what))
    }

    /// One byte that must be 0 or 1.
    pub(crate) fn flag(&mut self, what: &'static str) -> Result<bool, Malformed> {
        match self.u8(what)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed(what)),
        }
    }

    /// A count of things of which each takes at least `bytes_each`: bounded by what is left.
    pub fn count(&mut self, bytes_each: usize, what: &'static str) -> Result<usize, Malformed> {
        let count = self.varint(what)?;
        if count > (self.rest.len() / bytes_each.max(1)) as u64 {
            return Err(Malformed(what));
        }
        Ok(count as usize)
    }

    /// Exactly `length` bytes, shared with the input.
    pub fn take(&mut self, length: usize, what: &'static str) -> Result<Bytes, Malformed> {
        if length > self.rest.len() {
            return Err(Malformed(what));
        }
        Ok(self.rest.split_to(length))
    }

    /// An array of bytes.
    pub fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        self.read(what, take_array)
    }

    /// Bytes after their length.
    pub fn bytes(&mut self, what: &'static str) -> Result<Bytes, Malformed> {
        let length = self.count(1, what)?;
        self.take(length, what)
    }

    /// UTF-8 after its length.
    pub fn string(&mut self, what: &'static str) -> Result<String, Malformed> {
        let bytes = self.bytes(what)?;
        std::str::from_utf8(&bytes).map(str::to_owned).map_err(|_| Malformed(what))
    }

    /// Nothing may be left.
    pub fn end(self, what: &'static str) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed(what)) }
    }
}

/// A varint at the front of `bytes`, which are left behind it; as [`Reader::varint`].
#[inline(always)]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    if let [byte @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Some(u64::from(*byte));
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

/// An array at the front of `bytes`, which are left behind it.
#[inline(always)]
pub(crate) fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (array, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*array)
}

/// A few small fields, put together on the stack: each append to a buffer checks for room and calls `memcpy`.
pub(crate) struct Fields<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> Fields<N> {
    pub(crate) fn new() -> Fields<N> {
        Fields { bytes: [0; N], len: 0 }
    }

    /// Requires room for them.
    #[inline]
    pub(crate) fn slice(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Requires room for [`VARINT_BYTES_MAX`].
    #[inline]
    pub(crate) fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.slice(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.slice(&[value as u8]);
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Writes what [`Reader`] reads.
pub trait Writer {
    /// See [`Reader::varint`].
    fn varint(&mut self, value: u64);
    /// See [`Reader::bytes`].
    fn bytes(&mut self, bytes: &[u8]);
}

impl Writer for BytesMut {
    #[inline]
    fn varint(&mut self, value: u64) {
        // A length that is known here needs no `memcpy`.
        if value < 0x80 {
            return self.extend_from_slice(&[value as u8]);
        }
        let mut fields = Fields::<VARINT_BYTES_MAX>::new();
        fields.varint(value);
        self.extend_from_slice(fields.as_slice());
    }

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

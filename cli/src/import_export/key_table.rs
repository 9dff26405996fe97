//! Remembers a few bytes for each key of an import, in bounded memory.
//!
//! This is a hash table in a file, which stays in memory while it is small. A slot holds 15 bytes of the key's
//! hash, a byte that marks it as used, and the value. The first bits of the hash select a bucket, so when one is
//! full, the table doubles in a single sequential pass: bucket `i` is split into `2i` and `2i + 1`.

use anyhow::{Context as _, Result};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use tempfile::SpooledTempFile;

const HASH_BYTES: usize = 15;
const USED: u8 = 1;
/// With so many slots in a bucket, the first one overflows when the table is about two thirds full.
const BUCKET_SLOTS: usize = 128;
/// The largest table in memory.
pub(super) const IN_MEMORY_BYTES_MAX: usize = 16 << 20;
pub(super) const NO_TEMPORARY_FILE: &str =
    "failed to keep the list of imported keys in the temporary directory (TMPDIR)";

type Hash = [u8; HASH_BYTES];

/// A map from keys to values of `N` bytes.
pub(super) struct KeyTable<const N: usize> {
    file: SpooledTempFile,
    in_memory_bytes_max: usize,
    /// The table has `2^bits` buckets.
    bits: u32,
    /// A random key for the hash, so that no input can aim at one bucket.
    secret: [u8; 32],
    /// The bucket that was read last.
    bucket: Vec<u8>,
}

impl<const N: usize> KeyTable<N> {
    const SLOT_BYTES: usize = HASH_BYTES + 1 + N;
    const BUCKET_BYTES: usize = BUCKET_SLOTS * Self::SLOT_BYTES;

    pub(super) fn new(in_memory_bytes_max: usize) -> Result<Self> {
        let (mut file, bucket) = (SpooledTempFile::new(in_memory_bytes_max), vec![0; Self::BUCKET_BYTES]);
        file.write_all(&bucket).context(NO_TEMPORARY_FILE)?;
        Ok(KeyTable { file, in_memory_bytes_max, bits: 0, secret: rand::random(), bucket })
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<[u8; N]>> {
        Ok(self.find(&self.hash(key)).context(NO_TEMPORARY_FILE)?.and_then(|(_, value)| value))
    }

    pub(super) fn set(&mut self, key: &[u8], value: [u8; N]) -> Result<()> {
        self.write(&self.hash(key), value).context(NO_TEMPORARY_FILE)
    }

    fn write(&mut self, hash: &Hash, value: [u8; N]) -> io::Result<()> {
        loop {
            if let Some((offset, _)) = self.find(hash)? {
                self.file.seek(SeekFrom::Start(offset))?;
                return self.file.write_all(&[&hash[..], &[USED], &value].concat());
            }
            self.double()?;
        }
    }

    fn hash(&self, key: &[u8]) -> Hash {
        let mut hash = [0; HASH_BYTES];
        hash.copy_from_slice(&blake3::keyed_hash(&self.secret, key).as_bytes()[..HASH_BYTES]);
        hash
    }

    /// Returns the offset and value of the hash's slot, or else the offset of a free one. `None` if the bucket is
    /// full.
    fn find(&mut self, hash: &Hash) -> io::Result<Option<(u64, Option<[u8; N]>)>> {
        let start = bucket_of(hash, self.bits) * Self::BUCKET_BYTES as u64;
        self.read(start)?;
        for (index, slot) in self.bucket.chunks(Self::SLOT_BYTES).enumerate() {
            let is_used = slot[HASH_BYTES] == USED;
            if !is_used || (slot[HASH_BYTES - 1] == hash[HASH_BYTES - 1] && slot.starts_with(hash)) {
                let value = slot.last_chunk().copied().filter(|_| is_used);
                return Ok(Some((start + (index * Self::SLOT_BYTES) as u64, value)));
            }
        }
        Ok(None)
    }

    fn read(&mut self, start: u64) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(start))?;
        self.file.read_exact(&mut self.bucket)
    }

    fn double(&mut self) -> io::Result<()> {
        let mut doubled = SpooledTempFile::new(self.in_memory_bytes_max);
        for index in 0..1 << self.bits {
            self.read(index * Self::BUCKET_BYTES as u64)?;
            let mut halves = [Vec::new(), Vec::new()];
            for slot in self.bucket.chunks(Self::SLOT_BYTES).filter(|slot| slot[HASH_BYTES] == USED) {
                halves[(bucket_of(slot, self.bits + 1) % 2) as usize].extend_from_slice(slot);
            }
            for mut half in halves {
                half.resize(Self::BUCKET_BYTES, 0);
                doubled.write_all(&half)?;
            }
        }
        (self.file, self.bits) = (doubled, self.bits + 1);
        Ok(())
    }
}

fn bucket_of(hash: &[u8], bits: u32) -> u64 {
    let mut first = [0; 8];
    first.copy_from_slice(&hash[..8]);
    u64::from_be_bytes(first).checked_shr(u64::BITS - bits).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_survive_the_move_to_disk() {
        let mut keys = KeyTable::<2>::new(4 * KeyTable::<2>::BUCKET_BYTES).unwrap();
        let all = || (0..5_000_u16).map(u16::to_be_bytes);
        for key in all() {
            assert_eq!(keys.get(&key).unwrap(), None);
            keys.set(&key, [0, 0]).unwrap();
        }
        assert!(keys.file.is_rolled());
        let bits = keys.bits;
        for key in all() {
            assert_eq!(keys.get(&key).unwrap(), Some([0, 0]));
            keys.set(&key, key).unwrap();
        }
        for key in all() {
            assert_eq!(keys.get(&key).unwrap(), Some(key));
        }
        assert_eq!(keys.bits, bits, "a known key needs no new slot");
    }
}

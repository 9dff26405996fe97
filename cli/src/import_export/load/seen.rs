//! Remembers what an import did with each key, in bounded memory.
//!
//! This is a hash table in a file, which stays in memory while it is small. A slot holds 15 bytes of the key's
//! hash, and one byte for the outcome. The first bits of the hash select a bucket, so when one is full, the
//! table doubles in a single sequential pass: bucket `i` is split into `2i` and `2i + 1`.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use tempfile::SpooledTempFile;

const SLOT_BYTES: usize = 16;
const HASH_BYTES: usize = SLOT_BYTES - 1;
/// With 128 slots in a bucket, the first one overflows when the table is about two thirds full.
const BUCKET_BYTES: usize = 128 * SLOT_BYTES;
/// The largest table in memory. It holds about 700,000 keys.
pub(super) const IN_MEMORY_BYTES_MAX: usize = 16 << 20;

type Hash = [u8; HASH_BYTES];
type Bucket = [u8; BUCKET_BYTES];

/// The outcome for a key, after its records so far. Zero marks a free slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Stored = 1,
    Unchanged,
    Superseded,
    Expired,
    /// The key holds another value, which a later record may still turn out to have.
    Differs,
    /// The key differs, and that has been reported.
    Reported,
}

const ALL: [Seen; 6] =
    [Seen::Stored, Seen::Unchanged, Seen::Superseded, Seen::Expired, Seen::Differs, Seen::Reported];

pub(super) struct SeenKeys {
    file: SpooledTempFile,
    in_memory_bytes_max: usize,
    /// The table has `2^bits` buckets.
    bits: u32,
    /// A random key for the hash, so that no input can aim at one bucket.
    secret: [u8; 32],
}

impl SeenKeys {
    pub(super) fn new(in_memory_bytes_max: usize) -> io::Result<SeenKeys> {
        let mut file = SpooledTempFile::new(in_memory_bytes_max);
        file.write_all(&[0; BUCKET_BYTES])?;
        Ok(SeenKeys { file, in_memory_bytes_max, bits: 0, secret: rand::random() })
    }

    pub(super) fn get(&mut self, key: &[u8]) -> io::Result<Option<Seen>> {
        let found = self.find(&self.hash(key))?;
        Ok(found.and_then(|(_, outcome)| ALL.into_iter().find(|seen| *seen as u8 == outcome)))
    }

    pub(super) fn set(&mut self, key: &[u8], seen: Seen) -> io::Result<()> {
        let hash = self.hash(key);
        loop {
            if let Some((offset, _)) = self.find(&hash)? {
                let mut slot = [seen as u8; SLOT_BYTES];
                slot[..HASH_BYTES].copy_from_slice(&hash);
                self.file.seek(SeekFrom::Start(offset))?;
                return self.file.write_all(&slot);
            }
            self.double()?;
        }
    }

    fn hash(&self, key: &[u8]) -> Hash {
        let mut hash = [0; HASH_BYTES];
        hash.copy_from_slice(&blake3::keyed_hash(&self.secret, key).as_bytes()[..HASH_BYTES]);
        hash
    }

    /// Returns the offset and last byte of the hash's slot, or else of a free one. `None` if the bucket is full.
    fn find(&mut self, hash: &Hash) -> io::Result<Option<(u64, u8)>> {
        let start = bucket_of(hash, self.bits) * BUCKET_BYTES as u64;
        let bucket = self.read(start)?;
        for (index, slot) in bucket.as_chunks::<SLOT_BYTES>().0.iter().enumerate() {
            if slot[HASH_BYTES] == 0
                || (slot[HASH_BYTES - 1] == hash[HASH_BYTES - 1] && slot.starts_with(hash))
            {
                return Ok(Some((start + (index * SLOT_BYTES) as u64, slot[HASH_BYTES])));
            }
        }
        Ok(None)
    }

    fn read(&mut self, start: u64) -> io::Result<Bucket> {
        let mut bucket = [0; BUCKET_BYTES];
        self.file.seek(SeekFrom::Start(start))?;
        self.file.read_exact(&mut bucket)?;
        Ok(bucket)
    }

    fn double(&mut self) -> io::Result<()> {
        let mut doubled = SpooledTempFile::new(self.in_memory_bytes_max);
        for index in 0..1 << self.bits {
            let (mut halves, mut lengths) = ([[0; BUCKET_BYTES]; 2], [0; 2]);
            for slot in self.read(index * BUCKET_BYTES as u64)?.as_chunks::<SLOT_BYTES>().0 {
                if slot[HASH_BYTES] != 0 {
                    let half = (bucket_of(slot, self.bits + 1) % 2) as usize;
                    halves[half][lengths[half]..][..SLOT_BYTES].copy_from_slice(slot);
                    lengths[half] += SLOT_BYTES;
                }
            }
            doubled.write_all(halves.as_flattened())?;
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
        let mut keys = SeenKeys::new(4 * BUCKET_BYTES).unwrap();
        for number in 0..5_000_usize {
            assert_eq!(keys.get(&number.to_be_bytes()).unwrap(), None);
            keys.set(&number.to_be_bytes(), Seen::Differs).unwrap();
        }
        assert!(keys.file.is_rolled());
        let bits = keys.bits;
        for number in 0..5_000_usize {
            assert_eq!(keys.get(&number.to_be_bytes()).unwrap(), Some(Seen::Differs));
            keys.set(&number.to_be_bytes(), ALL[number % ALL.len()]).unwrap();
        }
        for number in 0..5_000_usize {
            assert_eq!(keys.get(&number.to_be_bytes()).unwrap(), Some(ALL[number % ALL.len()]));
        }
        assert_eq!(keys.bits, bits, "a known key needs no new slot");
    }
}

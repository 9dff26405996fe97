//! Builds a table from groups in key order, and returns the synced file's metadata for the manifest.
//!
//! Large values are written to value files as they arrive. Data blocks are buffered and written in batches.
//! The caller must sync the directory. Dropping an unfinished builder deletes its files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::block::{BlockBody, BlockBuilder};
use super::files::Files;
use super::filter;
use super::format::{
    BLOCK_RAW_BYTES_MAX, BlockKind, EncodedBlock, Footer, Handle, MAGIC, Properties, TableMeta, ValueFrame,
    encode_header,
};
use super::index::IndexBuilder;
use super::output::{NewFiles, Output};
use super::values::ValueWriter;
use crate::error::Error;
use crate::fragment::{Body, Fragment, Kind, Value};
use crate::key_span::{KeySpan, successor};
use crate::metrics::Counters;
use crate::names;
use crate::record::{Expiry, Fold};

/// Approximate size of a batch of data blocks.
const BATCH_BYTES: usize = 256 << 10;
/// Bodies in value files count towards the size of a table or a compaction with one in this many bytes.
pub(crate) const REFERENCED_BYTES_DIVISOR: u64 = 8;
/// Approximate maximum size of a table's index.
const INDEX_BYTES_MAX: usize = 32 << 20;
/// Upper bound on the size of an index entry, excluding its separator.
const INDEX_ENTRY_BYTES: usize = 32;
/// After this many consecutive incompressible blocks, compression is tried on only one block in this many.
const RAW_BLOCKS_TRIED: u64 = 16;
/// Smaller bodies are not checked for expiry, because dropping them would save little.
const EXPIRING_BYTES_MIN: u64 = 128;

/// Options for building a table.
#[derive(Clone, Copy)]
pub(crate) struct TableOptions {
    pub(crate) partition_blocks: u64,
    pub(crate) block_bytes: usize,
    pub(crate) large_value_bytes: usize,
    pub(crate) zstd_level: i32,
    pub(crate) bloom_bits: usize,
    pub(crate) hash_seed: u64,
    /// A table is full when it reaches `keys_max` keys or `bytes_max` bytes.
    pub(crate) keys_max: u64,
    pub(crate) bytes_max: u64,
    /// Bytes between syncs.
    pub(crate) sync_bytes: u64,
}

pub(crate) struct TableBuilder {
    out: Output,
    values: ValueWriter,
    new_files: NewFiles,
    options: TableOptions,
    salt: u64,
    block: BlockBuilder,
    /// Separator of the block being filled.
    separator: Vec<u8>,
    batch: Vec<(Vec<u8>, EncodedBlock)>,
    batch_bytes: usize,
    /// Number of consecutive data blocks that were stored uncompressed.
    raw_blocks: u64,
    /// The index of the current partition.
    index: IndexBuilder,
    /// The separator of the current partition, once it has a block.
    partition_separator: Option<Vec<u8>>,
    top_index: IndexBuilder,
    /// Estimated size of the index, including the blocks of the current batch.
    index_bytes: usize,
    hashes: Vec<u64>,
    properties: Properties,
}

impl TableBuilder {
    pub(crate) fn create(files: &Arc<Files>, options: TableOptions) -> Result<Self, Error> {
        let mut new_files = NewFiles::new(files.clone(), options.sync_bytes);
        let properties = Properties { value_refs: Some(Default::default()), ..Properties::default() };
        let mut out = new_files.create(names::table, &encode_header(MAGIC, properties.version()))?;
        out.hasher = Some(blake3::Hasher::new());
        Ok(TableBuilder {
            salt: xxh3_64_with_seed(&out.number.to_le_bytes(), !options.hash_seed),
            out,
            values: ValueWriter::new(options.bytes_max),
            new_files,
            options,
            block: BlockBuilder::default(),
            separator: Vec::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            raw_blocks: 0,
            index: IndexBuilder::default(),
            partition_separator: None,
            top_index: IndexBuilder::default(),
            index_bytes: 0,
            hashes: Vec::new(),
            properties,
        })
    }

    /// Adds a key with at least one fragment, newest first. Keys must be added in strictly increasing order.
    /// Bodies in the value files `victims` are copied, and those in other value files stay there.
    pub(crate) fn add(
        &mut self,
        key: &Bytes,
        fragments: &[Fragment],
        victims: &BTreeSet<u64>,
    ) -> Result<(), Error> {
        assert!(!fragments.is_empty(), "a key without fragments does not exist");
        assert!(self.properties.keys == 0 || self.properties.last_key < key, "keys come in order");
        if self.block.is_empty() {
            // The first block's separator sorts before every key.
            self.separator = match self.properties.keys {
                0 => Vec::new(),
                _ => shortest_between(&self.properties.last_key, key),
            };
        }
        if self.properties.keys == 0 {
            self.properties.first_key = Bytes::copy_from_slice(key);
        }
        self.block.begin_group(key, fragments.len());
        for part in fragments {
            let body = match (self.put_large(key, part, victims)?, &part.value) {
                (Some(frame), _) => BlockBody::Separate(frame),
                (None, Value::Held(body)) => BlockBody::Inline(body),
                (None, Value::At(..)) => {
                    unreachable!("a separately stored body always gets a pointer")
                }
            };
            self.block.push(part.kind, &part.head, body);
            self.properties.removes += u64::from(part.kind == Kind::Remove);
        }
        self.properties.keys += 1;
        self.properties.fragments += fragments.len() as u64;
        self.properties.last_key = key.clone();
        if self.options.bloom_bits > 0 {
            self.hashes.push(xxh3_64_with_seed(key, self.options.hash_seed));
        }
        if self.block.len() >= self.options.block_bytes { self.close_block() } else { Ok(()) }
    }

    /// Stores a large body and returns the pointer to it. Returns `None` for a small body. An empty body is
    /// always inline, whatever the threshold.
    fn put_large(
        &mut self,
        key: &[u8],
        part: &Fragment,
        victims: &BTreeSet<u64>,
    ) -> Result<Option<ValueFrame>, Error> {
        let (stored, frame) = match &part.value {
            Value::Held(body) if body.raw_len as usize >= self.options.large_value_bytes.max(1) => {
                let len = body.stored.len() as u32;
                let checksum = xxh3_64(&body.stored);
                let frame =
                    ValueFrame { file: 0, offset: 0, len, raw_len: body.raw_len, zstd: body.zstd, checksum };
                (body.stored.clone(), frame)
            }
            Value::Held(_) => return Ok(None),
            Value::At(table, frame) => {
                if frame.file != 0 {
                    let file = table.file_of(frame);
                    if !victims.contains(&file.number) {
                        return Ok(Some(self.values.keep(file, *frame)));
                    }
                    Counters::add(&table.files.counters.relocated_bytes, frame.len.into());
                }
                (table.read_value(key, frame)?.stored, *frame)
            }
        };
        self.values.write(&mut self.new_files, &stored, frame).map(Some)
    }

    fn close_block(&mut self) -> Result<(), Error> {
        let raw = self.block.finish();
        if raw.len() > BLOCK_RAW_BYTES_MAX {
            let (len, max) = (raw.len() as u64, BLOCK_RAW_BYTES_MAX as u64);
            return Err(Error::TooLarge { what: "the fragments of a key", len, max });
        }
        let is_tried = self.raw_blocks < RAW_BLOCKS_TRIED || self.raw_blocks.is_multiple_of(RAW_BLOCKS_TRIED);
        let encoded = EncodedBlock::new(raw, BlockKind::Data, is_tried.then_some(self.options.zstd_level));
        self.raw_blocks = if encoded.is_compressed() { 0 } else { self.raw_blocks + 1 };
        self.batch_bytes += encoded.len();
        self.index_bytes += self.separator.len() + INDEX_ENTRY_BYTES;
        self.partition_separator.get_or_insert_with(|| self.separator.clone());
        self.batch.push((std::mem::take(&mut self.separator), encoded));
        self.properties.data_blocks += 1;
        if self.properties.data_blocks.is_multiple_of(self.options.partition_blocks) {
            return self.close_partition();
        }
        if self.batch_bytes >= BATCH_BYTES { self.put_batch() } else { Ok(()) }
    }

    fn put_batch(&mut self) -> Result<(), Error> {
        for (separator, block) in std::mem::take(&mut self.batch) {
            let handle = self.out.put_block(&block, self.salt)?;
            self.index.push(&separator, &[handle]);
        }
        self.batch_bytes = 0;
        Ok(())
    }

    fn close_partition(&mut self) -> Result<(), Error> {
        let Some(separator) = self.partition_separator.take() else { return Ok(()) };
        let handles = self.put_index_and_filter()?;
        self.top_index.push(&separator, &handles);
        Ok(())
    }

    /// Writes the rest of the current partition, and returns the handles of its index and its filter.
    fn put_index_and_filter(&mut self) -> Result<[Handle; 2], Error> {
        self.put_batch()?;
        let mut filter = Handle::default();
        if self.options.bloom_bits > 0 {
            let raw = filter::build(&self.hashes, self.options.bloom_bits, self.options.hash_seed);
            filter = self.out.put_block(&EncodedBlock::new(raw, BlockKind::Filter, None), self.salt)?;
            self.hashes.clear();
        }
        let index = std::mem::take(&mut self.index);
        Ok([self.put_index(index)?, filter])
    }

    fn put_index(&mut self, index: IndexBuilder) -> Result<Handle, Error> {
        self.out.put_block(
            &EncodedBlock::new(index.finish(), BlockKind::Index, Some(self.options.zstd_level)),
            self.salt,
        )
    }

    pub(crate) fn path(&self) -> &Path {
        &self.out.path
    }

    /// Returns the bytes written so far to the table and its value files.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.out.position() + self.values.written_bytes
    }

    /// Adds to the estimate of bytes that this table shadows in older tables.
    pub(crate) fn add_shadowed_bytes(&mut self, bytes: u64) {
        self.properties.hidden_bytes += bytes;
    }

    /// Drops a fragment's body if it has expired by `now_ms`, or records its future expiry in the table's
    /// properties.
    pub(crate) fn apply_expiry(&mut self, fold: &dyn Fold, key: &[u8], part: &mut Fragment, now_ms: u64) {
        let bytes = match &part.value {
            Value::Held(body) => body.stored.len() as u64,
            Value::At(_, frame) => u64::from(frame.len),
        };
        if bytes < EXPIRING_BYTES_MIN {
            return;
        }
        match fold.expiry(key, &part.head) {
            Some(Expiry { at_ms, head }) if at_ms <= now_ms => {
                (part.head, part.value) = (head, Value::Held(Body::default()));
            }
            Some(Expiry { at_ms, .. }) => self.properties.expiring.add(at_ms, bytes),
            None => {}
        }
    }

    /// Returns the last key added.
    pub(crate) fn last_key(&self) -> Option<&Bytes> {
        (!self.is_empty()).then_some(&self.properties.last_key)
    }

    /// Returns the span of the keys added so far.
    pub(crate) fn keys(&self) -> Option<KeySpan> {
        Some(KeySpan { from: self.properties.first_key.clone(), to: successor(self.last_key()?) })
    }

    /// Writes and syncs the large values and the finished blocks.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        self.put_batch()?;
        self.values.sync()?;
        self.out.sync()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.properties.keys == 0
    }

    /// Returns whether the next key should start a new table. This bounds the filter, the index and the
    /// builder's per-key memory, regardless of the compaction's size.
    pub(crate) fn is_full(&self) -> bool {
        let bytes = self.out.position() + self.batch_bytes as u64;
        self.properties.keys >= self.options.keys_max
            || bytes + self.values.referenced_bytes / REFERENCED_BYTES_DIVISOR >= self.options.bytes_max
            || self.index_bytes >= INDEX_BYTES_MAX
    }

    /// Completes and syncs the files. At least one key must have been added.
    pub(crate) fn finish(mut self, sequences: (u64, u64)) -> Result<TableMeta, Error> {
        assert!(!self.is_empty(), "a table holds at least one key");
        if !self.block.is_empty() {
            self.close_block()?;
        }
        (self.properties.sequence_first, self.properties.sequence_last) = sequences;
        self.close_partition()?;
        let top_index = std::mem::take(&mut self.top_index);
        let (index, filter) = (self.put_index(top_index)?, Handle::default());
        self.properties.value_refs = Some(self.values.finish()?);
        let properties = EncodedBlock::new(self.properties.encode(), BlockKind::Properties, None);
        let properties = self.out.put_block(&properties, self.salt)?;
        let footer =
            Footer { version: self.properties.version(), filter, index, properties, salt: self.salt };
        self.out.put(&footer.encode())?;
        // Copy the key, so that it does not keep a large buffer alive.
        self.properties.last_key = Bytes::copy_from_slice(&self.properties.last_key);
        self.out.sync()?;
        self.new_files.keep();
        let (number, file_bytes) = (self.out.number, self.out.position());
        let digest = self.out.hasher.expect("a table is hashed").finalize().into();
        Ok(TableMeta { number, file_bytes, digest, properties: self.properties })
    }
}

/// Returns the shortest key in `(low, high]`. `low` must be less than `high`.
fn shortest_between(low: &[u8], high: &[u8]) -> Vec<u8> {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    // `high` is longer than the shared prefix, because it is the larger key.
    let separator = high[..=shared].to_vec();
    debug_assert!(low < separator.as_slice() && separator.as_slice() <= high);
    separator
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_are_short_and_between() {
        for (low, high, expected) in
            [("abc", "abd", "abd"), ("a", "b", "b"), ("a", "ab", "ab"), ("axxx", "bzzz", "b")]
        {
            assert_eq!(shortest_between(low.as_bytes(), high.as_bytes()), expected.as_bytes());
        }
    }
}

//! A table's index and filter.
//!
//! They are split into *partitions*, each for a range of data blocks, which are read through the cache. Only
//! the *outline*, a top-level index with one entry per partition, stays in memory once it has been read. A
//! table of version 1 has a single partition of any size, which is part of its outline.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::filter::Filter;
use super::format::{
    BlockKind, FOOTER_BYTES, Footer, FooterDamage, Handle, Properties, VERSION, decode_block,
};
use super::index::{Index, IndexBuilder};
use super::reader::{ReadMode, Table, blocking, read};
use crate::cache::Cached;
use crate::error::Error;
use crate::fs::File;
use crate::key_span::KeySpan;
use crate::metrics::Counters;

/// Estimated size of a data block's entry in an index: a short separator, a handle and an offset.
const INDEX_ENTRY_BYTES: u64 = 24;

/// A table's metadata blocks, as read from its file.
pub(crate) struct MetaBlocks {
    pub(crate) footer: Footer,
    pub(crate) properties: Properties,
    pub(crate) index: Index,
    /// The filter, or the error from reading it. A table is usable without its filter.
    pub(crate) filter: Result<Option<Filter>, Error>,
}

/// Reads and verifies the footer, properties, index and filter.
pub(crate) fn read_meta_blocks(file: &dyn File, path: &Path, file_bytes: u64) -> Result<MetaBlocks, Error> {
    let damaged = |offset: u64, what: &str| Error::corruption(path, offset, what);
    let footer_at = file_bytes
        .checked_sub(FOOTER_BYTES as u64)
        .ok_or_else(|| damaged(0, "table is too short for a footer"))?;
    let footer =
        Footer::decode(&read(file, path, footer_at, FOOTER_BYTES as u64)?).map_err(
            |damage| match damage {
                FooterDamage::Unreadable => damaged(footer_at, "corrupt footer"),
                FooterDamage::Version(found) => {
                    Error::UnsupportedVersion { file: path.to_owned(), found, supported: VERSION }
                }
            },
        )?;
    let block = |handle: Handle, kind| {
        let inside = handle.offset.checked_add(handle.len).is_some_and(|end| end <= footer_at);
        if !inside {
            return Err(damaged(footer_at, "footer points outside the file"));
        }
        let stored = read(file, path, handle.offset, handle.len)?;
        decode_block(stored, kind, footer.salt, handle.offset).map_err(|what| damaged(handle.offset, what))
    };
    let properties = Properties::decode(&block(footer.properties, BlockKind::Properties)?)
        .ok_or_else(|| damaged(footer.properties.offset, "malformed properties block"))?;
    let index = Index::parse(block(footer.index, BlockKind::Index)?, footer_at)
        .ok_or_else(|| damaged(footer.index.offset, "malformed index block"))?;
    let filter = match footer.filter.len {
        0 => Ok(None),
        _ => block(footer.filter, BlockKind::Filter).and_then(|raw| {
            let filter = Filter::parse(raw);
            filter.map(Some).ok_or_else(|| damaged(footer.filter.offset, "malformed filter block"))
        }),
    };
    Ok(MetaBlocks { footer, properties, index, filter })
}

pub(crate) struct Outline {
    salt: u64,
    /// The top-level index.
    pub(crate) partitions: Index,
    /// The index and filter of a table of version 1.
    pub(super) whole: Option<(Arc<Index>, Option<Filter>)>,
}

impl Outline {
    pub(crate) fn partition_for(&self, key: &[u8]) -> usize {
        self.partitions.block_for(key).unwrap_or(0)
    }

    pub(super) fn resident_bytes(&self) -> u64 {
        match &self.whole {
            Some((index, filter)) => {
                index.resident_bytes() + filter.as_ref().map_or(0, Filter::resident_bytes)
            }
            None => self.partitions.resident_bytes(),
        }
    }

    /// Returns the separator of the partition after the one at `at`.
    fn end_of(&self, at: usize) -> Option<&[u8]> {
        (at + 1 < self.partitions.len()).then(|| self.partitions.separator(at + 1))
    }
}

/// The index of one partition.
pub(crate) struct Partition {
    at: usize,
    pub(super) salt: u64,
    pub(crate) index: Arc<Index>,
}

impl Table {
    /// Estimates how much of the cache all of the table's filters and indexes would take, without reading them.
    pub(crate) fn metadata_bytes(&self, bloom_bits: usize) -> u64 {
        let properties = &self.meta().properties;
        if properties.version() == 1 {
            // They are part of the outline.
            return 0;
        }
        properties.keys * bloom_bits as u64 / 8 + properties.data_blocks * INDEX_ENTRY_BYTES
    }

    fn count_metadata_read(&self, bytes: u64) {
        Counters::add(&self.files.counters.metadata_reads, 1);
        Counters::add(&self.files.counters.metadata_read_bytes, bytes);
    }

    /// Rereads the table's metadata blocks and checks them against the manifest.
    pub(super) fn read_meta_blocks(&self) -> Result<MetaBlocks, Error> {
        let (file, path) = (blocking(self.files.open(&self.file, ReadMode::Blocking))?, self.path());
        let file_bytes = file.len().map_err(|error| Error::io("measure", path, error))?;
        if file_bytes != self.file.bytes {
            let what = format!("table has {file_bytes} bytes, but {} in the manifest", self.file.bytes);
            return Err(Error::corruption(path, file_bytes, what));
        }
        let described = read_meta_blocks(file.as_ref(), path, file_bytes)?;
        if described.properties != self.meta().properties {
            let offset = described.footer.properties.offset;
            return Err(Error::corruption(path, offset, "table properties do not match the manifest"));
        }
        Ok(described)
    }

    /// Returns the outline, which is read on first use. If it is unreadable, all keys of the table are damaged.
    pub(crate) fn outline(&self) -> Result<&Outline, Error> {
        if let Some(outline) = self.outline.get() {
            return Ok(outline);
        }
        let MetaBlocks { footer, index, filter, .. } =
            self.read_checked(&self.file, 0, &|| self.keys(), || self.read_meta_blocks())?;
        self.health().clear(self.file.number, 0);
        for bytes in [FOOTER_BYTES as u64, footer.properties.len, footer.index.len, footer.filter.len] {
            if bytes > 0 {
                self.count_metadata_read(bytes);
            }
        }
        let mut outline = Outline { salt: footer.salt, partitions: index, whole: None };
        if footer.version == 1 {
            let mut top = IndexBuilder::default();
            top.push(&[], &[footer.index]);
            let top = Index::parse(top.finish().into(), self.file.bytes).expect("the index was read there");
            let filter = filter.inspect_err(|error| self.health().mark_for_rewrite(&error.to_string()));
            let index = std::mem::replace(&mut outline.partitions, top);
            outline.whole = Some((Arc::new(index), filter.ok().flatten()));
        }
        Ok(self.outline.get_or_init(|| outline))
    }

    /// Like [`Table::outline`], but returns `None` if a non-blocking read would block.
    fn try_outline(&self, mode: ReadMode) -> Result<Option<&Outline>, Error> {
        match mode {
            ReadMode::Blocking => self.outline().map(Some),
            ReadMode::NonBlocking => Ok(self.outline.get()),
        }
    }

    /// Returns the only partition that can hold `key`, or `None` if a non-blocking read would block.
    pub(super) fn partition_for(&self, key: &[u8], mode: ReadMode) -> Result<Option<Partition>, Error> {
        let Some(outline) = self.try_outline(mode)? else { return Ok(None) };
        self.cached_partition(outline, outline.partition_for(key), mode)
    }

    /// Returns the partition at a position of the outline. May wait for the disk.
    pub(crate) fn partition(&self, at: usize) -> Result<Partition, Error> {
        blocking(self.cached_partition(self.outline()?, at, ReadMode::Blocking))
    }

    fn cached_partition(
        &self,
        outline: &Outline,
        at: usize,
        mode: ReadMode,
    ) -> Result<Option<Partition>, Error> {
        let (cache, offset) = (&self.files.cache, outline.partitions.handle(at).offset);
        let index = if let Some((index, _)) = &outline.whole {
            index.clone()
        } else if let Some(Cached::Index(index)) = cache.get(self.file.number, offset) {
            index
        } else {
            let Some(index) = self.read_index(outline, at, mode)?.map(Arc::new) else { return Ok(None) };
            self.count_metadata_read(outline.partitions.handle(at).len);
            cache.insert(self.file.number, offset, Cached::Index(index.clone()));
            index
        };
        Ok(Some(Partition { at, salt: outline.salt, index }))
    }

    /// Reads a partition's index, bypassing the cache. If it is unreadable, the partition's keys are damaged.
    pub(super) fn read_index(
        &self,
        outline: &Outline,
        at: usize,
        mode: ReadMode,
    ) -> Result<Option<Index>, Error> {
        let handle = outline.partitions.handle(at);
        let keys = || self.span(outline.partitions.separator(at), outline.end_of(at));
        self.read_checked(&self.file, handle.offset, &keys, || {
            self.read_parsed(outline, handle, BlockKind::Index, mode, |raw| {
                Index::parse(raw, self.file.bytes)
            })
        })
    }

    /// Reads a partition's filter, bypassing the cache. If it is unreadable, the table is marked for a rewrite.
    pub(super) fn read_filter(
        &self,
        outline: &Outline,
        handle: Handle,
        mode: ReadMode,
    ) -> Result<Option<Filter>, Error> {
        let read = || self.read_parsed(outline, handle, BlockKind::Filter, mode, Filter::parse);
        read().or_else(|_| read()).inspect_err(|error| {
            if error.is_damage() {
                self.health().mark_for_rewrite(&error.to_string());
            }
        })
    }

    fn read_parsed<T>(
        &self,
        outline: &Outline,
        handle: Handle,
        kind: BlockKind,
        mode: ReadMode,
        parse: impl Fn(Bytes) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(stored) = self.read_bytes(&self.file, handle, mode)? else { return Ok(None) };
        let parsed = decode_block(stored, kind, outline.salt, handle.offset)
            .and_then(|raw| parse(raw).ok_or("malformed index or filter block"));
        parsed.map(Some).map_err(|what| Error::corruption(self.path(), handle.offset, what))
    }

    /// Returns whether the table may hold a key, which is true if its filter is damaged. Returns `None` if a
    /// non-blocking read would block.
    pub(crate) fn may_hold(&self, key: &[u8], mode: ReadMode) -> Result<Option<bool>, Error> {
        let Properties { first_key, last_key, .. } = &self.meta().properties;
        if key < first_key.as_ref() || key > last_key.as_ref() {
            return Ok(Some(false));
        }
        self.probe_filter(key, mode)
            .or_else(|error| if error.is_damage() { Ok(Some(true)) } else { Err(error) })
    }

    fn probe_filter(&self, key: &[u8], mode: ReadMode) -> Result<Option<bool>, Error> {
        let allows = |filter: &Filter| filter.may_hold(xxh3_64_with_seed(key, filter.seed));
        let Some(outline) = self.try_outline(mode)? else { return Ok(None) };
        if let Some((_, filter)) = &outline.whole {
            return Ok(Some(filter.as_ref().is_none_or(allows)));
        }
        let Some(handle) = outline.partitions.filter_handle(outline.partition_for(key)) else {
            return Ok(Some(true));
        };
        if let Some(Cached::Filter(filter)) = self.files.cache.get(self.file.number, handle.offset) {
            return Ok(Some(allows(&filter)));
        }
        Ok(self.read_filter(outline, handle, mode)?.map(|filter| {
            self.count_metadata_read(handle.len);
            let is_allowed = allows(&filter);
            self.files.cache.insert(self.file.number, handle.offset, Cached::Filter(Arc::new(filter)));
            is_allowed
        }))
    }

    /// Returns a block's key span.
    pub(crate) fn block_keys(&self, partition: &Partition, at: usize) -> KeySpan {
        let (from, to) = self.block_edges(partition, at);
        self.span(from, to)
    }

    /// Returns a block's separator, and that of the next block if there is one.
    pub(super) fn block_edges<'a>(
        &'a self,
        partition: &'a Partition,
        at: usize,
    ) -> (&'a [u8], Option<&'a [u8]>) {
        let index = &partition.index;
        let next = (at + 1 < index.len()).then(|| index.separator(at + 1));
        (index.separator(at), next.or_else(|| self.outline.get()?.end_of(partition.at)))
    }

    /// Returns the table's keys between two separators.
    fn span(&self, from: &[u8], to: Option<&[u8]>) -> KeySpan {
        let from = Bytes::copy_from_slice(from.max(&self.meta().properties.first_key));
        KeySpan { from, to: to.map_or_else(|| self.keys().to, Bytes::copy_from_slice) }
    }
}

//! An open table: looks up keys, reads blocks and values, and verifies the checksum of everything that it
//! returns.
//!
//! The index and filter stay in memory while the table is open. A table with an unreadable index still opens,
//! with all of its keys marked as damaged. Errors name the file and offset. `source` implements iteration.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::block::Block;
use super::filter::Filter;
use super::format::{
    BlockKind, FOOTER_BYTES, Footer, FooterDamage, Handle, Properties, TableMeta, VERSION, ValueFrame,
    decode_block,
};
use super::health::{DamageNumbers, Health};
use super::index::Index;
use crate::cache::{Cache, Cached};
use crate::error::Error;
use crate::fragment::{Body, Fragments};
use crate::fs::{File, Fs, read_exact_at};
use crate::key_span::{KeySpan, successor};
use crate::metrics::Counters;

/// Whether a read may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    Blocking,
    NonBlocking,
}

pub(crate) struct Table {
    file: Arc<dyn File>,
    path: PathBuf,
    meta: TableMeta,
    salt: u64,
    index: Index,
    filter: Option<Filter>,
    health: Health,
    /// The error that makes the whole table unreadable, if any.
    open_error: Option<Error>,
}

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

/// A placeholder for a missing table file. Every operation fails.
struct Missing;

impl File for Missing {
    fn read_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn try_read_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<Option<usize>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn write_at(&self, _slices: &[io::IoSlice<'_>], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn append_at(&self, _slices: &[io::IoSlice<'_>], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn allocate(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn len(&self) -> io::Result<u64> {
        Err(io::ErrorKind::NotFound.into())
    }
}

fn read(file: &dyn File, path: &Path, offset: u64, len: u64) -> Result<Bytes, Error> {
    let bytes = read_exact_at(file, len as usize, offset);
    bytes.map(Bytes::from).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::corruption(path, offset, "unexpected end of file"),
        _ => Error::io("read", path, error),
    })
}

impl Table {
    /// Opens a table that the manifest lists. `excised` are its excised spans.
    ///
    /// A table that is missing or has corrupt metadata still opens, with [`Table::open_error`] set, because
    /// other replicas have its data.
    pub(crate) fn open(
        fs: &dyn Fs,
        path: &Path,
        meta: TableMeta,
        numbers: &Arc<DamageNumbers>,
        excised: Vec<KeySpan>,
    ) -> Result<Table, Error> {
        let file = match fs.open_read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Arc::new(Missing),
            opened => opened.map_err(|error| Error::io("open", path, error))?,
        };
        let mut table = Table {
            file,
            path: path.to_owned(),
            salt: 0,
            index: Index::empty(),
            filter: None,
            health: Health::new(meta.number, numbers.clone(), excised),
            open_error: None,
            meta,
        };
        match table.read_meta_blocks() {
            Ok(MetaBlocks { footer, index, filter, .. }) => {
                (table.salt, table.index) = (footer.salt, index);
                match filter {
                    Ok(filter) => table.filter = filter,
                    Err(error) => table.health.mark_for_rewrite(&error.to_string()),
                }
            }
            Err(Error::Corruption { offset, what, .. }) => {
                table.open_error = Some(table.damaged(offset, table.keys(), &what));
            }
            Err(other) => return Err(other),
        }
        Ok(table)
    }

    /// Reads the table's metadata blocks and checks them against the manifest.
    pub(crate) fn read_meta_blocks(&self) -> Result<MetaBlocks, Error> {
        let file_bytes = self.file.len().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                Error::corruption(&self.path, 0, "table is in the manifest, but its file is missing")
            }
            _ => Error::io("measure", &self.path, error),
        })?;
        if file_bytes != self.meta.file_bytes {
            let what = format!("table has {file_bytes} bytes, but {} in the manifest", self.meta.file_bytes);
            return Err(Error::corruption(&self.path, file_bytes, what));
        }
        let described = read_meta_blocks(self.file.as_ref(), &self.path, file_bytes)?;
        if described.properties != self.meta.properties {
            let offset = described.footer.properties.offset;
            return Err(Error::corruption(&self.path, offset, "table properties do not match the manifest"));
        }
        Ok(described)
    }

    /// Returns the error that makes the whole table unreadable, if any.
    pub(crate) fn open_error(&self) -> Option<&Error> {
        self.open_error.as_ref()
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// Marks the table's data in `spans` as removed.
    pub(crate) fn remove(&self, spans: Vec<KeySpan>) {
        self.health.remove(spans, |removed| {
            let before = self.index.bytes_before_blocks();
            let place = |key: &Bytes| match *key > self.meta.properties.last_key {
                true => self.meta.file_bytes,
                false => self.index.block_for(key).map_or(0, |at| before[at]),
            };
            removed.iter().map(|span| place(&span.to).saturating_sub(place(&span.from))).sum()
        });
    }

    /// Returns the table's key span.
    pub(crate) fn keys(&self) -> KeySpan {
        let properties = &self.meta.properties;
        KeySpan { from: properties.first_key.clone(), to: successor(&properties.last_key) }
    }

    /// Returns a block's key span.
    pub(crate) fn block_keys(&self, at: usize) -> KeySpan {
        let (from, to) = self.block_edges(at);
        KeySpan {
            from: Bytes::copy_from_slice(from),
            to: to.map_or_else(|| self.keys().to, Bytes::copy_from_slice),
        }
    }

    /// Returns the lower bound of a block's keys, and that of the next block if there is one.
    pub(crate) fn block_edges(&self, at: usize) -> (&[u8], Option<&[u8]>) {
        let from = if at == 0 { &self.meta.properties.first_key } else { self.index.separator(at) };
        (from, (at + 1 < self.index.len()).then(|| self.index.separator(at + 1)))
    }

    pub(crate) fn meta(&self) -> &TableMeta {
        &self.meta
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Returns the memory that the index and filter use while the table is open.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.index.resident_bytes() + self.filter.as_ref().map_or(0, Filter::resident_bytes)
    }

    /// Returns whether the table may hold a key. `hash` is the key's hash with `seed`, which nearly all
    /// tables share.
    pub(crate) fn may_hold(&self, key: &[u8], hash: u64, seed: u64) -> bool {
        if key < self.meta.properties.first_key.as_ref() || key > self.meta.properties.last_key.as_ref() {
            return false;
        }
        self.filter.as_ref().is_none_or(|filter| {
            let hash = if filter.seed == seed { hash } else { xxh3_64_with_seed(key, filter.seed) };
            filter.may_hold(hash)
        })
    }

    /// Like [`Table::may_hold`], for a key inside the table's range whose hash is not known.
    pub(crate) fn filter_allows(&self, key: &[u8]) -> bool {
        let allows = |filter: &Filter| filter.may_hold(xxh3_64_with_seed(key, filter.seed));
        self.filter.as_ref().is_none_or(allows)
    }

    /// Returns the key's fragments, newest first, which are empty if it is absent. Returns `None` if a
    /// non-blocking read would block.
    pub(crate) fn get(
        self: &Arc<Self>,
        key: &[u8],
        cache: &Cache,
        counters: &Counters,
        mode: ReadMode,
    ) -> Result<Option<Fragments>, Error> {
        if let Some(lost) = &self.open_error {
            return Err(lost.clone());
        }
        let Some(at) = self.index.block_for(key) else { return Ok(Some(Fragments::new())) };
        let handle = self.index.handle(at);
        let block = match cache.block(self.meta.number, handle.offset) {
            Some(block) => {
                Counters::add(&counters.cache_hits, 1);
                block
            }
            None => {
                Counters::add(&counters.file_reads, 1);
                let Some(stored) =
                    self.read_for_lookup(handle.offset, handle.len, self.block_keys(at), mode)?
                else {
                    return Ok(None);
                };
                let block = self.decode(at, stored)?;
                cache.insert(self.meta.number, handle.offset, Cached::Block(block.clone()));
                block
            }
        };
        let damaged = || self.undecodable(at);
        match block.seek(key).ok_or_else(damaged)? {
            (at, true) => Ok(Some(block.group(at, self).ok_or_else(damaged)?.1)),
            (_, false) => Ok(Some(Fragments::new())),
        }
    }

    /// Verifies and parses a block that was read.
    pub(crate) fn decode(&self, at: usize, stored: Bytes) -> Result<Block, Error> {
        let offset = self.index.handle(at).offset;
        let raw = decode_block(stored, BlockKind::Data, self.salt, offset)
            .map_err(|what| self.damaged(offset, self.block_keys(at), what))?;
        Block::parse(raw).ok_or_else(|| self.undecodable(at))
    }

    /// Records and returns the error for a block that passes its checksum but is malformed.
    pub(crate) fn undecodable(&self, at: usize) -> Error {
        self.damaged(self.index.handle(at).offset, self.block_keys(at), "malformed data block")
    }

    /// Reads bytes that hold data for `keys`. Returns `None` if a non-blocking read would block.
    fn read(&self, offset: u64, len: u64, keys: KeySpan, mode: ReadMode) -> Result<Option<Bytes>, Error> {
        if mode == ReadMode::Blocking {
            let bytes = read(self.file.as_ref(), &self.path, offset, len);
            return bytes.map(Some).map_err(|error| match error {
                Error::Corruption { offset, what, .. } => self.damaged(offset, keys, &what),
                other => other.with_keys(keys),
            });
        }
        let mut buffer = vec![0; len as usize];
        match self.file.try_read_at(&mut buffer, offset) {
            Ok(Some(n)) if n == buffer.len() => Ok(Some(buffer.into())),
            // Leave it to a blocking read to report a short file.
            Ok(_) => Ok(None),
            Err(error) => Err(Error::io("read", &self.path, error).with_keys(keys)),
        }
    }

    /// Like `read`, for point lookups. If a blocking read fails twice, the span is recorded as damaged, so
    /// that it is repaired without waiting for the verifier.
    fn read_for_lookup(
        &self,
        offset: u64,
        len: u64,
        keys: KeySpan,
        mode: ReadMode,
    ) -> Result<Option<Bytes>, Error> {
        match mode {
            ReadMode::Blocking => self.read_with_retry(offset, len, &keys).map(Some),
            ReadMode::NonBlocking => self.read(offset, len, keys, mode),
        }
    }

    /// Reads several blocks at once. Records no damage, because the iterator falls back to single blocks.
    pub(crate) fn read_ahead(&self, offset: u64, len: u64) -> Result<Bytes, Error> {
        read(self.file.as_ref(), &self.path, offset, len)
    }

    /// Reads bytes, retrying once after an I/O error. A second failure is recorded as damage.
    fn read_with_retry(&self, offset: u64, len: u64, keys: &KeySpan) -> Result<Bytes, Error> {
        let read = || self.read(offset, len, keys.clone(), ReadMode::Blocking);
        let bytes = read().or_else(|error| match error {
            Error::Io { .. } => read().inspect_err(|error| {
                if let Error::Io { source, .. } = error {
                    self.health.record_damage(offset, keys, &format!("read failed: {source}"));
                }
            }),
            other => Err(other),
        })?;
        Ok(bytes.expect("a blocking read returns data"))
    }

    /// Reads a block, bypassing the cache.
    pub(crate) fn read_block(&self, at: usize) -> Result<Block, Error> {
        let handle = self.index.handle(at);
        let stored = self.read_with_retry(handle.offset, handle.len, &self.block_keys(at))?;
        self.decode(at, stored)
    }

    /// Reads and verifies a large body in its stored form, bypassing the cache. Used by scans and
    /// compactions.
    pub(crate) fn read_value(&self, key: &[u8], frame: &ValueFrame) -> Result<Body, Error> {
        let stored = self.read_with_retry(frame.offset, u64::from(frame.len), &KeySpan::of_key(key))?;
        self.check_value(key, stored, frame)
    }

    fn check_value(&self, key: &[u8], stored: Bytes, frame: &ValueFrame) -> Result<Body, Error> {
        if xxh3_64(&stored) != frame.checksum {
            return Err(self.damaged(frame.offset, KeySpan::of_key(key), "value checksum mismatch"));
        }
        Ok(Body { stored, raw_len: frame.raw_len, zstd: frame.zstd })
    }

    /// Returns an uncompressed large body through the cache, or `None` if a non-blocking read would block.
    pub(crate) fn cached_value(
        &self,
        key: &[u8],
        frame: &ValueFrame,
        cache: &Cache,
        counters: &Counters,
        mode: ReadMode,
    ) -> Result<Option<Bytes>, Error> {
        if let Some(body) = cache.body(self.meta.number, frame.offset) {
            Counters::add(&counters.cache_hits, 1);
            return Ok(Some(body));
        }
        Counters::add(&counters.file_reads, 1);
        let keys = KeySpan::of_key(key);
        let Some(stored) = self.read_for_lookup(frame.offset, u64::from(frame.len), keys, mode)? else {
            return Ok(None);
        };
        let body = self.check_value(key, stored, frame)?.load();
        let body = body.ok_or_else(|| self.damaged_value(key, frame))?;
        cache.insert(self.meta.number, frame.offset, Cached::Body(body.clone()));
        Ok(Some(body))
    }

    pub(crate) fn damaged_value(&self, key: &[u8], frame: &ValueFrame) -> Error {
        self.damaged(frame.offset, KeySpan::of_key(key), "failed to decompress value")
    }

    /// Records damage and returns the corresponding error.
    pub(crate) fn damaged(&self, offset: u64, keys: KeySpan, what: &str) -> Error {
        self.health.record_damage(offset, &keys, what);
        Error::corruption(&self.path, offset, what).with_keys(keys)
    }
}

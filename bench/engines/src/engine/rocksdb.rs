//! RocksDB, with leveled compaction and blob files. It is called through its C interface, which works with any
//! prebuilt version; the `rocksdb` crate is tied to one.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;

use anyhow::{Result, bail};
use bytes::Bytes;

use super::{CACHE_BYTES, Engine, LARGE_VALUE_BYTES, MEMTABLE_BYTES};

type Object = *mut c_void;
type ErrorOut = *mut *mut c_char;

#[link(name = "rocksdb")]
unsafe extern "C" {
    fn rocksdb_options_create() -> Object;
    fn rocksdb_options_destroy(options: Object);
    fn rocksdb_get_options_from_string(base: Object, text: *const c_char, new: Object, error: ErrorOut);
    fn rocksdb_readoptions_create() -> Object;
    fn rocksdb_readoptions_set_fill_cache(options: Object, fills: u8);
    fn rocksdb_writeoptions_create() -> Object;
    fn rocksdb_flushoptions_create() -> Object;
    fn rocksdb_open(options: Object, dir: *const c_char, error: ErrorOut) -> Object;
    fn rocksdb_close(db: Object);
    fn rocksdb_writebatch_create() -> Object;
    fn rocksdb_writebatch_clear(batch: Object);
    fn rocksdb_writebatch_put(batch: Object, key: *const u8, key_len: usize, value: *const u8, len: usize);
    fn rocksdb_write(db: Object, options: Object, batch: Object, error: ErrorOut);
    fn rocksdb_get_pinned(db: Object, options: Object, key: *const u8, len: usize, error: ErrorOut)
    -> Object;
    fn rocksdb_pinnableslice_value(slice: Object, len: *mut usize) -> *const u8;
    fn rocksdb_pinnableslice_destroy(slice: Object);
    fn rocksdb_create_iterator(db: Object, options: Object) -> Object;
    fn rocksdb_iter_seek_to_first(iterator: Object);
    fn rocksdb_iter_valid(iterator: Object) -> u8;
    fn rocksdb_iter_next(iterator: Object);
    fn rocksdb_iter_key(iterator: Object, len: *mut usize) -> *const u8;
    fn rocksdb_iter_value(iterator: Object, len: *mut usize) -> *const u8;
    fn rocksdb_iter_destroy(iterator: Object);
    fn rocksdb_flush(db: Object, options: Object, error: ErrorOut);
    fn rocksdb_property_int(db: Object, name: *const c_char, value: *mut u64) -> c_int;
}

/// The objects are valid for as long as this exists. All but `db` are small, and are never freed.
struct RocksDb {
    db: Object,
    batch: Object,
    reads: Object,
    scans: Object,
    writes: Object,
    flushes: Object,
}

fn checked<T>(call: impl FnOnce(ErrorOut) -> T) -> Result<T> {
    let mut error = std::ptr::null_mut();
    let result = call(&mut error);
    if !error.is_null() {
        // SAFETY: RocksDB reports an error as a C string.
        bail!("RocksDB: {}", unsafe { CStr::from_ptr(error) }.to_string_lossy());
    }
    Ok(result)
}

pub fn open(dir: &Path) -> Result<Box<dyn Engine>> {
    let text = CString::new(format!(
        "create_if_missing=true;write_buffer_size={MEMTABLE_BYTES};max_write_buffer_number=4;\
         compression=kLZ4Compression;enable_blob_files=true;min_blob_size={LARGE_VALUE_BYTES};\
         blob_compression_type=kLZ4Compression;enable_blob_garbage_collection=true;\
         block_based_table_factory={{block_cache={CACHE_BYTES};filter_policy=bloomfilter:10:false;\
         cache_index_and_filter_blocks=false}}"
    ))?;
    let dir = CString::new(dir.as_os_str().as_encoded_bytes())?;
    // SAFETY: the strings outlive the calls, and the database copies its options.
    unsafe {
        let (base, options) = (rocksdb_options_create(), rocksdb_options_create());
        checked(|error| rocksdb_get_options_from_string(base, text.as_ptr(), options, error))?;
        let db = checked(|error| rocksdb_open(options, dir.as_ptr(), error))?;
        rocksdb_options_destroy(base);
        rocksdb_options_destroy(options);
        let (reads, scans) = (rocksdb_readoptions_create(), rocksdb_readoptions_create());
        rocksdb_readoptions_set_fill_cache(scans, 0);
        let (writes, flushes) = (rocksdb_writeoptions_create(), rocksdb_flushoptions_create());
        Ok(Box::new(RocksDb { db, batch: rocksdb_writebatch_create(), reads, scans, writes, flushes }))
    }
}

impl Engine for RocksDb {
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<()> {
        // SAFETY: the batch copies the slices, and only this thread uses it.
        unsafe {
            rocksdb_writebatch_clear(self.batch);
            for (key, value) in batch {
                rocksdb_writebatch_put(self.batch, key.as_ptr(), key.len(), value.as_ptr(), value.len());
            }
            checked(|error| rocksdb_write(self.db, self.writes, self.batch, error))
        }
    }

    fn read(&self, key: &[u8]) -> Result<usize> {
        let mut len = 0;
        // SAFETY: both functions accept the null slice of a missing key.
        unsafe {
            let value =
                checked(|error| rocksdb_get_pinned(self.db, self.reads, key.as_ptr(), key.len(), error))?;
            rocksdb_pinnableslice_value(value, &mut len);
            rocksdb_pinnableslice_destroy(value);
        }
        Ok(len)
    }

    fn scan(&self) -> Result<usize> {
        let (mut bytes, mut key_len, mut value_len) = (0, 0, 0);
        // SAFETY: the iterator is read only while it is valid.
        unsafe {
            let iterator = rocksdb_create_iterator(self.db, self.scans);
            rocksdb_iter_seek_to_first(iterator);
            while rocksdb_iter_valid(iterator) != 0 {
                rocksdb_iter_key(iterator, &mut key_len);
                rocksdb_iter_value(iterator, &mut value_len);
                bytes += key_len + value_len;
                rocksdb_iter_next(iterator);
            }
            rocksdb_iter_destroy(iterator);
        }
        Ok(bytes)
    }

    fn flush(&self) -> Result<()> {
        // SAFETY: both objects are valid.
        checked(|error| unsafe { rocksdb_flush(self.db, self.flushes, error) })
    }

    fn is_busy(&self) -> bool {
        [c"rocksdb.num-running-flushes", c"rocksdb.num-running-compactions"].iter().any(|name| {
            let mut count = 0;
            // SAFETY: the database is open, and the name is a C string.
            unsafe { rocksdb_property_int(self.db, name.as_ptr(), &mut count) };
            count > 0
        })
    }
}

impl Drop for RocksDb {
    fn drop(&mut self) {
        // SAFETY: no iterator or slice is left.
        unsafe { rocksdb_close(self.db) }
    }
}

//! The objects at one location: their paths, checksums and compression, and the commit of a backup.

use crate::error::{Error, failed};
use crate::horizon::Horizon;
use crate::interfaces::{Codec, Store};
use crate::manifest::{Directory, Keyspace, Manifest, Object};
use crate::mutant::{Mutant, mutant};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// The format that is written. Format 1 is read as a subset of it, without indexes and times of expiry.
const FORMAT: u32 = 2;
pub(crate) const COMMITS: &str = "commits";
pub(crate) const PRUNED: &str = "pruned";
const DATA: &str = "data";
const SEGMENTS: &str = "segments";
/// The object with which conditional writes are tested.
const LABEL: (&str, &str) =
    ("merganser.txt", "Merganser backups. Remove old ones only with `merganser backup prune`.\n");
/// Most bytes of an object before compression. An index reaches this at about 10 TB of runs in one segment.
const PLAIN_BYTES_MAX: u64 = 1 << 30;
const COMPRESSION_LEVEL: i32 = 1;
/// The level for data that hardly shrinks. It takes little more time than a copy.
const COPYING_LEVEL: i32 = -1_000;
/// The number and size of the evenly spaced pieces that show whether an object shrinks.
const SAMPLE: (usize, usize) = (16, 4 << 10);
/// How many segments are worked on at once. A process holds the runs and directory listings of only these, and
/// `create` and `prune` also hold the listing of `data`.
pub(crate) const CONCURRENCY: usize = 4;

/// The backups at one location.
pub struct Repository<S> {
    /// Where they are.
    pub store: S,
    /// How new data is divided.
    pub sizes: Sizes,
    /// How far the current operation is.
    pub progress: Progress,
    /// Has no effect outside the simulator.
    pub mutant: Option<Mutant>,
    pub(crate) codec: Codec,
}

/// How new data is divided. Tests use small values.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The number of segments of a keyspace, for each part of its first backup.
    pub segments: u32,
    /// The uncompressed size at which a block, or a batch of imports, ends.
    pub block_bytes: usize,
    /// Most runs of a segment. A reader holds one block of each in memory.
    pub runs_max: usize,
}

/// Counters that a caller may show while an operation runs.
#[derive(Debug, Default)]
pub struct Progress {
    /// The current step, such as `saving carts`.
    pub step: RefCell<String>,
    /// The keys that the step has handled.
    pub keys: Cell<u64>,
    /// The keys that it will handle, if known.
    pub keys_total: Cell<Option<u64>>,
    /// The size of all objects that were uploaded, except markers.
    pub uploaded_bytes: Cell<u64>,
    /// The keys that the cluster has named to a backup, in listings or from its change logs.
    pub listed_keys: Cell<u64>,
    /// The keyspaces of which an increment had to list all keys, by name, each with the reason.
    pub full_listings: RefCell<BTreeMap<String, (Keyspace, String)>>,
}

impl Progress {
    pub(crate) fn begin(&self, action: &str, keyspace: &str, keys_total: Option<u64>) {
        self.step.replace(format!("{action} {keyspace}"));
        self.keys.set(0);
        self.keys_total.set(keys_total);
    }

    pub(crate) fn advance(&self, keys: usize) {
        self.keys.update(|done| done + keys as u64);
    }
}

/// The sizes of the data objects that exist, by path.
pub(crate) struct Inventory(pub(crate) BTreeMap<String, u64>);

impl Inventory {
    /// Checks that objects exist and have the right size, without reading them.
    pub(crate) fn check<'a>(&self, objects: impl IntoIterator<Item = &'a Object>) -> Result<(), Error> {
        objects.into_iter().try_for_each(|object| match self.0.get(&object.path()) {
            None => Err(Error::Missing(object.path())),
            Some(size) if *size != object.stored_bytes => Err(object.damaged("it has the wrong size")),
            Some(_) => Ok(()),
        })
    }
}

impl Object {
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", numbered(&path_of(self.directory), self.backup), self.hash)
    }

    pub(crate) fn damaged(&self, reason: &'static str) -> Error {
        Error::Damaged(self.path(), reason)
    }
}

fn path_of(directory: Option<Directory>) -> String {
    match directory {
        Some(Directory { keyspace, segments, segment }) => {
            format!("{SEGMENTS}/{keyspace}-{segments}-{segment:05}")
        }
        None => DATA.into(),
    }
}

pub(crate) fn numbered(directory: &str, id: u64) -> String {
    format!("{directory}/{id:010}")
}

/// The inverse of [`numbered`].
fn number(directory: &str, path: &str) -> Option<u64> {
    let digits = path.strip_prefix(directory)?.strip_prefix('/')?;
    digits.parse().ok().filter(|id| digits.len() == 10 && numbered(directory, *id) == path)
}

/// Returns the backup that uploaded the data object at a path, or `None` for any other path.
pub fn uploader(path: &str) -> Option<u64> {
    let (directory, hash) = path.rsplit_once('/')?;
    let (parent, _) = directory.rsplit_once('/')?;
    let is_ours = parent == DATA || parent.rsplit_once('/').is_some_and(|(top, _)| top == SEGMENTS);
    number(parent, directory).filter(|_| is_ours && blake3::Hash::from_hex(hash).is_ok())
}

/// Appends a line with the checksum of `line`.
pub(crate) fn with_checksum(line: &[u8]) -> Bytes {
    [line, format!("\n{}\n", blake3::hash(line)).as_bytes()].concat().into()
}

/// Compresses an object, with the least effort if a sample of it shrinks by less than a sixteenth.
fn compress(plain: &[u8]) -> std::io::Result<Vec<u8>> {
    let (pieces, piece_bytes) = SAMPLE;
    let stride = plain.len() / pieces;
    if stride >= 4 * piece_bytes {
        let sample = Vec::from_iter(plain.chunks_exact(stride).map(|part| &part[..piece_bytes])).concat();
        if zstd::bulk::compress(&sample, COMPRESSION_LEVEL)?.len() > sample.len() - sample.len() / 16 {
            return zstd::bulk::compress(plain, COPYING_LEVEL);
        }
    }
    zstd::bulk::compress(plain, COMPRESSION_LEVEL)
}

impl<S: Store> Repository<S> {
    /// Returns the repository in a store, which may be empty.
    pub fn new(store: S, codec: Codec) -> Repository<S> {
        let sizes = Sizes { segments: 8, block_bytes: 4 << 20, runs_max: 16 };
        Repository { store, sizes, progress: Progress::default(), mutant: None, codec }
    }

    /// Returns the numbers of the backups that were committed and not pruned, oldest first.
    pub async fn ids(&self) -> Result<Vec<u64>, Error> {
        let Horizon { through, except } = self.horizon().await?;
        let mut ids = Vec::new();
        for id in except {
            let path = numbered(PRUNED, id);
            if self.store.get(&path).await.map_err(failed("read", &path))?.is_none() {
                ids.push(id);
            }
        }
        // In this order, the newest commit is never among the pruned, whatever other processes do meanwhile.
        let pruned = self.numbers(PRUNED, through).await?;
        let mut committed = self.numbers(COMMITS, through).await?;
        if !mutant!(self, PruneFreesNumbers) {
            // Numbers have no gaps. A backup whose marker is lost must be reported, not overlooked.
            committed.extend(committed.clone().into_iter().map(|id| id - 1).filter(|id| *id > through));
        }
        ids.extend(committed.difference(&pruned).copied());
        Ok(ids)
    }

    /// Returns `id` if that backup exists, or else the newest backup's number.
    pub async fn find(&self, id: Option<u64>) -> Result<u64, Error> {
        let ids = self.ids().await?;
        match id {
            None => ids.last().copied().ok_or(Error::NoBackups),
            Some(id) => ids.contains(&id).then_some(id).ok_or(Error::NoSuchBackup(id)),
        }
    }

    /// Reads a backup's manifest.
    pub async fn manifest(&self, id: u64) -> Result<Manifest, Error> {
        Ok(self.open(id).await?.1)
    }

    /// Reads a backup's manifest, and also returns the object that holds it.
    pub(crate) async fn open(&self, id: u64) -> Result<(Object, Manifest), Error> {
        let path = numbered(COMMITS, id);
        let line = self.get_checked(&path).await?;
        let malformed = |_| Error::Damaged(path.clone(), "it is not a commit marker");
        let marker: Value = serde_json::from_slice(&line).map_err(malformed)?;
        let format = u32::deserialize(&marker["format"]).map_err(malformed)?;
        if !(1..=FORMAT).contains(&format) {
            return Err(Error::UnknownFormat(format));
        }
        let object = Object::deserialize(&marker["manifest"]).map_err(malformed)?;
        match serde_json::from_slice::<Manifest>(&self.download(&object).await?) {
            Ok(manifest) if manifest.id == id => Ok((object, manifest)),
            _ => Err(Error::Damaged(path, "it does not name this backup's manifest")),
        }
    }

    /// Reads a line that was stored [`with_checksum`].
    pub(crate) async fn get_checked(&self, path: &str) -> Result<Bytes, Error> {
        let stored = self.get(path).await?;
        let line = stored.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if with_checksum(line) != stored {
            return Err(Error::Damaged(path.into(), "its checksum does not match"));
        }
        Ok(stored.slice(..line.len()))
    }

    /// Checks that the store refuses to create an object twice. Some ignore the condition silently.
    pub(crate) async fn check_conditional_writes(&self) -> Result<(), Error> {
        let (path, text) = LABEL;
        if self.put_new(path, text.into()).await? && self.put_new(path, text.into()).await? {
            return Err(Error::NoConditionalWrites);
        }
        Ok(())
    }

    /// Makes a backup visible. All its objects must have been uploaded.
    pub(crate) async fn commit(&self, manifest: &Manifest, is_single_writer: bool) -> Result<(), Error> {
        let text = serde_json::to_vec(manifest).expect("a manifest has only strings and numbers");
        let object = self.upload(manifest.id, &text).await?;
        let marker = with_checksum(json!({ "format": FORMAT, "manifest": object }).to_string().as_bytes());
        let path = numbered(COMMITS, manifest.id);
        if is_single_writer || mutant!(self, NoConditionalCommit) {
            return self.put(&path, marker).await;
        }
        // After a lost reply, the store's retry finds this process's own marker.
        if self.put_new(&path, marker.clone()).await? || self.get(&path).await? == marker {
            return Ok(());
        }
        Err(Error::Overtaken(manifest.id))
    }

    pub(crate) async fn upload(&self, backup: u64, plain: &[u8]) -> Result<Object, Error> {
        self.upload_to(None, backup, plain).await
    }

    pub(crate) async fn upload_to(
        &self,
        directory: Option<Directory>,
        backup: u64,
        plain: &[u8],
    ) -> Result<Object, Error> {
        let plain_bytes = plain.len() as u64;
        let stored = match plain_bytes {
            ..=PLAIN_BYTES_MAX => compress(plain).map_err(Into::into),
            _ => Err("it exceeds 1 GiB; use more parts, or back up fewer keyspaces to one location".into()),
        };
        let stored = stored.map_err(failed("compress", "an object"))?;
        let hash = blake3::hash(&stored).to_string();
        let object = Object { directory, backup, hash, stored_bytes: stored.len() as u64, plain_bytes };
        self.put(&object.path(), stored.into()).await?;
        self.progress.uploaded_bytes.update(|bytes| bytes + object.stored_bytes);
        Ok(object)
    }

    pub(crate) async fn download(&self, object: &Object) -> Result<Bytes, Error> {
        let hash =
            blake3::Hash::from_hex(&object.hash).map_err(|_| object.damaged("its name is not a hash"))?;
        let stored = self.get(&object.path()).await?;
        if blake3::hash(&stored) != hash {
            return Err(object.damaged("its checksum does not match"));
        }
        let plain = zstd::bulk::decompress(&stored, object.plain_bytes.min(PLAIN_BYTES_MAX) as usize);
        plain.map(Bytes::from).map_err(|_| object.damaged("it does not decompress"))
    }

    pub(crate) async fn inventory(&self, directory: Option<Directory>) -> Result<Inventory, Error> {
        self.list(&path_of(directory)).await.map(Inventory)
    }

    pub(crate) async fn list(&self, directory: &str) -> Result<BTreeMap<String, u64>, Error> {
        Ok(self.store.list(directory).await.map_err(failed("list", directory))?.into_iter().collect())
    }

    /// Returns the number of the last commit, or 0.
    pub(crate) async fn last_id(&self) -> Result<u64, Error> {
        let through = self.horizon().await?.through;
        let last_pruned = self.numbers(PRUNED, through).await?.last().map_or(through, |id| *id);
        // If markers were lost, a new backup must still not get a number that counts as pruned.
        let after_pruned = if last_pruned == 0 { 0 } else { last_pruned + 1 };
        Ok(self.numbers(COMMITS, through).await?.last().map_or(0, |id| *id).max(after_pruned))
    }

    /// Returns the numbers of the markers in a directory that are greater than `after`.
    async fn numbers(&self, directory: &str, after: u64) -> Result<BTreeSet<u64>, Error> {
        let offset = numbered(directory, after);
        let listed = match after {
            0 => self.store.list(directory).await,
            _ => self.store.list_after(directory, &offset).await,
        };
        let listed = listed.map_err(failed("list", directory))?;
        Ok(listed.iter().filter_map(|(path, _)| number(directory, path)).filter(|id| *id > after).collect())
    }

    async fn get(&self, path: &str) -> Result<Bytes, Error> {
        self.store.get(path).await.map_err(failed("read", path))?.ok_or_else(|| Error::Missing(path.into()))
    }

    pub(crate) async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        self.store.put(path, bytes).await.map_err(failed("write", path))
    }

    pub(crate) async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Error> {
        self.store.put_new(path, bytes).await.map_err(failed("write", path))
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.store.delete(path).await.map_err(failed("delete", path))
    }
}

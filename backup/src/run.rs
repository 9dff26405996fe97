//! Writes a run, and merges the runs of a segment. Both hold one block of each run in memory.
//!
//! ```text
//!   keys    per key: length │ key │ length of the state, or 0 if the key is gone │ digest, unless it is gone
//!           then, in some blocks, per key: when it expires, or 0 for never
//!   states  the states, one after another
//! ```

use crate::error::Error;
use crate::interfaces::{Store, Summary};
use crate::manifest::{Block, Directory, Keyspace, Run};
use crate::repository::Repository;
use bytes::{Bytes, BytesMut};
use merganser_primitives::id::KeyspaceId;
use merganser_primitives::ring::{RingToken, token};
use merganser_primitives::wire::{Malformed, Reader, Writer as _};

/// The most bytes that an entry of `keys` needs besides its key.
pub(crate) const ENTRY_BYTES_MAX: u64 = 2 + 4 + 16;

/// A key, ordered as the cluster lists it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) token: u64,
    pub(crate) key: Bytes,
}

impl Position {
    pub(crate) fn of(keyspace: &Keyspace, key: Bytes) -> Position {
        Position { token: token(KeyspaceId(keyspace.id), &key).0, key }
    }

    pub(crate) fn slot(&self) -> u16 {
        RingToken(self.token).slot().0
    }
}

/// Uploads a run block by block.
pub(crate) struct RunWriter<'a, S> {
    repository: &'a Repository<S>,
    directory: Option<Directory>,
    backup: u64,
    keys: BytesMut,
    states: Vec<u8>,
    expiries: BytesMut,
    pub(crate) records_expiry: bool,
    blocks: Run,
}

impl<'a, S: Store> RunWriter<'a, S> {
    pub(crate) fn new(repository: &'a Repository<S>, directory: Option<Directory>, backup: u64) -> Self {
        RunWriter {
            repository,
            directory,
            backup,
            keys: BytesMut::new(),
            states: Vec::new(),
            expiries: BytesMut::new(),
            records_expiry: false,
            blocks: Vec::new(),
        }
    }

    /// Appends the next key with its state, or as gone.
    pub(crate) async fn push(&mut self, key: &[u8], state: Option<(&Bytes, Summary)>) -> Result<(), Error> {
        self.keys.bytes(key);
        self.keys.varint(state.map_or(0, |(state, _)| state.len() as u64));
        self.expiries.varint(state.and_then(|(_, summary)| summary.expires_at_ms).map_or(0, |at| at.max(1)));
        if let Some((state, summary)) = state {
            self.keys.extend_from_slice(&summary.digest);
            self.states.extend_from_slice(state);
        }
        if self.keys.len() + self.states.len() >= self.repository.sizes.block_bytes {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let mut expiry_bytes = None;
        if self.records_expiry && self.expiries.iter().any(|byte| *byte != 0) {
            self.keys.extend_from_slice(&self.expiries);
            expiry_bytes = Some(self.expiries.len());
        }
        self.expiries.clear();
        let upload = |plain| self.repository.upload_to(self.directory, self.backup, plain);
        let (keys, states) = futures::try_join!(upload(&self.keys[..]), upload(&self.states[..]))?;
        self.blocks.push(Block { keys, states, expiry_bytes });
        self.keys.clear();
        self.states.clear();
        Ok(())
    }

    /// Returns the run, unless it is empty.
    pub(crate) async fn finish(mut self) -> Result<Option<Run>, Error> {
        if !self.keys.is_empty() {
            self.flush().await?;
        }
        Ok(Some(self.blocks).filter(|blocks| !blocks.is_empty()))
    }
}

/// What damage has cost a reader that goes on despite it.
#[derive(Debug)]
pub enum Loss {
    /// An object of states or a module is unusable. Each key that needed it is reported too.
    Object(Error),
    /// A list of keys or an index is unusable. Keys that only this list had are lost, and their names with them.
    KeyList(Error),
    /// This key is left out, because its state is unusable.
    Missing(Bytes),
    /// This key is read, but an unusable list may have changed or deleted it later.
    MaybeOutdated(Bytes),
}

/// The function that is told of each loss. Without one, damage is an error.
pub type Salvage<'a> = Option<&'a dyn Fn(Loss)>;

/// Turns damage into `None` and a report, if the reader salvages.
pub(crate) fn salvaged<T>(
    result: Result<T, Error>,
    salvage: Salvage<'_>,
    loss: fn(Error) -> Loss,
) -> Result<Option<T>, Error> {
    match (result, salvage) {
        (Err(error), Some(report)) if error.is_damage() => {
            report(loss(error));
            Ok(None)
        }
        (result, _) => result.map(Some),
    }
}

/// What a run says about a key.
pub(crate) struct Entry<'a> {
    pub(crate) position: Position,
    /// 0 if the key is gone.
    pub(crate) state_bytes: usize,
    pub(crate) digest: [u8; 16],
    /// `None` if the key never expires, or its block does not tell.
    pub(crate) expires_at_ms: Option<u64>,
    /// Where the state begins in the block's states.
    offset: usize,
    block: &'a Block,
    run: usize,
    may_be_outdated: bool,
}

/// A place in one run.
struct Cursor<'a> {
    /// The current block and those after it.
    blocks: &'a [Block],
    keys: Reader,
    expiries: Reader,
    /// Where the next state begins in the current block.
    offset: usize,
    entry: Option<Entry<'a>>,
    /// Whether a damaged list of keys was skipped directly before `entry`, or before the end of the run.
    follows_gap: bool,
    /// The states that were last downloaded, and their block. They are empty if the object is damaged.
    states: Option<(&'a Block, Bytes)>,
}

impl<'a> Cursor<'a> {
    fn read(&mut self, keyspace: &Keyspace, run: usize, block: &'a Block) -> Result<Entry<'a>, Malformed> {
        let position = Position::of(keyspace, self.keys.bytes("key")?);
        let state_bytes = self.keys.varint_u32("length")? as usize;
        let digest = if state_bytes == 0 { [0; 16] } else { self.keys.array("digest")? };
        let expiry = if block.expiry_bytes.is_some() { self.expiries.varint("expiry")? } else { 0 };
        let expires_at_ms = (expiry > 0).then_some(expiry);
        if self.entry.as_ref().is_some_and(|before| before.position >= position) {
            return Err(Malformed("order"));
        }
        if self.keys.remaining() == 0 {
            self.blocks = &self.blocks[1..];
        }
        let offset = self.offset;
        self.offset += state_bytes;
        Ok(Entry { position, state_bytes, digest, expires_at_ms, offset, block, run, may_be_outdated: false })
    }
}

/// The live keys of some runs, in order. States are downloaded only when they are asked for.
pub(crate) struct Merge<'a, S> {
    repository: &'a Repository<S>,
    keyspace: &'a Keyspace,
    salvage: Salvage<'a>,
    cursors: Vec<Cursor<'a>>,
}

impl<'a, S: Store> Merge<'a, S> {
    pub(crate) async fn open(
        repository: &'a Repository<S>,
        keyspace: &'a Keyspace,
        runs: &'a [Run],
        salvage: Salvage<'a>,
    ) -> Result<Self, Error> {
        let mut merge = Merge { repository, keyspace, salvage, cursors: Vec::new() };
        for (run, blocks) in runs.iter().enumerate() {
            let keys = Reader::new(Bytes::new());
            merge.cursors.push(Cursor {
                blocks,
                keys,
                expiries: Reader::new(Bytes::new()),
                offset: 0,
                entry: None,
                follows_gap: false,
                states: None,
            });
            merge.advance(run).await?;
        }
        Ok(merge)
    }

    /// Moves on in one run, and returns the entry that it was at.
    async fn advance(&mut self, run: usize) -> Result<Option<Entry<'a>>, Error> {
        let cursor = &mut self.cursors[run];
        cursor.follows_gap = false;
        while let Some(block) = cursor.blocks.first() {
            if cursor.keys.remaining() == 0 {
                let keys = self.repository.download(&block.keys).await;
                let Some(mut keys) = salvaged(keys, self.salvage, Loss::KeyList)? else {
                    (cursor.blocks, cursor.follows_gap) = (&cursor.blocks[1..], true);
                    continue;
                };
                let keys_end = keys.len().saturating_sub(block.expiry_bytes.unwrap_or(0));
                cursor.expiries = Reader::new(keys.split_off(keys_end));
                (cursor.keys, cursor.offset) = (Reader::new(keys), 0);
            }
            let next = cursor.read(self.keyspace, run, block);
            return Ok(cursor
                .entry
                .replace(next.map_err(|_| block.keys.damaged("it is not a list of keys"))?));
        }
        Ok(cursor.entry.take())
    }

    /// Returns the next live key.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry<'a>>, Error> {
        while let Some(entry) = self.next_entry().await? {
            if entry.state_bytes > 0 {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Returns the next key, even if it is gone.
    pub(crate) async fn next_entry(&mut self) -> Result<Option<Entry<'a>>, Error> {
        let positions = self.cursors.iter().filter_map(|cursor| Some(&cursor.entry.as_ref()?.position));
        let Some(first) = positions.min().cloned() else { return Ok(None) };
        let mut newest = None;
        for run in 0..self.cursors.len() {
            if self.cursors[run].entry.as_ref().is_some_and(|entry| entry.position == first) {
                newest = self.advance(run).await?;
            } else if let Some(entry) = &mut newest {
                // The key lies in the gap of this later run.
                entry.may_be_outdated |= self.cursors[run].follows_gap;
            }
        }
        Ok(newest)
    }

    /// Returns the checked state of the entry that [`Merge::next`] returned last, or `None` if it is lost.
    pub(crate) async fn state(&mut self, entry: &Entry<'a>) -> Result<Option<(Bytes, Summary)>, Error> {
        let Entry { block, offset, state_bytes, digest, .. } = *entry;
        let cursor = &mut self.cursors[entry.run];
        let states = match &cursor.states {
            Some((loaded, states)) if std::ptr::eq(*loaded, block) => states,
            _ => {
                let states = self.repository.download(&block.states).await;
                let states = salvaged(states, self.salvage, Loss::Object)?.unwrap_or_default();
                &cursor.states.insert((block, states)).1
            }
        };
        let state = states.get(offset..offset + state_bytes).map(|state| states.slice_ref(state));
        let summary = state.as_ref().and_then(self.repository.codec.check).filter(|it| it.digest == digest);
        let checked = state.zip(summary);
        match (&checked, self.salvage) {
            (None, None) => return Err(invalid_state(block)),
            (None, Some(report)) => report(Loss::Missing(entry.position.key.clone())),
            (Some(_), Some(report)) if entry.may_be_outdated => {
                report(Loss::MaybeOutdated(entry.position.key.clone()));
            }
            (Some(_), _) => {}
        }
        Ok(checked)
    }

    /// Returns the next live key with its checked state, in which every expiry is `extend_ttl_ms` later.
    pub(crate) async fn next_state(
        &mut self,
        extend_ttl_ms: u64,
    ) -> Result<Option<(Position, Bytes, Summary)>, Error> {
        while let Some(entry) = self.next().await? {
            let Some((mut state, mut summary)) = self.state(&entry).await? else { continue };
            if extend_ttl_ms > 0 {
                let extended = (self.repository.codec.extend_ttl)(&state, extend_ttl_ms);
                (state, summary) = extended.ok_or_else(|| invalid_state(entry.block))?;
            }
            return Ok(Some((entry.position, state, summary)));
        }
        Ok(None)
    }
}

fn invalid_state(block: &Block) -> Error {
    block.states.damaged("it has a state that is invalid, or of a later release")
}

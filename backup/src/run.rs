//! Writes a run, and merges the runs of a segment. Both hold one block of each run in memory.
//!
//! ```text
//!   keys    per key: length │ key │ length of the state, or 0 if the key is gone │ digest, unless it is gone
//!   states  the states, one after another
//! ```

use crate::error::Error;
use crate::interfaces::{Store, Summary};
use crate::manifest::{Block, Keyspace, Run};
use crate::repository::Repository;
use bytes::{Bytes, BytesMut};
use merganser_primitives::id::KeyspaceId;
use merganser_primitives::ring::token;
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
}

/// Uploads a run block by block.
pub(crate) struct RunWriter<'a, S> {
    repository: &'a Repository<S>,
    backup: u64,
    keys: BytesMut,
    states: Vec<u8>,
    blocks: Run,
}

impl<'a, S: Store> RunWriter<'a, S> {
    pub(crate) fn new(repository: &'a Repository<S>, backup: u64) -> Self {
        RunWriter { repository, backup, keys: BytesMut::new(), states: Vec::new(), blocks: Vec::new() }
    }

    /// Appends the next key with its state, or as gone.
    pub(crate) async fn push(&mut self, key: &[u8], state: Option<(&Bytes, Summary)>) -> Result<(), Error> {
        self.keys.bytes(key);
        self.keys.varint(state.map_or(0, |(state, _)| state.len() as u64));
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
        let upload = |plain| self.repository.upload(self.backup, plain);
        let (keys, states) = futures::try_join!(upload(&self.keys[..]), upload(&self.states[..]))?;
        self.blocks.push(Block { keys, states });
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

/// What a run says about a key.
pub(crate) struct Entry<'a> {
    pub(crate) position: Position,
    /// 0 if the key is gone.
    pub(crate) state_bytes: usize,
    pub(crate) digest: [u8; 16],
    /// Empty if only keys are read.
    state: Bytes,
    block: &'a Block,
}

/// A place in one run.
struct Cursor<'a> {
    /// The current block and those after it.
    blocks: &'a [Block],
    keys: Reader,
    states: Option<Reader>,
    entry: Option<Entry<'a>>,
}

impl<'a> Cursor<'a> {
    fn read(&mut self, keyspace: &Keyspace, block: &'a Block) -> Result<Entry<'a>, Malformed> {
        let position = Position::of(keyspace, self.keys.bytes("key")?);
        let state_bytes = self.keys.varint_u32("length")? as usize;
        let digest = if state_bytes == 0 { [0; 16] } else { self.keys.array("digest")? };
        let state = self.states.as_mut().map(|states| states.take(state_bytes, "state")).transpose()?;
        if self.entry.as_ref().is_some_and(|before| before.position >= position) {
            return Err(Malformed("order"));
        }
        if self.keys.remaining() == 0 {
            self.blocks = &self.blocks[1..];
        }
        Ok(Entry { position, state_bytes, digest, state: state.unwrap_or_default(), block })
    }
}

/// Which objects of a block to read.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Parts {
    Keys,
    KeysAndStates,
}

/// The live keys of some runs, in order.
pub(crate) struct Merge<'a, S> {
    repository: &'a Repository<S>,
    keyspace: &'a Keyspace,
    parts: Parts,
    cursors: Vec<Cursor<'a>>,
}

impl<'a, S: Store> Merge<'a, S> {
    pub(crate) async fn open(
        repository: &'a Repository<S>,
        keyspace: &'a Keyspace,
        runs: &'a [Run],
        parts: Parts,
    ) -> Result<Self, Error> {
        let mut merge = Merge { repository, keyspace, parts, cursors: Vec::new() };
        for (run, blocks) in runs.iter().enumerate() {
            merge.cursors.push(Cursor { blocks, keys: Reader::new(Bytes::new()), states: None, entry: None });
            merge.advance(run).await?;
        }
        Ok(merge)
    }

    /// Moves on in one run, and returns the entry that it was at.
    async fn advance(&mut self, run: usize) -> Result<Option<Entry<'a>>, Error> {
        let cursor = &mut self.cursors[run];
        let Some(block) = cursor.blocks.first() else { return Ok(cursor.entry.take()) };
        if cursor.keys.remaining() == 0 {
            cursor.keys = Reader::new(self.repository.download(&block.keys).await?);
            if self.parts == Parts::KeysAndStates {
                cursor.states = Some(Reader::new(self.repository.download(&block.states).await?));
            }
        }
        let next =
            cursor.read(self.keyspace, block).map_err(|_| block.keys.damaged("it is not a list of keys"))?;
        Ok(cursor.entry.replace(next))
    }

    /// Returns the next live key.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry<'a>>, Error> {
        loop {
            let positions = self.cursors.iter().filter_map(|cursor| Some(&cursor.entry.as_ref()?.position));
            let Some(first) = positions.min().cloned() else { return Ok(None) };
            let mut newest = None;
            for run in 0..self.cursors.len() {
                if self.cursors[run].entry.as_ref().is_some_and(|entry| entry.position == first) {
                    newest = self.advance(run).await?;
                }
            }
            if let Some(entry) = newest.filter(|entry| entry.state_bytes > 0) {
                return Ok(Some(entry));
            }
        }
    }

    /// Returns the next live key with its checked state, in which every expiry is `extend_ttl_ms` later.
    pub(crate) async fn next_state(
        &mut self,
        extend_ttl_ms: u64,
    ) -> Result<Option<(Position, Bytes, Summary)>, Error> {
        let Some(Entry { position, digest, state, block, .. }) = self.next().await? else { return Ok(None) };
        let codec = self.repository.codec;
        let invalid = || block.states.damaged("it has a state that is invalid, or of a later release");
        let summary = (codec.check)(&state).filter(|summary| summary.digest == digest).ok_or_else(invalid)?;
        let (state, summary) = match extend_ttl_ms {
            0 => (state, summary),
            _ => (codec.extend_ttl)(&state, extend_ttl_ms).ok_or_else(invalid)?,
        };
        Ok(Some((position, state, summary)))
    }
}

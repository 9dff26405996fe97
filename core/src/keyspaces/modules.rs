//! Modules on their way: from the disk or from a peer to the compiler, and who uploaded them.
//!
//! In: modules that the catalog names, chunks of peers, what became of a compilation. Out: loads, requests for chunks. Absent:
//! which modules there should be.

use super::wish::Wish;
use super::{Keyspaces, Task};
use crate::admin::{AdminProblem, AdminReply};
use crate::event::{Durability, Effect, Record, StorageFailure, WriteOp};
use crate::id::{ClientTicket, NodeId, PluginHash};
use crate::membership::Membership;
use crate::message::Message;
use crate::plugin::{MODULE_BYTES_MAX, PluginFacts};
use crate::storage_key;
use crate::turn::Turn;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;

/// Bytes of a module in one message.
const CHUNK_BYTES: usize = 256 << 10;

/// A module that is not ready here yet.
pub(super) struct Loading {
    /// Read from the disk, or compiling; otherwise it is fetched from peers.
    pub(super) local: bool,
    bytes: BytesMut,
    /// Operators who uploaded it, and under which name.
    pub(super) uploads: Vec<(ClientTicket, String)>,
    pub(super) module: Option<Bytes>,
    /// It does not compile here: it is not tried again, unless it is uploaded again.
    pub(super) refused: bool,
}

impl Loading {
    pub(super) fn new(local: bool) -> Loading {
        Loading { local, bytes: BytesMut::new(), uploads: Vec::new(), module: None, refused: false }
    }

    /// An operator waits for it, and no name may point to it yet.
    pub(super) fn is_upload(&self) -> bool {
        !self.uploads.is_empty()
    }
}

impl Keyspaces {
    /// Modules of the catalog that are not at hand yet are read from the disk.
    pub(super) fn load_plugins(&mut self, turn: &mut Turn) {
        let missing = |hash: &&PluginHash| !self.loading.contains_key(*hash);
        // What keyspaces ask is compiled before what nothing uses yet.
        let used = self.catalog().keyspaces.values().filter_map(|entry| entry.settings.policy.plugin());
        let used = used.map(|plugin| &plugin.hash).filter(|hash| !self.is_built_in(**hash));
        let live = used.chain(self.catalog().live_plugins().map(|plugin| &plugin.hash));
        let mut seen = BTreeSet::new();
        let hashes: Vec<PluginHash> =
            live.filter(missing).filter(|hash| seen.insert(**hash)).copied().collect();
        for hash in hashes {
            self.loading.insert(hash, Loading::new(true));
            let ticket = self.tasks.ticket(turn, Task::Module(hash));
            turn.effects.push(Effect::Read { ticket, key: storage_key::module(hash) });
        }
    }

    /// A module has been read from the disk, or is not there.
    pub(super) fn module_read(
        &mut self,
        turn: &mut Turn,
        membership: &Membership,
        hash: PluginHash,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(loading) = self.loading.get_mut(&hash) else { return };
        match result {
            Ok(Some(record)) if blake3::hash(&record.body).as_bytes() == &hash.0 => {
                loading.module = Some(record.body.clone());
                turn.effects.push(Effect::LoadPlugin { hash, module: record.body });
            }
            _ => {
                loading.local = false;
                self.fetch(turn, membership, hash);
            }
        }
    }

    /// Asks the peers that have a module for its next bytes.
    pub(super) fn fetch(&mut self, turn: &mut Turn, membership: &Membership, hash: PluginHash) {
        let Some(loading) = self.loading.get(&hash).filter(|loading| !loading.local) else {
            return;
        };
        let offset = loading.bytes.len() as u64;
        if let Some(to) = membership.linked().find(|node| membership.has_ready(*node, hash)) {
            turn.send(to, Message::PluginFetch { hash, offset });
        }
    }

    /// A peer lacks a module.
    pub(crate) fn plugin_fetch(&mut self, turn: &mut Turn, from: NodeId, hash: PluginHash, offset: u64) {
        let Some(module) = self.loading.get(&hash).and_then(|loading| loading.module.clone()) else {
            return;
        };
        let Some(start) = usize::try_from(offset).ok().filter(|start| *start < module.len()) else { return };
        let end = module.len().min(start + CHUNK_BYTES);
        let size_bytes = module.len() as u64;
        let message = Message::PluginChunk { hash, offset, size_bytes, bytes: module.slice(start..end) };
        turn.send(from, message);
    }

    /// Some bytes of a module that this node lacks.
    pub(crate) fn plugin_chunk(
        &mut self,
        turn: &mut Turn,
        membership: &Membership,
        hash: PluginHash,
        offset: u64,
        size_bytes: u64,
        bytes: Bytes,
    ) {
        let Some(loading) = self.loading.get_mut(&hash).filter(|loading| !loading.local) else {
            return;
        };
        if size_bytes > MODULE_BYTES_MAX || offset != loading.bytes.len() as u64 {
            return;
        }
        loading.bytes.extend_from_slice(&bytes);
        if (loading.bytes.len() as u64) < size_bytes {
            return self.fetch(turn, membership, hash);
        }
        let module = std::mem::take(&mut loading.bytes).freeze();
        if blake3::hash(&module).as_bytes() != &hash.0 {
            // Somebody sent other bytes: from the start, at the next period.
            return;
        }
        loading.local = true;
        loading.module = Some(module.clone());
        turn.write(vec![module_op(hash, &module)], Durability::Sync);
        turn.effects.push(Effect::LoadPlugin { hash, module });
    }

    /// A module was compiled here, or refused.
    pub(crate) fn plugin_loaded(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        hash: PluginHash,
        result: Result<PluginFacts, String>,
    ) {
        let uploads = self.loading.get_mut(&hash).map(|loading| std::mem::take(&mut loading.uploads));
        match result {
            Ok(facts) => {
                let is_new = self.ready.insert(hash);
                // It may have been removed meanwhile, or be refused now.
                self.untidy = true;
                for (ticket, name) in uploads.unwrap_or_default() {
                    self.uploaded(turn, membership, ticket, hash, name, &facts);
                }
                if is_new {
                    // What is said is the whole list. While more is to come, as at a start, a period's news go together.
                    if !self.is_loading() {
                        self.own_catalog_changed(turn, membership);
                    }
                    self.end_waits(turn, membership);
                }
            }
            Err(reason) => {
                // A module that is built in, or that the catalog names, stays among the loading ones as refused.
                if self.is_built_in(hash) {
                    self.loading.insert(hash, Loading { refused: true, ..Loading::new(true) });
                } else if self.catalog().names_of(hash).next().is_none() {
                    self.loading.remove(&hash);
                } else if let Some(loading) = self.loading.get_mut(&hash) {
                    loading.refused = true;
                }
                // Others may have waited for it to be said.
                if !self.is_loading() {
                    self.own_catalog_changed(turn, membership);
                }
                for (ticket, _) in uploads.unwrap_or_default() {
                    let problem = AdminProblem::InvalidArgument { field: "module", reason: reason.clone() };
                    turn.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
                }
            }
        }
    }

    fn uploaded(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: ClientTicket,
        hash: PluginHash,
        name: String,
        facts: &PluginFacts,
    ) {
        let name = if name.is_empty() { facts.name.clone() } else { name };
        let wish = Wish::Push { hash, name, facts: facts.clone() };
        if let Some(module) = self.loading.get(&hash).and_then(|loading| loading.module.clone()) {
            turn.write(vec![module_op(hash, &module)], Durability::Sync);
        }
        self.propose(turn, membership, Some(ticket), wish);
    }
}

/// The write that keeps a module.
pub(super) fn module_op(hash: PluginHash, module: &Bytes) -> WriteOp {
    WriteOp::Put {
        key: storage_key::module(hash),
        record: Record { head: Bytes::new(), body: module.clone() },
    }
}

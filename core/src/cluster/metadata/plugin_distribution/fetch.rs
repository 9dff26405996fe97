//! Loads plugin modules: reads them from disk or fetches them from peers in chunks, has the server compile
//! them, and proposes uploaded ones for the catalog.

use crate::base::id::{ClientTicket, NodeId, PluginHash};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::catalog_edits::change_request::ChangeRequest;
use crate::cluster::metadata::{MetadataService, Task};
use crate::model::plugin::{LawCheck, MODULE_BYTES_MAX, PluginFacts};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply};
use crate::protocol::event::{Durability, Effect, Record, StorageFailure, WriteOp};
use crate::protocol::message::Message;
use crate::runtime::step::StepContext;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;

/// Maximum bytes of a module in one message.
const CHUNK_BYTES: usize = 256 << 10;
/// The name of the interface that a module with a size check exports.
const SIZE_CHECK: &[u8] = b"merganser:lattice/size-check";

/// The loading state of a module.
pub(in crate::cluster::metadata) struct Loading {
    /// Whether the module is being read from disk or compiled. If not, it is fetched from peers.
    pub(in crate::cluster::metadata) local: bool,
    bytes: BytesMut,
    /// The operators' pending uploads of the module, each with its name and law check.
    pub(in crate::cluster::metadata) uploads: Vec<(ClientTicket, String, Option<LawCheck>)>,
    pub(in crate::cluster::metadata) module: Option<Bytes>,
    /// Whether compilation failed on this node. It is not retried unless the module is uploaded again.
    pub(in crate::cluster::metadata) refused: bool,
    /// Whether the module may have a size check, as far as can be told before it is compiled.
    pub(in crate::cluster::metadata) may_check_size: bool,
}

impl Loading {
    pub(in crate::cluster::metadata) fn new(local: bool) -> Loading {
        Loading {
            local,
            bytes: BytesMut::new(),
            uploads: Vec::new(),
            module: None,
            refused: false,
            may_check_size: true,
        }
    }

    fn set_module(&mut self, module: Bytes) {
        // Compiling can take minutes, for which the puts of other plugins must not wait.
        self.may_check_size = module.windows(SIZE_CHECK.len()).any(|bytes| bytes == SIZE_CHECK);
        self.module = Some(module);
    }

    /// Returns whether an operator is waiting for this module, which may not be in the catalog yet.
    pub(in crate::cluster::metadata) fn is_upload(&self) -> bool {
        !self.uploads.is_empty()
    }
}

impl MetadataService {
    /// Starts reading the catalog's modules that are not loaded yet.
    pub(in crate::cluster::metadata) fn load_plugins(&mut self, ctx: &mut StepContext) {
        let missing =
            |hash: &&PluginHash| !self.loading.contains_key(*hash) && self.current_module(**hash) == **hash;
        // Modules that keyspaces use are compiled first.
        let used = self.catalog().keyspaces.values().filter_map(|entry| entry.settings.policy.plugin());
        let used = used.map(|plugin| &plugin.hash).filter(|hash| !self.is_built_in(**hash));
        let live = used.chain(self.catalog().live_plugins().map(|plugin| &plugin.hash));
        let mut seen = BTreeSet::new();
        let hashes: Vec<PluginHash> =
            live.filter(missing).filter(|hash| seen.insert(**hash)).copied().collect();
        for hash in hashes {
            self.loading.insert(hash, Loading::new(true));
            let ticket = self.tasks.ticket(ctx, Task::Module(hash));
            ctx.effects.push(Effect::Read { ticket, key: storage_key::module(hash) });
        }
    }

    /// Handles the result of reading a module from disk.
    pub(in crate::cluster::metadata) fn on_module_read(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
        hash: PluginHash,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(loading) = self.loading.get_mut(&hash) else { return };
        match result {
            Ok(Some(record)) if blake3::hash(&record.body).as_bytes() == &hash.0 => {
                loading.set_module(record.body.clone());
                ctx.effects.push(Effect::LoadPlugin { hash, module: record.body });
            }
            _ => {
                loading.local = false;
                self.fetch(ctx, membership, hash);
            }
        }
    }

    /// Requests the next chunk of a module from a peer that has it.
    pub(in crate::cluster::metadata) fn fetch(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
        hash: PluginHash,
    ) {
        let Some(loading) = self.loading.get(&hash).filter(|loading| !loading.local) else {
            return;
        };
        let offset = loading.bytes.len() as u64;
        if let Some(to) = membership.linked().find(|node| membership.has_ready(*node, hash)) {
            ctx.send(to, Message::PluginFetch { hash, offset });
        }
    }

    /// Sends a chunk of a module to a peer that requested it.
    pub(crate) fn on_plugin_fetch(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        hash: PluginHash,
        offset: u64,
    ) {
        let Some(module) = self.loading.get(&hash).and_then(|loading| loading.module.clone()) else {
            return;
        };
        let Some(start) = usize::try_from(offset).ok().filter(|start| *start < module.len()) else { return };
        let end = module.len().min(start + CHUNK_BYTES);
        let size_bytes = module.len() as u64;
        let message = Message::PluginChunk { hash, offset, size_bytes, bytes: module.slice(start..end) };
        ctx.send(from, message);
    }

    /// Handles a chunk of a module that this node is fetching.
    pub(crate) fn on_plugin_chunk(
        &mut self,
        ctx: &mut StepContext,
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
            return self.fetch(ctx, membership, hash);
        }
        let module = std::mem::take(&mut loading.bytes).freeze();
        if blake3::hash(&module).as_bytes() != &hash.0 {
            // The hash does not match. The fetch restarts in the next period.
            return;
        }
        loading.local = true;
        loading.set_module(module.clone());
        ctx.write(vec![module_op(hash, &module)], Durability::Sync);
        ctx.effects.push(Effect::LoadPlugin { hash, module });
    }

    /// Handles the result of compiling a module.
    pub(crate) fn on_plugin_loaded(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        hash: PluginHash,
        result: Result<PluginFacts, String>,
    ) {
        let uploads = self.loading.get_mut(&hash).map(|loading| std::mem::take(&mut loading.uploads));
        match result {
            Ok(facts) => {
                let is_new = self.ready.insert(hash);
                if facts.checks_size {
                    self.size_checking.insert(hash);
                }
                // It may have been removed meanwhile, or be refused now.
                self.may_have_unused_modules = true;
                for (ticket, name, law_check) in uploads.unwrap_or_default() {
                    let name = if name.is_empty() { facts.name.clone() } else { name };
                    let push = ChangeRequest::Push { hash, name, facts: facts.clone(), law_check };
                    self.uploaded(ctx, membership, ticket, hash, push);
                }
                if is_new {
                    // An announcement carries the whole list. While more modules are loading, as at startup,
                    // leave it to the next period.
                    if !self.is_loading() {
                        self.announce_catalog(ctx, membership);
                    }
                    self.poll_waiting_operators(ctx, membership);
                }
            }
            Err(reason) => {
                // A module that is built in or in the catalog stays in `loading`, marked as refused.
                if self.is_built_in(hash) {
                    self.loading.insert(hash, Loading { refused: true, ..Loading::new(true) });
                } else if self.catalog().names_of(hash).next().is_none() {
                    self.loading.remove(&hash);
                } else if let Some(loading) = self.loading.get_mut(&hash) {
                    loading.refused = true;
                }
                // The announcement of other modules may have been waiting for this one.
                if !self.is_loading() {
                    self.announce_catalog(ctx, membership);
                }
                for (ticket, ..) in uploads.unwrap_or_default() {
                    let problem = AdminProblem::InvalidArgument { field: "module", reason: reason.clone() };
                    ctx.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
                }
            }
        }
    }

    fn uploaded(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        ticket: ClientTicket,
        hash: PluginHash,
        push: ChangeRequest,
    ) {
        if let Some(module) = self.loading.get(&hash).and_then(|loading| loading.module.clone()) {
            ctx.write(vec![module_op(hash, &module)], Durability::Sync);
        }
        self.propose(ctx, membership, Some(ticket), push);
    }
}

/// Returns the write that stores a module.
pub(in crate::cluster::metadata) fn module_op(hash: PluginHash, module: &Bytes) -> WriteOp {
    WriteOp::Put {
        key: storage_key::module(hash),
        record: Record { head: Bytes::new(), body: module.clone() },
    }
}

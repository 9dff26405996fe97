//! The Plugins service: uploads in bounded pieces, and what is there.
//!
//! In: a header and chunks. Out: the module, whole, for core; a size that is announced or sent
//! above the limit ends the upload at once. Uploads hold memory for what has come, in all a few modules' worth, and
//! an upload that trickles holds little and not for long. Absent: compiling and distribution.

use super::{Shared, gone, problem, punctual};
use crate::access::Asker;
use crate::resolve::MODULE_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use merganser_core::admin::{AdminReply, AdminRequest, PluginView};
use merganser_core::plugin::World;
use merganser_plugin_host::PluginHash;
use merganser_proto::v1::plugins_server::Plugins;
use merganser_proto::v1::{self, UploadReply, UploadRequest, upload_request::Part};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Bytes of all uploads that are on their way, or wait to be compiled.
const UPLOADS_BYTES_MAX: usize = 4 * MODULE_BYTES_MAX;
/// When an upload for which there is no room may come again.
const RETRY_AFTER_MS: u32 = 5_000;

/// See the head of this file.
pub(crate) struct PluginsService {
    shared: Shared,
    /// A permit for each byte.
    room: Semaphore,
}

/// What has come of an upload; its room is free again when it is dropped.
struct Upload<'a> {
    name: String,
    module: Bytes,
    _room: SemaphorePermit<'a>,
}

impl PluginsService {
    pub(crate) fn new(shared: Shared) -> PluginsService {
        PluginsService { shared, room: Semaphore::new(UPLOADS_BYTES_MAX) }
    }

    async fn views(&self, asker: &Asker, request: AdminRequest) -> Result<Vec<PluginView>, Status> {
        match self.shared.door.ask_admin(request, asker.since).await.ok_or_else(gone)? {
            AdminReply::Plugins(views) => Ok(views),
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("core answered another question")),
        }
    }

    async fn one(&self, asker: &Asker, request: AdminRequest) -> Result<PluginView, Status> {
        let mut views = self.views(asker, request).await?;
        views.pop().ok_or_else(|| Status::internal("core answered without the plugin"))
    }

    /// The name that was given, and the whole module.
    async fn receive(&self, parts: &mut Streaming<UploadRequest>) -> Result<Upload<'_>, Status> {
        let started = Instant::now();
        let Some(Part::Header(header)) = next(parts, started, 0).await? else {
            return Err(problem::invalid("header", "must come first"));
        };
        let limit = MODULE_BYTES_MAX;
        if header.size_bytes > limit as u64 {
            return Err(problem::too_large("module", header.size_bytes, limit as u64));
        }
        let announced = header.size_bytes as usize;
        let mut module = BytesMut::new();
        let mut room = self.take_room(0)?;
        while let Some(part) = next(parts, started, module.len()).await? {
            let Part::Chunk(chunk) = part else {
                return Err(problem::invalid("header", "came twice"));
            };
            let size = module.len() + chunk.len();
            if size > limit {
                return Err(problem::too_large("module", size as u64, limit as u64));
            }
            if announced != 0 && size > announced {
                return Err(problem::invalid("size_bytes", format!("was {announced}, and more came")));
            }
            room.merge(self.take_room(chunk.len())?);
            module.extend_from_slice(&chunk);
        }
        if announced != 0 && module.len() != announced {
            return Err(problem::invalid(
                "size_bytes",
                format!("was {announced}, and {} came", module.len()),
            ));
        }
        if module.is_empty() {
            return Err(problem::invalid("chunk", "no bytes came"));
        }
        Ok(Upload { name: header.name, module: module.freeze(), _room: room })
    }

    /// Nobody waits for room with a part of a module in hand: others may wait just so.
    fn take_room(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Status> {
        let full =
            |_| problem::overloaded("other uploads fill the room that there is for them", RETRY_AFTER_MS);
        self.room.try_acquire_many(bytes as u32).map_err(full)
    }

    fn say(&self, view: &PluginView) -> v1::Plugin {
        let entry = &view.entry;
        // Of a built-in module more is known once it has been compiled here.
        let loaded = self.shared.host.get(&PluginHash(entry.hash.0)).filter(|_| entry.built_in);
        let (version, summary) = match loaded {
            Some(loaded) => (loaded.description.version, loaded.description.summary),
            // The node's own version is not the module's.
            None if entry.built_in => (String::new(), entry.summary.clone()),
            None => (entry.version.clone(), entry.summary.clone()),
        };
        v1::Plugin {
            hash: Bytes::copy_from_slice(&entry.hash.0),
            name: entry.name.clone(),
            version,
            summary,
            world: match entry.world {
                World::Resolver => v1::World::Resolver,
                World::Lattice => v1::World::Lattice,
                World::ReplicatedType => v1::World::ReplicatedType,
            }
            .into(),
            size_bytes: entry.size_bytes,
            built_in: entry.built_in,
            keyspaces: view.keyspaces.clone(),
            former_keyspaces: view.former_keyspaces.clone(),
        }
    }
}

/// The next part of an upload of which so much has come since it `started`.
async fn next(
    parts: &mut Streaming<UploadRequest>,
    started: Instant,
    bytes: usize,
) -> Result<Option<Part>, Status> {
    let slow = |_| {
        let after_s = started.elapsed().as_secs();
        Status::deadline_exceeded(format!("{bytes} bytes of the module came in {after_s} s; send it faster"))
    };
    let part = tokio::time::timeout_at(started + punctual::allowed(bytes), parts.message())
        .await
        .map_err(slow)??;
    match part {
        Some(UploadRequest { part: Some(part) }) => Ok(Some(part)),
        Some(UploadRequest { part: None }) => Err(problem::invalid("part", "is missing")),
        None => Ok(None),
    }
}

#[tonic::async_trait]
impl Plugins for PluginsService {
    async fn upload(
        &self,
        request: Request<Streaming<UploadRequest>>,
    ) -> Result<Response<UploadReply>, Status> {
        let asker = Asker::of(&request)?;
        let upload = self.receive(&mut request.into_inner()).await?;
        let (name, module) = (upload.name.clone(), upload.module.clone());
        let hash = blake3::hash(&module).to_string();
        let what = json!({ "plugin": name, "hash": hash });
        let taken_in = self.one(&asker, AdminRequest::UploadPlugin { name, module });
        let view = asker.change(what, self.shared.give_way.upload(taken_in)).await?;
        let directory = &self.shared.directory;
        Ok(Response::new(UploadReply {
            plugin: Some(self.say(&view)),
            ready: directory.names(&view.ready),
            waiting: directory.names(&view.waiting),
        }))
    }

    async fn get(
        &self,
        request: Request<v1::GetPluginRequest>,
    ) -> Result<Response<v1::GetPluginReply>, Status> {
        let asker = Asker::of(&request)?;
        let view = self.one(&asker, AdminRequest::GetPlugin { plugin: request.into_inner().plugin }).await?;
        Ok(Response::new(v1::GetPluginReply { plugin: Some(self.say(&view)) }))
    }

    async fn list(
        &self,
        request: Request<v1::ListPluginsRequest>,
    ) -> Result<Response<v1::ListPluginsReply>, Status> {
        let views = self.views(&Asker::of(&request)?, AdminRequest::ListPlugins).await?;
        Ok(Response::new(v1::ListPluginsReply { plugins: views.iter().map(|view| self.say(view)).collect() }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemovePluginRequest>,
    ) -> Result<Response<v1::RemovePluginReply>, Status> {
        let asker = Asker::of(&request)?;
        let plugin = request.into_inner().plugin;
        let what = json!({ "plugin": plugin });
        let view = asker.change(what, self.one(&asker, AdminRequest::RemovePlugin { plugin })).await?;
        Ok(Response::new(v1::RemovePluginReply { plugin: Some(self.say(&view)) }))
    }
}

//! The Plugins service: chunked uploads and downloads, listing, logs and removal.
//!
//! An upload is assembled and law-checked here, and passed to core, which distributes it. It is aborted as
//! soon as its announced or actual size exceeds the limit. Memory is charged only for bytes that have
//! arrived, against a budget of a few modules, and a slow upload times out.

mod files;
mod law_check;

use crate::cluster::access::Requester;
use crate::node::resolve::MODULE_BYTES_MAX;
use crate::services::messages::problem::{self, node_stopping};
use crate::services::shared::Shared;
use crate::services::timing::transfer_time;
use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use law_check::Checked;
use merganser_core::model::catalog::Right;
use merganser_core::model::plugin::{LawCheck, LawOutcome, World};
use merganser_core::protocol::admin::{AdminReply, AdminRequest, PluginView};
use merganser_plugin_host::PluginHash;
use merganser_proto::v1::plugins_server::Plugins;
use merganser_proto::v1::{self, UploadReply, UploadRequest, upload_request::Part};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Memory budget for all uploads that are being received or waiting to be compiled.
const UPLOADS_BYTES_MAX: usize = 4 * MODULE_BYTES_MAX;
/// The most complete uploads that wait for their law check or are being processed.
const UPLOADS_MAX: usize = 16;
/// Retry delay for an upload that exceeds these limits.
const RETRY_AFTER_MS: u32 = 5_000;

/// Implements `merganser.v1.Plugins`.
pub(crate) struct PluginsService {
    shared: Shared,
    /// The upload budget, with one permit per byte.
    budget: Semaphore,
    /// One permit for each complete upload.
    queue: Semaphore,
    /// Held while a module is compiled and checked, so that only one is at a time.
    checking: Arc<Mutex<()>>,
    /// Held while a module is read for a download.
    reading: Mutex<()>,
}

/// The messages of an upload.
pub(crate) type Parts = BoxStream<'static, Result<UploadRequest, Status>>;

/// A received upload. Dropping it returns its bytes to the budget.
struct Upload<'a> {
    name: String,
    module: Bytes,
    _permit: SemaphorePermit<'a>,
}

impl PluginsService {
    pub(crate) fn new(shared: Shared) -> PluginsService {
        let (budget, queue) = (Semaphore::new(UPLOADS_BYTES_MAX), Semaphore::new(UPLOADS_MAX));
        PluginsService { shared, budget, queue, checking: Arc::default(), reading: Mutex::default() }
    }

    /// Like `Plugins::upload`, for any stream of parts.
    pub(crate) async fn upload_parts(
        &self,
        request: Request<Parts>,
    ) -> Result<Response<UploadReply>, Status> {
        let requester = Requester::of(&request)?;
        let upload = self.receive(&mut request.into_inner()).await?;
        let _permit = self.queue.try_acquire().map_err(|_| too_many_uploads())?;
        let hash = blake3::hash(&upload.module).to_string();
        let what = json!({ "plugin": upload.name, "hash": hash });
        let stored = self.store(&requester, &upload, &hash);
        let view = requester.change(what, self.shared.throttle.upload(stored)).await?;
        let directory = &self.shared.directory;
        Ok(Response::new(UploadReply {
            plugin: Some(self.to_proto(&view)),
            ready: directory.names(&view.ready),
            waiting: directory.names(&view.waiting),
        }))
    }

    /// Checks an upload unless the catalog has a verdict on it, and has core store it.
    async fn store(
        &self,
        requester: &Requester,
        upload: &Upload<'_>,
        hash: &str,
    ) -> Result<PluginView, Status> {
        let checking = Arc::clone(&self.checking).lock_owned().await;
        let known = one(&self.shared, requester, AdminRequest::GetPlugin { plugin: hash.into() }).await;
        // A name may look like the hash of another module.
        let known =
            known.ok().map(|view| view.entry).filter(|entry| PluginHash(entry.hash.0).to_string() == hash);
        let (shared, requester) = (self.shared.clone(), requester.clone());
        let (name, module) = (upload.name.clone(), upload.module.clone());
        // This goes on if the client stops waiting, so that a module that compiles slowly is there on a retry.
        let stored = tokio::spawn(async move {
            let (law_check, _staged) = match known {
                Some(entry)
                    if entry.built_in || entry.law_check.as_ref().is_some_and(LawCheck::is_decided) =>
                {
                    (entry.law_check, None)
                }
                _ => {
                    let Checked { law_check, staged } =
                        law_check::check(Arc::clone(&shared.host), module.clone()).await?;
                    (Some(law_check), Some(staged))
                }
            };
            drop(checking);
            one(&shared, &requester, AdminRequest::UploadPlugin { name, module, law_check }).await
        });
        stored.await.map_err(|_| node_stopping())?
    }

    /// Receives the plugin's name and its whole module.
    async fn receive(&self, parts: &mut Parts) -> Result<Upload<'_>, Status> {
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
        let mut permit = self.reserve(0)?;
        while let Some(part) = next(parts, started, module.len()).await? {
            let Part::Chunk(chunk) = part else {
                return Err(problem::invalid("header", "was sent twice"));
            };
            let size = module.len() + chunk.len();
            if size > limit {
                return Err(problem::too_large("module", size as u64, limit as u64));
            }
            if announced != 0 && size > announced {
                return Err(problem::invalid(
                    "size_bytes",
                    format!("was {announced}, but more bytes were sent"),
                ));
            }
            permit.merge(self.reserve(chunk.len())?);
            module.extend_from_slice(&chunk);
        }
        if announced != 0 && module.len() != announced {
            return Err(problem::invalid(
                "size_bytes",
                format!("was {announced}, but {} bytes were sent", module.len()),
            ));
        }
        if module.is_empty() {
            return Err(problem::invalid("chunk", "no bytes were sent"));
        }
        Ok(Upload { name: header.name, module: module.freeze(), _permit: permit })
    }

    /// Reserves `bytes` of the budget, or fails. It never waits, because uploads that each hold part of the
    /// budget could deadlock.
    fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Status> {
        self.budget.try_acquire_many(bytes as u32).map_err(|_| too_many_uploads())
    }

    fn to_proto(&self, view: &PluginView) -> v1::Plugin {
        let entry = &view.entry;
        // A built-in module's full description is known only once it has been compiled here.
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
                World::ThreeWay => v1::World::ThreeWay,
            }
            .into(),
            size_bytes: entry.size_bytes,
            built_in: entry.built_in,
            keyspaces: view.keyspaces.clone(),
            former_keyspaces: view.former_keyspaces.clone(),
            law_check: entry.law_check.as_ref().map(|check| v1::LawCheck {
                outcome: match check.outcome {
                    LawOutcome::Passed => v1::law_check::Outcome::Passed,
                    LawOutcome::Incomplete => v1::law_check::Outcome::Incomplete,
                    LawOutcome::Failed | LawOutcome::Lossy => v1::law_check::Outcome::Failed,
                }
                .into(),
                report: check.report.clone(),
            }),
        }
    }
}

async fn views(
    shared: &Shared,
    requester: &Requester,
    request: AdminRequest,
) -> Result<Vec<PluginView>, Status> {
    match shared.driver.admin_request(request, requester.since).await.ok_or_else(node_stopping)? {
        AdminReply::Plugins(views) => Ok(views),
        AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
        _ => Err(Status::internal("unexpected reply from core")),
    }
}

pub(super) async fn one(
    shared: &Shared,
    requester: &Requester,
    request: AdminRequest,
) -> Result<PluginView, Status> {
    let mut views = views(shared, requester, request).await?;
    views.pop().ok_or_else(|| Status::internal("core's reply lacks the plugin"))
}

fn too_many_uploads() -> Status {
    problem::overloaded("too many concurrent plugin uploads; retry later", RETRY_AFTER_MS)
}

/// Returns the next part of an upload that began at `started` and has delivered `bytes` so far.
async fn next(parts: &mut Parts, started: Instant, bytes: usize) -> Result<Option<Part>, Status> {
    let slow = |_| {
        let after_s = started.elapsed().as_secs();
        Status::deadline_exceeded(format!(
            "upload too slow: received {bytes} bytes of the module in {after_s} s"
        ))
    };
    let part =
        tokio::time::timeout_at(started + transfer_time(bytes), parts.try_next()).await.map_err(slow)??;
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
        self.upload_parts(request.map(|parts| parts.boxed())).await
    }

    async fn get(
        &self,
        request: Request<v1::GetPluginRequest>,
    ) -> Result<Response<v1::GetPluginReply>, Status> {
        let requester = Requester::of(&request)?;
        let view =
            one(&self.shared, &requester, AdminRequest::GetPlugin { plugin: request.into_inner().plugin })
                .await?;
        Ok(Response::new(v1::GetPluginReply { plugin: Some(self.to_proto(&view)) }))
    }

    async fn list(
        &self,
        request: Request<v1::ListPluginsRequest>,
    ) -> Result<Response<v1::ListPluginsReply>, Status> {
        let views = views(&self.shared, &Requester::of(&request)?, AdminRequest::ListPlugins).await?;
        Ok(Response::new(v1::ListPluginsReply {
            plugins: views.iter().map(|view| self.to_proto(view)).collect(),
        }))
    }

    async fn logs(
        &self,
        request: Request<v1::PluginLogsRequest>,
    ) -> Result<Response<v1::PluginLogsReply>, Status> {
        let requester = Requester::of(&request)?;
        let view =
            one(&self.shared, &requester, AdminRequest::GetPlugin { plugin: request.into_inner().plugin })
                .await?;
        let all = self.shared.host.logs(&PluginHash(view.entry.hash.0));
        let readable = all.into_iter().filter(|entry| requester.has(Right::Read, &entry.keyspace));
        let entries = readable.map(|entry| v1::PluginLogEntry {
            at_ms: entry.at_ms,
            level: entry.level.into(),
            keyspace: entry.keyspace,
            key: entry.key,
            function: entry.function.into(),
            message: entry.message,
            backtrace: entry.backtrace,
            input_id: entry.input_id.unwrap_or_default(),
        });
        Ok(Response::new(v1::PluginLogsReply { entries: entries.collect() }))
    }

    async fn stats(
        &self,
        request: Request<v1::PluginStatsRequest>,
    ) -> Result<Response<v1::PluginStatsReply>, Status> {
        let requester = Requester::of(&request)?;
        let Shared { driver, directory, metrics, .. } = &self.shared;
        let mut lanes = driver.snapshot().await.ok_or_else(node_stopping)?.breakers;
        lanes.retain(|((keyspace, _), _)| {
            requester.has(Right::Metrics, "") || requester.has(Right::Read, keyspace)
        });
        let all: BTreeMap<_, _> = metrics.plugin_calls_by_module.all().into_iter().collect();
        let stats = lanes.into_iter().filter_map(|((keyspace, hash), suspended)| {
            let series = all.get(&(keyspace.clone(), format!("{hash:?}")))?;
            let micros = series.micros.read(1.0);
            Some(v1::PluginStats {
                keyspace,
                plugin_hash: Bytes::copy_from_slice(&hash.0),
                calls: micros.count(),
                failures: series.failed.get(),
                fuel: series.fuel.read(1.0).sum as u64,
                micros: micros.sum as u64,
                suspended,
            })
        });
        Ok(Response::new(v1::PluginStatsReply {
            stats: stats.collect(),
            node: directory.name(directory.this),
        }))
    }

    async fn get_input(
        &self,
        request: Request<v1::GetPluginInputRequest>,
    ) -> Result<Response<v1::FileChunk>, Status> {
        files::input(&self.shared, &Requester::of(&request)?, request.get_ref()).map(Response::new)
    }

    async fn download(
        &self,
        request: Request<v1::DownloadPluginRequest>,
    ) -> Result<Response<v1::FileChunk>, Status> {
        let requester = Requester::of(&request)?;
        // The whole module is in memory while a chunk is taken from it.
        let _reading = self.reading.lock().await;
        files::module(&self.shared, &requester, request.into_inner()).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<v1::RemovePluginRequest>,
    ) -> Result<Response<v1::RemovePluginReply>, Status> {
        let requester = Requester::of(&request)?;
        let plugin = request.into_inner().plugin;
        let what = json!({ "plugin": plugin });
        let view = requester
            .change(what, one(&self.shared, &requester, AdminRequest::RemovePlugin { plugin }))
            .await?;
        Ok(Response::new(v1::RemovePluginReply { plugin: Some(self.to_proto(&view)) }))
    }
}

//! Serves modules and the inputs of failed calls, in chunks.

use crate::cluster::access::Requester;
use crate::services::messages::problem::{self, node_stopping};
use crate::services::shared::Shared;
use bytes::Bytes;
use merganser_core::model::catalog::Right;
use merganser_core::model::storage_key;
use merganser_core::protocol::admin::AdminRequest;
use merganser_plugin_host::{PluginHash, find_embedded};
use merganser_proto::v1::{DownloadPluginRequest, FileChunk, GetPluginInputRequest};
use tonic::{Code, Status};

const CHUNK_BYTES: usize = 2 << 20;

pub(super) fn input(
    shared: &Shared,
    requester: &Requester,
    request: &GetPluginInputRequest,
) -> Result<FileChunk, Status> {
    let input = shared.host.failed_input(&request.id).ok_or_else(|| {
        let message = "no input has this id; a node keeps only those of its own most recent failed calls";
        problem::status(problem::new(Code::NotFound, message.into(), None))
    })?;
    requester.must(Right::Read, &input.keyspace)?;
    chunk(&input.file, request.offset)
}

pub(super) async fn module(
    shared: &Shared,
    requester: &Requester,
    request: DownloadPluginRequest,
) -> Result<FileChunk, Status> {
    let view = super::one(shared, requester, AdminRequest::GetPlugin { plugin: request.plugin }).await?;
    if !view.keyspaces.iter().chain(&view.former_keyspaces).any(|name| requester.has(Right::Read, name)) {
        requester.must(Right::Publish, "")?;
    }
    let (hash, db) = (view.entry.hash, shared.db.clone());
    if let Some(plugin) = find_embedded(PluginHash(hash.0)) {
        return chunk(plugin.wasm, request.offset);
    }
    let read = tokio::task::spawn_blocking(move || db.get(&storage_key::module(hash)));
    let why = match read.await.map_err(|_| node_stopping())? {
        Ok(Some(record)) => return chunk(&record.body, request.offset),
        Ok(None) => "has not received the module yet".into(),
        Err(error) => format!("cannot read the module: {error}"),
    };
    Err(problem::status(problem::new(Code::Unavailable, format!("this node {why}; try another node"), None)))
}

fn chunk(file: &[u8], offset: u64) -> Result<FileChunk, Status> {
    let rest = usize::try_from(offset).ok().and_then(|offset| file.get(offset..));
    let rest =
        rest.ok_or_else(|| problem::invalid("offset", format!("exceeds the size of {} bytes", file.len())))?;
    Ok(FileChunk {
        chunk: Bytes::copy_from_slice(&rest[..rest.len().min(CHUNK_BYTES)]),
        size_bytes: file.len() as u64,
    })
}

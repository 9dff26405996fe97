//! The routes of the Keyspaces, Plugins and Cluster services.

use super::keys::KEYSPACE;
use super::params::{Kind, Param, Place};
use super::{Call, grpc_request, json};
use crate::grpc::Services;
use bytes::Bytes;
use hyper::{Response, StatusCode};
use merganser_proto::v1::cluster_server::Cluster as _;
use merganser_proto::v1::keyspaces_server::Keyspaces;
use merganser_proto::v1::plugins_client::PluginsClient;
use merganser_proto::v1::plugins_server::{Plugins as _, PluginsServer};
use merganser_proto::v1::{self, upload_request::Part};
use std::sync::Arc;
use tonic::Status;

/// Bytes of a module in one message of an upload.
const CHUNK_BYTES: usize = 256 << 10;

pub(super) const DROPPED: &Param = &Param {
    name: "dropped",
    place: Place::Query,
    kind: Kind::Flag,
    about: "Lists the dropped keyspaces that can still be restored, instead of the active ones.",
};
/// Required, because a client that resolves `..` in an unescaped key can turn the delete of a key into this
/// request.
pub(super) const KEEP: &Param = &Param {
    name: "keep_ms",
    place: Place::Required,
    kind: Kind::I64,
    about: "It says how long the keyspace can be restored, at most one year. 0 deletes its keys immediately.",
};
pub(super) const PLUGIN: &Param = &Param {
    name: "plugin",
    place: Place::Path,
    kind: Kind::Text,
    about: "A name, a hash or a hash prefix.",
};
pub(super) const NAME: &Param = &Param {
    name: "name",
    place: Place::Query,
    kind: Kind::Text,
    about: "The plugin's name. The default is the name that the module declares.",
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    ListKeyspaces,
    GetKeyspace,
    CreateKeyspace,
    UpdateKeyspace,
    DropKeyspace,
    RestoreKeyspace,
    TruncateKeyspace,
    ListPlugins,
    UploadPlugin,
    GetPlugin,
    RemovePlugin,
    Status,
}

pub(super) async fn run(action: Action, services: &Services, call: Call) -> Result<Response<Bytes>, Status> {
    let Services { keyspaces, plugins, cluster, .. } = services;
    let Call { head, args, body } = call;
    let (name, plugin) = (args.text(KEYSPACE), args.text(PLUGIN));
    let keyspace = |reply: tonic::Response<v1::KeyspaceReply>| {
        json::response("Keyspace", &reply.into_inner().keyspace.unwrap_or_default())
    };
    let created = |mut response: Response<Bytes>| {
        *response.status_mut() = StatusCode::CREATED;
        response
    };
    Ok(match action {
        Action::ListKeyspaces => {
            let request = v1::ListKeyspacesRequest { dropped: args.flag(DROPPED) };
            json::response("ListKeyspacesReply", keyspaces.list(grpc_request(head, request)).await?.get_ref())
        }
        Action::GetKeyspace => {
            keyspace(keyspaces.get(grpc_request(head, v1::GetKeyspaceRequest { name })).await?)
        }
        Action::CreateKeyspace => {
            let (request, _) = json::read_settings("CreateKeyspaceRequest", &body)?;
            let request = v1::CreateKeyspaceRequest { name, ..request };
            created(keyspace(keyspaces.create(grpc_request(head, request)).await?))
        }
        Action::UpdateKeyspace => {
            let (request, reset) = json::read_settings("UpdateKeyspaceRequest", &body)?;
            let request = v1::UpdateKeyspaceRequest { name, reset, ..request };
            keyspace(keyspaces.update(grpc_request(head, request)).await?)
        }
        Action::DropKeyspace => {
            let request = v1::DropKeyspaceRequest { name, keep_ms: args.number(KEEP).unwrap_or_default() };
            keyspace(Keyspaces::drop(&**keyspaces, grpc_request(head, request)).await?)
        }
        Action::RestoreKeyspace => {
            keyspace(keyspaces.restore(grpc_request(head, v1::RestoreKeyspaceRequest { name })).await?)
        }
        Action::TruncateKeyspace => {
            keyspace(keyspaces.truncate(grpc_request(head, v1::TruncateKeyspaceRequest { name })).await?)
        }
        Action::ListPlugins => {
            let reply = plugins.list(grpc_request(head, v1::ListPluginsRequest {})).await?;
            json::response("ListPluginsReply", reply.get_ref())
        }
        Action::UploadPlugin => {
            let header = v1::UploadHeader { name: args.text(NAME), size_bytes: body.len() as u64 };
            let chunks = body.chunks(CHUNK_BYTES).map(|chunk| Part::Chunk(body.slice_ref(chunk)));
            let parts = std::iter::once(Part::Header(header)).chain(chunks);
            let parts: Vec<_> = parts.map(|part| v1::UploadRequest { part: Some(part) }).collect();
            let mut request = tonic::Request::new(tokio_stream::iter(parts));
            *request.extensions_mut() = head.extensions;
            // The service takes an encoded stream, which this client produces without a connection.
            let mut client = PluginsClient::new(PluginsServer::from_arc(Arc::clone(plugins)));
            created(json::response("UploadReply", client.upload(request).await?.get_ref()))
        }
        Action::GetPlugin => {
            let reply = plugins.get(grpc_request(head, v1::GetPluginRequest { plugin })).await?;
            json::response("Plugin", &reply.into_inner().plugin.unwrap_or_default())
        }
        Action::RemovePlugin => {
            let reply = plugins.remove(grpc_request(head, v1::RemovePluginRequest { plugin })).await?;
            json::response("Plugin", &reply.into_inner().plugin.unwrap_or_default())
        }
        Action::Status => json::response(
            "StatusReply",
            cluster.status(grpc_request(head, v1::StatusRequest {})).await?.get_ref(),
        ),
    })
}

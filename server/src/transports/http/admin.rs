//! The routes of the Keyspaces, Plugins, Principals and Cluster services.

use super::keys::KEYSPACE;
use super::params::{Kind, Param, Place, query};
use super::{Api, Call, browser, json, response, service_request};
use crate::services::all::Services;
use crate::services::monitoring::exposition;
use bytes::Bytes;
use futures::StreamExt as _;
use hyper::{Response, StatusCode};
use merganser_proto::v1::cluster_server::Cluster as _;
use merganser_proto::v1::keyspaces_server::Keyspaces;
use merganser_proto::v1::plugins_server::Plugins as _;
use merganser_proto::v1::principals_server::Principals as _;
use merganser_proto::v1::{self, upload_request::Part};
use tonic::Status;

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
pub(super) const FORCE: &Param = &Param {
    name: "force",
    place: Place::Query,
    kind: Kind::Flag,
    about: "Proceeds although unreachable members could still acknowledge writes, which are then lost.",
};
pub(super) const FORCE_LATTICE_CHANGE: &Param = &Param {
    name: "force_lattice_change",
    place: Place::Query,
    kind: Kind::Flag,
    about: "Returns to a lattice module although it cannot read all stored states.",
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
pub(super) const INPUT: &Param =
    &Param { name: "input", place: Place::Path, kind: Kind::Text, about: "The `input_id` of a failure." };
pub(super) const IF_REVISION: &Param =
    &query("if_revision", Kind::Text, "Fails with 409 unless the keyspace has this `revision`.");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    ListKeyspaces,
    GetKeyspace,
    CreateKeyspace,
    UpdateKeyspace,
    DropKeyspace,
    RestoreKeyspace,
    TruncateKeyspace,
    RollbackKeyspace,
    ListPlugins,
    UploadPlugin,
    GetPlugin,
    RemovePlugin,
    PluginLogs,
    PluginStats,
    PluginInput,
    Status,
    Hints,
    Repair,
    Metrics,
    WhoAmI,
}

pub(super) async fn run(action: Action, api: &Api, call: Call) -> Result<Response<Bytes>, Status> {
    let Services { keyspaces, plugins, cluster, principals, .. } = &api.services;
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
            let request = v1::ListKeyspacesRequest { dropped: args.flag(DROPPED), restoring: false };
            json::response(
                "ListKeyspacesReply",
                keyspaces.list(service_request(head, request)).await?.get_ref(),
            )
        }
        Action::GetKeyspace => {
            keyspace(keyspaces.get(service_request(head, v1::GetKeyspaceRequest { name })).await?)
        }
        Action::CreateKeyspace => {
            let (request, _) = json::read("CreateKeyspaceRequest", &body)?;
            let request = v1::CreateKeyspaceRequest { name, ..request };
            created(keyspace(keyspaces.create(service_request(head, request)).await?))
        }
        Action::UpdateKeyspace => {
            let (request, reset) = json::read("UpdateKeyspaceRequest", &body)?;
            let request = v1::UpdateKeyspaceRequest { name, reset, ..request };
            keyspace(keyspaces.update(service_request(head, request)).await?)
        }
        Action::DropKeyspace => {
            let keep_ms = args.number(KEEP).unwrap_or_default();
            let request = v1::DropKeyspaceRequest { name, keep_ms, force: args.flag(FORCE) };
            keyspace(Keyspaces::drop(&**keyspaces, service_request(head, request)).await?)
        }
        Action::RestoreKeyspace => {
            keyspace(keyspaces.restore(service_request(head, v1::RestoreKeyspaceRequest { name })).await?)
        }
        Action::TruncateKeyspace => {
            let request = v1::TruncateKeyspaceRequest { name, force: args.flag(FORCE) };
            keyspace(keyspaces.truncate(service_request(head, request)).await?)
        }
        Action::RollbackKeyspace => {
            let request = v1::UpdateKeyspaceRequest {
                name,
                if_revision: args.text(IF_REVISION),
                force_lattice_change: args.flag(FORCE_LATTICE_CHANGE),
                rollback: true,
                ..Default::default()
            };
            keyspace(keyspaces.update(service_request(head, request)).await?)
        }
        Action::ListPlugins => {
            let reply = plugins.list(service_request(head, v1::ListPluginsRequest {})).await?;
            json::response("ListPluginsReply", reply.get_ref())
        }
        Action::UploadPlugin => {
            let header = v1::UploadHeader { name: args.text(NAME), size_bytes: body.len() as u64 };
            let parts = [Part::Header(header), Part::Chunk(body)]
                .map(|part| Ok(v1::UploadRequest { part: Some(part) }));
            let request = service_request(head, futures::stream::iter(parts).boxed());
            created(json::response("UploadReply", plugins.upload_parts(request).await?.get_ref()))
        }
        Action::GetPlugin => {
            let reply = plugins.get(service_request(head, v1::GetPluginRequest { plugin })).await?;
            json::response("Plugin", &reply.into_inner().plugin.unwrap_or_default())
        }
        Action::RemovePlugin => {
            let reply = plugins.remove(service_request(head, v1::RemovePluginRequest { plugin })).await?;
            json::response("Plugin", &reply.into_inner().plugin.unwrap_or_default())
        }
        Action::PluginLogs => {
            let reply = plugins.logs(service_request(head, v1::PluginLogsRequest { plugin })).await?;
            json::response("PluginLogsReply", reply.get_ref())
        }
        Action::PluginStats => {
            let reply = plugins.stats(service_request(head, v1::PluginStatsRequest {})).await?;
            json::response("PluginStatsReply", reply.get_ref())
        }
        Action::PluginInput => {
            let mut file = Vec::new();
            loop {
                let request = v1::GetPluginInputRequest { id: args.text(INPUT), offset: file.len() as u64 };
                let reply = plugins.get_input(service_request(head.clone(), request)).await?.into_inner();
                file.extend_from_slice(&reply.chunk);
                if reply.chunk.is_empty() || file.len() as u64 >= reply.size_bytes {
                    break response(browser::BINARY, file);
                }
            }
        }
        Action::Hints => json::response(
            "HintsReply",
            cluster.hints(service_request(head, v1::HintsRequest {})).await?.get_ref(),
        ),
        Action::Repair => json::response(
            "RepairReply",
            cluster.repair(service_request(head, v1::RepairRequest {})).await?.get_ref(),
        ),
        Action::Metrics => response(exposition::CONTENT_TYPE, api.monitoring.render_metrics().await?),
        Action::WhoAmI => json::response(
            "WhoAmIReply",
            principals.who_am_i(service_request(head, v1::WhoAmIRequest {})).await?.get_ref(),
        ),
        Action::Status => json::response(
            "StatusReply",
            cluster.status(service_request(head, v1::StatusRequest {})).await?.get_ref(),
        ),
    })
}

//! Admin requests and replies for keyspaces, plugins, users (principals) and cluster membership.
//!
//! The gRPC layer converts to and from these types. The status of sockets and disks is not here, because the
//! server tracks it itself.

use crate::base::id::NodeId;
use crate::base::ring::{Datacenter, ReplicationFactor};
use crate::model::catalog::{
    AccessToken, Change, Dropped, Grant, KeyspaceEntry, PluginEntry, Principal, Protocol, Revision, Settings,
};
use crate::model::layout::{ChangeId, Edit, Forecast, Head, Layout, LostShares, PlanDigest};
use crate::model::plugin::LawCheck;
use bytes::Bytes;
use std::collections::BTreeSet;

/// A request from an operator.
#[derive(Clone, Debug)]
pub enum AdminRequest {
    /// Creates a keyspace.
    CreateKeyspace {
        /// The keyspace name: 1 to 64 characters of `a-z 0-9 - _ .`.
        name: String,
        /// The initial settings.
        settings: Settings,
        /// Whether to attach a plugin that failed its law check.
        allow_unlawful_plugin: bool,
    },
    /// Changes a keyspace's settings. Changing the policy starts a new epoch.
    UpdateKeyspace {
        /// The keyspace name.
        name: String,
        /// The settings to change.
        change: Change,
        /// The expected current revision. `None` means the revision that this node has now.
        if_revision: Option<Revision>,
    },
    /// Drops a keyspace. Reads and writes stop, and every node deletes the keys later.
    DropKeyspace {
        /// The keyspace name.
        name: String,
        /// How long the keyspace can be restored; at most one year.
        keep_ms: u64,
        /// Whether to proceed although unreachable members could still acknowledge writes.
        force: bool,
    },
    /// Restores a dropped keyspace with its data.
    RestoreKeyspace {
        /// The keyspace name.
        name: String,
    },
    /// Permanently deletes all keys of a keyspace, but keeps the keyspace.
    TruncateKeyspace {
        /// The keyspace name.
        name: String,
        /// Whether to proceed although unreachable members could still acknowledge writes.
        force: bool,
    },
    /// Lists the dropped keyspaces that can still be restored.
    ListDropped,
    /// Returns one keyspace.
    GetKeyspace {
        /// The keyspace name.
        name: String,
    },
    /// Lists all keyspaces.
    ListKeyspaces,
    /// Uploads a complete Wasm module within the size limit. The module is compiled before it is accepted.
    UploadPlugin {
        /// The plugin name. If empty, the name that the module declares is used.
        name: String,
        /// The Wasm module.
        module: Bytes,
        /// The result of checking the module against the plugin laws.
        law_check: Option<LawCheck>,
    },
    /// Returns one plugin.
    GetPlugin {
        /// The plugin's name, hex hash or hash prefix.
        plugin: String,
    },
    /// Lists all plugins.
    ListPlugins,
    /// Removes one name of a plugin or, given a hash, all of its names.
    RemovePlugin {
        /// The plugin's name or hash.
        plugin: String,
    },
    /// Adds, changes or removes a user.
    ChangePrincipal {
        /// The user name.
        name: String,
        /// The change to make.
        change: PrincipalChange,
    },
    /// Lists all users.
    ListPrincipals,
    /// Finalizes an upgrade. Nodes may then store data in formats that earlier releases cannot read, so no
    /// node can be downgraded.
    Finalize,
    /// Starts a new generation of the metadata log after a majority of its voters is lost.
    Recover {
        /// The names of the members whose disks are permanently lost.
        lost: Vec<String>,
    },
    /// Determines the final outcome of an uncertain change.
    GetOutcome {
        /// The id from [`AdminProblem::Uncertain`].
        change: ChangeId,
    },
    /// Rotates the key that signs context tokens.
    RenewContextKey {
        /// Whether to reject tokens signed with the former key. Clients that hold one must read again.
        forget_former: bool,
    },
    /// Adds a member that stores no data until a membership change assigns it some.
    Invite(Invitation),
    /// Shows what the edits would do, without changing anything. With no edits, previews adding all
    /// candidates.
    Preview(Vec<Edit>, When),
    /// Shows what [`AdminRequest::Recover`] would lose, without changing anything.
    PreviewRecovery {
        /// The names of the members whose disks are permanently lost.
        lost: Vec<String>,
    },
    /// Starts a previewed change, provided that the membership has not changed since the preview.
    Commit {
        /// The previewed edits.
        edits: Vec<Edit>,
        /// The digest that the preview returned.
        digest: PlanDigest,
        /// The start time that was previewed.
        when: When,
    },
    /// Pauses, resumes or aborts the membership change in progress, or clears the queue.
    Control(ChangeControl),
}

/// A node that is invited to join the cluster.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// The node name: 1 to 64 characters of `a-z 0-9 - _ .`.
    pub name: String,
    /// The node's datacenter. `None` means the cluster's only one, or the default one of several.
    pub datacenter: Option<Datacenter>,
    /// The node's zone; may be empty.
    pub zone: String,
    /// The address that clients connect to.
    pub client_address: String,
    /// The address that other members connect to.
    pub peer_address: String,
}

/// When a membership change starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// Start immediately, or fail.
    Now,
    /// Start after the pending changes, or immediately if there are none.
    Queued,
}

/// An operator command for the membership change in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeControl {
    /// Pauses data transfer.
    Pause,
    /// Resumes data transfer.
    Resume,
    /// Rolls the change back and discards the queued changes.
    Abort,
    /// Discards the queued changes. The current change continues.
    ClearQueue,
}

/// The predicted effect of membership edits.
#[derive(Clone, Debug, PartialEq)]
pub struct Preview {
    /// The digest to pass to [`AdminRequest::Commit`].
    pub digest: PlanDigest,
    /// The complete, explicit list of edits.
    pub edits: Vec<Edit>,
    /// Descriptions of the changes that run first. The remaining fields assume that they have finished.
    pub behind: Vec<String>,
    /// The layout once the change has started.
    pub layout: Layout,
    /// The keyspaces whose replication factor changes.
    pub keyspaces: Vec<CopiesChange>,
    /// The forecast for the keyspaces with the highest replication factor, among those that the change affects.
    pub forecast: Forecast,
    /// The keyspaces whose replication factor would exceed the number of members that store data, each with
    /// that factor.
    pub under_replicated: Vec<(String, u32)>,
    /// The members that the edits declare lost.
    pub lost: Vec<NodeId>,
    /// The keyspaces that lost disks put at risk.
    pub risks: Vec<KeyspaceRisk>,
    /// What the edits do to the change in progress, if there is one.
    pub running_change: Option<ChangeEffect>,
    /// Descriptions of the queued changes that would never begin.
    pub dropped: Vec<String>,
    /// Unreachable members that the change would wait for.
    pub away: Vec<NodeId>,
}

/// How lost disks affect one keyspace.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyspaceRisk {
    /// The keyspace's name.
    pub keyspace: String,
    /// The shares of its keys that have, or will have, no replica.
    pub shares: LostShares,
    /// Whether the members that are declared lost could have acknowledged writes without any other.
    pub has_unsent_writes: bool,
}

/// What edits do to the change in progress, because members are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeEffect {
    /// It is aborted, because the old replicas serve more keys.
    Aborted,
    /// Its abort is undone, because the new replicas serve more keys.
    Resumed,
    /// It ends, and the new change does what is left of it.
    Replaced,
    /// It goes on without the lost members.
    Continued,
}

/// How a change affects the replication of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiesChange {
    /// The keyspace's name.
    pub keyspace: String,
    /// Its replication factor before the change.
    pub before: ReplicationFactor,
    /// Its replication factor afterwards.
    pub after: ReplicationFactor,
    /// Its R afterwards.
    pub r: u32,
    /// Its W afterwards.
    pub w: u32,
}

/// A change to a user.
#[derive(Clone, Debug)]
pub enum PrincipalChange {
    /// Creates the user.
    Add {
        /// The user's permissions.
        grants: BTreeSet<Grant>,
        /// The user's access token. `None` if the user authenticates with a certificate.
        token: Option<AccessToken>,
        /// If the cluster had no users at the time of the request, the access token of the first operator,
        /// who is created along with this user.
        first_operator: Option<AccessToken>,
    },
    /// Changes the user's permissions.
    Set {
        /// The permissions to add.
        grant: BTreeSet<Grant>,
        /// The permissions to remove.
        revoke: BTreeSet<Grant>,
    },
    /// Replaces the user's access token.
    Renew {
        /// The new access token.
        token: AccessToken,
        /// The latest time at which the former token expires, in milliseconds since the Unix epoch. `None`
        /// expires it immediately.
        former_until_ms: Option<u64>,
    },
    /// Removes the user.
    Remove,
}

/// The reply to an [`AdminRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum AdminReply {
    /// The requested keyspaces.
    Keyspaces(Vec<KeyspaceView>),
    /// Dropped keyspaces that can be restored.
    Dropped(Vec<Dropped>),
    /// The requested plugins.
    Plugins(Vec<PluginView>),
    /// The requested users, or the users after a change.
    Principals(PrincipalsView),
    /// The cluster-wide settings after a change.
    ClusterSettings(ClusterSettingsView),
    /// The metadata log after a recovery.
    MetadataLog(MetadataLogView),
    /// The layout after a membership change.
    Layout(Box<Layout>),
    /// The predicted effect of membership edits.
    Preview(Box<Preview>),
    /// The final outcome of an uncertain change.
    Outcome {
        /// Whether the change took effect. If false, it never will.
        holds: bool,
    },
    /// The request failed.
    Failed(AdminProblem),
}

/// One node's view of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataLogView {
    /// The latest version of the metadata.
    pub head: Head,
    /// The voters. A majority of them chooses the next version.
    pub voters: Vec<NodeId>,
    /// Voters whose current disk is not listed in the metadata. Their votes do not count yet.
    pub unlisted: Vec<NodeId>,
    /// Members that have different metadata for the same version.
    pub forked: Vec<NodeId>,
}

/// A keyspace and the nodes that are ready to serve it.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyspaceView {
    /// The keyspace's catalog entry.
    pub entry: KeyspaceEntry,
    /// Nodes that know the keyspace and have compiled its plugin.
    pub ready: Vec<NodeId>,
    /// Nodes that have not reported readiness yet.
    pub waiting: Vec<NodeId>,
}

/// A plugin and the nodes that are ready to run it.
#[derive(Clone, Debug, PartialEq)]
pub struct PluginView {
    /// The plugin's catalog entry.
    pub entry: PluginEntry,
    /// Keyspaces whose policy refers to it.
    pub keyspaces: Vec<String>,
    /// Keyspaces whose policy recently referred to the plugin. It is retained for them.
    pub former_keyspaces: Vec<String>,
    /// Nodes that have compiled the plugin.
    pub ready: Vec<NodeId>,
    /// Nodes that have not reported readiness yet.
    pub waiting: Vec<NodeId>,
}

/// The users, and the nodes that have this version of them.
#[derive(Clone, Debug, PartialEq)]
pub struct PrincipalsView {
    /// All users. If there are none, the cluster is open to everyone.
    pub principals: Vec<Principal>,
    /// Nodes that authorize requests with the same catalog as this node.
    pub ready: Vec<NodeId>,
    /// Nodes that may still use an earlier catalog.
    pub waiting: Vec<NodeId>,
}

/// Cluster-wide settings, and the nodes that have them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettingsView {
    /// The protocol version that the cluster was finalized at.
    pub protocol: Protocol,
    /// The ids of the keys that verify context tokens, newest first. Key 0 is derived from the cluster
    /// secret.
    pub context_keys: Vec<u32>,
    /// Nodes that have these settings.
    pub ready: Vec<NodeId>,
    /// Nodes that may not have them yet. While there are any, context tokens are signed with the former key.
    pub waiting: Vec<NodeId>,
}

/// Why an admin request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminProblem {
    /// The name is taken.
    #[error("{what} {name:?} already exists")]
    AlreadyExists {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// The name that is taken.
        name: String,
    },
    /// The named object does not exist. The client matches on the start of this message.
    #[error("there is no {what} {name:?}; list the existing ones to check the name")]
    NotFound {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// The name that was not found.
        name: String,
    },
    /// An argument or setting is invalid.
    #[error("{field}: {reason}")]
    InvalidArgument {
        /// The invalid field.
        field: &'static str,
        /// Why it is invalid.
        reason: String,
    },
    /// The request was admitted without authentication because the cluster had no users, but it has some now.
    /// Nothing was changed.
    #[error("this cluster now requires authentication; retry with an access token or a certificate")]
    Unverified,
    /// The request is not allowed, for example because the object is in use or built in.
    #[error("{0}")]
    Refused(String),
    /// A concurrent change took effect first. Nothing was changed.
    #[error("{what} {name:?} was changed concurrently; review its current state before retrying")]
    Conflict {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// The object's name.
        name: String,
        /// The current revision, or `None` if a change is in progress.
        revision: Option<Revision>,
    },
    /// Too few voters were available. Nothing was changed.
    #[error(
        "no majority: {needed} voters must agree, but only {reachable} can; nothing was changed. \
         Start the other voters; if they are permanently lost, see `merganser cluster recover --help`"
    )]
    NoMajority {
        /// The number of voters that agreed or could have.
        reachable: u32,
        /// The number required: a majority, or all voters for a cluster's first change.
        needed: u32,
    },
    /// The change was proposed, but too few voters replied to know whether it took effect.
    #[error(
        "the change may or may not have taken effect; run `merganser cluster outcome {change}` once \
         a majority of voters is reachable"
    )]
    Uncertain {
        /// The id to pass to [`AdminRequest::GetOutcome`].
        change: ChangeId,
    },
    /// A drop or truncation was chosen, but members that can acknowledge writes by themselves have not stored it.
    #[error(
        "the keyspace's keys are being deleted, but {members} did not confirm that; writes that they acknowledge \
         before they learn of it will be deleted too"
    )]
    Unconfirmed {
        /// The change.
        change: ChangeId,
        /// The names of those members.
        members: String,
    },
    /// A cluster-wide limit has been reached.
    #[error("{what}: the limit is {limit}; {}", what_to_remove(unused))]
    LimitReached {
        /// What is limited.
        what: &'static str,
        /// The limit.
        limit: u64,
        /// Some objects that no keyspace needs, oldest first, named in the form that a removal accepts.
        unused: Vec<String>,
    },
}

fn what_to_remove(unused: &[String]) -> String {
    match unused {
        [] => "remove unused ones".into(),
        unused => format!("unused: {}", unused.join(", ")),
    }
}

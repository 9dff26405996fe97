//! What operators ask and are told: keyspaces, plugins, principals, the node's own view.
//!
//! In: typed requests from the gRPC shell. Out: typed replies. Absent: status of sockets and
//! disks, which the shell knows itself.

use crate::catalog::{
    Change, Dropped, Grant, KeyspaceEntry, PluginEntry, Principal, Protocol, Revision, Settings, Token,
};
use crate::id::NodeId;
use crate::layout::{ChangeId, Edit, Forecast, Head, Layout, PlanDigest};
use bytes::Bytes;
use std::collections::BTreeSet;

/// What an operator asks.
#[derive(Clone, Debug)]
pub enum AdminRequest {
    /// A new keyspace.
    CreateKeyspace {
        /// 1 to 64 of `a-z 0-9 - _ .`.
        name: String,
        /// With its settings.
        settings: Settings,
    },
    /// Other settings; a changed policy begins a new epoch.
    UpdateKeyspace {
        /// Which.
        name: String,
        /// What of its settings.
        change: Change,
        /// The revision that the change was made for. None: the one that this node knows now.
        if_revision: Option<Revision>,
    },
    /// Nobody reads or writes it any more; its keys go later, on every node.
    DropKeyspace {
        /// Which.
        name: String,
        /// So long it can be restored; a year at most.
        keep_ms: u64,
    },
    /// A dropped keyspace comes back as it was.
    RestoreKeyspace {
        /// Which.
        name: String,
    },
    /// All keys of a keyspace go, and it stays. They cannot be restored.
    TruncateKeyspace {
        /// Which.
        name: String,
    },
    /// Keyspaces that were dropped and can be restored.
    ListDropped,
    /// One keyspace.
    GetKeyspace {
        /// Which.
        name: String,
    },
    /// All keyspaces.
    ListKeyspaces,
    /// A module, whole and within its size limit; compiled before it is accepted.
    UploadPlugin {
        /// Empty: the module's own name.
        name: String,
        /// The module.
        module: Bytes,
    },
    /// One plugin, by name, hash in hex, or the beginning of a hash.
    GetPlugin {
        /// Which.
        plugin: String,
    },
    /// All plugins.
    ListPlugins,
    /// Forget a name, or by hash all names of a plugin.
    RemovePlugin {
        /// Which.
        plugin: String,
    },
    /// A new principal, or another one than before.
    ChangePrincipal {
        /// Which.
        name: String,
        /// How.
        change: PrincipalChange,
    },
    /// All principals.
    ListPrincipals,
    /// No node will go back to an earlier release: what is kept may be in words that it does not read.
    Finalize,
    /// Begins a generation of the chain without the majority of its voters.
    Recover {
        /// Names of the members whose disks never come back.
        lost: Vec<String>,
    },
    /// Says for good what became of an uncertain change.
    GetOutcome {
        /// As [`AdminProblem::Uncertain`] named it.
        change: ChangeId,
    },
    /// Seal contexts with a new key.
    RenewContextKey {
        /// What the former one sealed opens no more: whoever has it reads again.
        forget_former: bool,
    },
    /// One more member, which holds nothing until a change adds it.
    Invite(Invitation),
    /// What these edits would do; without any, what adding all candidates would. Nothing is changed.
    Preview(Vec<Edit>, When),
    /// Begins the change that was previewed, if the members are still as they were.
    Commit {
        /// As they were previewed.
        edits: Vec<Edit>,
        /// As the preview has named them.
        digest: PlanDigest,
        /// As it was previewed.
        when: When,
    },
    /// Steers the change under way.
    Steer(Steer),
}

/// Who may become a member.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// 1 to 64 of `a-z 0-9 - _ .`.
    pub name: String,
    /// Where it stands; may be empty.
    pub zone: String,
    /// Where clients find it.
    pub client_address: String,
    /// Where members find it.
    pub peer_address: String,
}

/// When a change of members is to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// At once, or not at all.
    Now,
    /// After the changes that are pending; at once if there is none (E34).
    InTurn,
}

/// What an operator wants of a change under way (E32).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steer {
    /// Nothing is copied for now.
    Pause,
    /// It goes on.
    Resume,
    /// It leads back to where it began, and no change that waits begins.
    Abort,
    /// It goes on, and no change that waits begins.
    ClearQueue,
}

/// What some edits would do (E46).
#[derive(Clone, Debug, PartialEq)]
pub struct Preview {
    /// For [`AdminRequest::Commit`].
    pub digest: PlanDigest,
    /// All of them, spelled out.
    pub edits: Vec<Edit>,
    /// The changes that come first, in words. All that follows is as of their end.
    pub behind: Vec<String>,
    /// The layout in which the change has begun.
    pub layout: Layout,
    /// For the keyspaces with the most copies.
    pub forecast: Forecast,
    /// Keyspaces that want more copies than there would be members with keys, and how many they want.
    pub thin: Vec<(String, u32)>,
    /// Of the keyspaces with the fewest copies, the part of which every copy is on a lost disk.
    pub lost_share: f64,
    /// Members that cannot be reached now, and would be waited for.
    pub away: Vec<NodeId>,
}

/// What an operator wants of a principal.
#[derive(Clone, Debug)]
pub enum PrincipalChange {
    /// That there is one.
    Add {
        /// What he may do.
        grants: BTreeSet<Grant>,
        /// None: he shows a certificate.
        token: Option<Token>,
        /// Where nobody was a principal when this was asked: the token of the operator who comes with him.
        first_operator: Option<Token>,
    },
    /// Other rights.
    Set {
        /// Rights that he gets,
        grant: BTreeSet<Grant>,
        /// and those that he loses.
        revoke: BTreeSet<Grant>,
    },
    /// Another token.
    Renew {
        /// The new one.
        token: Token,
        /// The one before ends then at the latest, in milliseconds since 1970. None: at once.
        former_until_ms: Option<u64>,
    },
    /// That there is none.
    Remove,
}

/// What an operator is told.
#[derive(Clone, Debug, PartialEq)]
pub enum AdminReply {
    /// Keyspaces asked for.
    Keyspaces(Vec<KeyspaceView>),
    /// Dropped keyspaces that can be restored.
    Dropped(Vec<Dropped>),
    /// Plugins asked for.
    Plugins(Vec<PluginView>),
    /// Principals asked for, or as they are after a change.
    Principals(PrincipalsView),
    /// What holds for the cluster as a whole after a change.
    Basics(BasicsView),
    /// The chain after a recovery.
    Chain(ChainView),
    /// The members after a change of them.
    Layout(Box<Layout>),
    /// What some edits would do.
    Preview(Box<Preview>),
    /// What became of an uncertain change.
    Outcome {
        /// False: the change never will.
        holds: bool,
    },
    /// Nothing was done.
    Failed(AdminProblem),
}

/// The chain of documents, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainView {
    /// The latest document.
    pub head: Head,
    /// A majority of them chooses the next one.
    pub voters: Vec<NodeId>,
    /// Voters whose present disk the document does not list. Their votes do not count yet.
    pub unlisted: Vec<NodeId>,
    /// Members that have another document of one version.
    pub forked: Vec<NodeId>,
}

/// A keyspace and who is ready for it.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyspaceView {
    /// As in the catalog.
    pub entry: KeyspaceEntry,
    /// Nodes that know it and hold its plugin, compiled.
    pub ready: Vec<NodeId>,
    /// Nodes that have not said so yet.
    pub waiting: Vec<NodeId>,
}

/// A plugin and who is ready for it.
#[derive(Clone, Debug, PartialEq)]
pub struct PluginView {
    /// As in the catalog.
    pub entry: PluginEntry,
    /// Keyspaces whose policy refers to it.
    pub keyspaces: Vec<String>,
    /// Keyspaces whose policy referred to it lately: it is kept for them.
    pub former_keyspaces: Vec<String>,
    /// Nodes that hold it, compiled.
    pub ready: Vec<NodeId>,
    /// Nodes that have not said so yet.
    pub waiting: Vec<NodeId>,
}

/// Principals, and who knows them as they are here.
#[derive(Clone, Debug, PartialEq)]
pub struct PrincipalsView {
    /// All of them. None: the cluster is open.
    pub principals: Vec<Principal>,
    /// Nodes that judge by the same catalog.
    pub ready: Vec<NodeId>,
    /// Nodes that may still judge by an earlier one.
    pub waiting: Vec<NodeId>,
}

/// What holds for the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasicsView {
    /// The one that it was finalized for.
    pub protocol: Protocol,
    /// Ids of the keys that open contexts, the newest first; 0: it follows from the cluster's secret.
    pub context_keys: Vec<u32>,
    /// Nodes that know it.
    pub ready: Vec<NodeId>,
    /// Nodes that may not yet. While there are any, the former key seals contexts.
    pub waiting: Vec<NodeId>,
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminProblem {
    /// The name is taken.
    #[error("{what} {name:?} exists already")]
    AlreadyExists {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// Which.
        name: String,
    },
    /// No such thing.
    #[error("there is no {what} {name:?}; list those that there are")]
    NotFound {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// Which.
        name: String,
    },
    /// A setting that cannot be.
    #[error("{field}: {reason}")]
    InvalidArgument {
        /// Which.
        field: &'static str,
        /// Why.
        reason: String,
    },
    /// Whoever asked was let in because nobody had said yet who may do what; since then somebody has. Nothing was done.
    #[error("this cluster has principals now: show a token or a certificate, and ask again")]
    Unjudged,
    /// It is in use, or built in.
    #[error("{0}")]
    Refused(String),
    /// Somebody else's change came first; nothing was done.
    #[error("{what} {name:?} was changed meanwhile; look at it as it is now, and decide again")]
    Conflict {
        /// `keyspace`, `plugin` or `principal`.
        what: &'static str,
        /// Which.
        name: String,
        /// Its revision now; None: it is being changed.
        revision: Option<Revision>,
    },
    /// Too few members could agree; nothing was done.
    #[error(
        "{needed} voters must agree, and {reachable} can; nothing was changed, and keys are read and written as before. \
         Start the other voters; if they are gone for good, see `merganser cluster recover --help`"
    )]
    NoMajority {
        /// Voters that agreed, or could have.
        reachable: u32,
        /// A majority; all, for the first change of a cluster.
        needed: u32,
    },
    /// The change was offered to the voters, and too few have answered since.
    #[error(
        "the change may hold or not; `merganser cluster outcome {change}` says which, once most voters are there"
    )]
    Uncertain {
        /// For [`AdminRequest::GetOutcome`].
        change: ChangeId,
    },
    /// The cluster has as much of this as it may.
    #[error("{what}: the limit is {limit}; {}", what_to_remove(unused))]
    LimitReached {
        /// Of what.
        what: &'static str,
        /// How much there may be.
        limit: u64,
        /// Some that no keyspace needs, oldest first, as they can be named to be removed.
        unused: Vec<String>,
    },
}

fn what_to_remove(unused: &[String]) -> String {
    match unused {
        [] => "remove some that nobody uses".into(),
        unused => format!("nobody uses {}", unused.join(", ")),
    }
}

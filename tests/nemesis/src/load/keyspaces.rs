//! The keyspaces under load, which cover every policy, and their creation.

use crate::{check::Kind, options::Load};
use anyhow::{Context as _, bail};
use merganser_client::{
    Client, Error,
    proto::{Compaction, KeyspaceSettings},
};
use std::time::Duration;

/// The keyspace with leveled compaction.
const LEVELED: &str = "plain";
/// How long resolutions are logged: as long as the longest run.
const CONFLICT_LOG_MS: u64 = 7 * 86_400_000;

/// A keyspace under load.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) name: &'static str,
    pub(crate) policy: &'static str,
    pub(crate) kind: Kind,
    /// The keyspace's relative share of the load.
    pub(crate) weight: u32,
    /// The number of keys that are used throughout the run, in addition to those of each epoch.
    pub(crate) hot_keys: u32,
    /// Whether values expire after 5 to 40 seconds.
    pub(crate) expires: bool,
}

impl Space {
    pub(crate) fn is_atomic(&self) -> bool {
        self.policy == "atomic"
    }

    /// Returns whether it holds counters that are incremented by checked writes.
    pub(crate) fn is_checked(&self) -> bool {
        self.kind == Kind::Counter && matches!(self.policy, "atomic" | "siblings" | "lww" | "json-merge")
    }

    /// Returns the keyspace's weight under this kind of load.
    pub(crate) fn weight_in(&self, load: Load) -> u32 {
        match (load, self.kind) {
            (Load::Exact, Kind::Set | Kind::Counter) if !self.is_checked() => 1,
            (Load::Exact | Load::Application, _) => 0,
            (Load::Mixed, _) => self.weight,
        }
    }
}

/// The keyspaces whose histories are checked. Sets have no hot keys, which would grow without bound.
pub(crate) const SPACES: &[Space] = &[
    Space { name: "plain", policy: "siblings", kind: Kind::Causal, weight: 34, hot_keys: 8, expires: false },
    Space { name: "register", policy: "lww", kind: Kind::Lww, weight: 20, hot_keys: 8, expires: false },
    Space {
        name: "settled",
        policy: "resolver:lww",
        kind: Kind::Resolved,
        weight: 14,
        hot_keys: 4,
        expires: false,
    },
    Space {
        name: "fleeting",
        policy: "siblings",
        kind: Kind::Causal,
        weight: 10,
        hot_keys: 4,
        expires: true,
    },
    Space { name: "set", policy: "lattice:or-set", kind: Kind::Set, weight: 12, hot_keys: 0, expires: false },
    Space {
        name: "count",
        policy: "lattice:pn-counter",
        kind: Kind::Counter,
        weight: 12,
        hot_keys: 4,
        expires: false,
    },
    ATOMIC,
    Space { name: "checked-siblings", policy: "siblings", ..ATOMIC },
    Space { name: "checked-lww", policy: "lww", ..ATOMIC },
    Space { name: "checked-documents", policy: "json-merge", ..ATOMIC },
    CANARY,
];

const ATOMIC: Space =
    Space { name: "atomic", policy: "atomic", kind: Kind::Counter, weight: 8, hot_keys: 0, expires: false };

/// The keyspace of the canaries: one key per second, written once and watched at every node.
pub(crate) const CANARY: Space =
    Space { name: "canary", policy: "siblings", kind: Kind::Causal, weight: 0, hot_keys: 0, expires: false };

/// The keyspaces of `Load::Application`, whose users choose their own keys and pace.
const APPLICATION: &[Space] = &[DOCUMENTS, SETS, COUNTERS];
pub(crate) const DOCUMENTS: Space = Space {
    name: "documents",
    policy: "json-merge",
    kind: Kind::Resolved,
    weight: 0,
    hot_keys: 0,
    expires: false,
};
pub(crate) const SETS: Space = Space { name: "sets", policy: "or-set", kind: Kind::Set, ..DOCUMENTS };
pub(crate) const COUNTERS: Space =
    Space { name: "counters", policy: "pn-counter", kind: Kind::Counter, ..DOCUMENTS };

/// Returns the keyspace with this name.
pub(crate) fn find(name: &str) -> Option<&'static Space> {
    SPACES.iter().chain(APPLICATION).find(|space| space.name == name)
}

/// Creates the keyspaces of a load, and waits until all nodes are ready for them.
pub(crate) async fn create(client: &Client, load: Load) -> anyhow::Result<()> {
    let admin = client.admin();
    let spaces = if load == Load::Application { APPLICATION } else { SPACES };
    for space in spaces {
        let compaction = if space.name == LEVELED { Compaction::Leveled } else { Compaction::SizeTiered };
        let settings = KeyspaceSettings {
            n: 3,
            r: 2,
            w: 2,
            policy: space.policy.into(),
            conflict_log_ms: (space.kind == Kind::Resolved).then_some(CONFLICT_LOG_MS),
            compaction: compaction.into(),
            ..Default::default()
        };
        match admin.create_keyspace(space.name, settings).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => {}
            Err(error) => return Err(error).with_context(|| format!("failed to create `{}`", space.name)),
        }
        let mut waits = 0;
        loop {
            let prepared = admin.keyspace(space.name).await?.prepared.unwrap_or_default();
            if prepared.waiting.is_empty() {
                break;
            }
            waits += 1;
            if waits > 3_000 {
                bail!(
                    "{} are not ready for `{}` after five minutes",
                    prepared.waiting.join(", "),
                    space.name
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

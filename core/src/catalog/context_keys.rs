//! From the keys that the catalog names to the sealer of contexts.
//!
//! In: the cluster's keys, or its secret. Out: a [`Sealer`]. Absent: how a context is sealed (`version::context`); when the newest
//! key begins to seal (`keyspaces`).

use super::{Basics, ContextKey};
use crate::version::Sealer;

impl ContextKey {
    /// The one that a cluster has before it has any of its own.
    pub fn of_secret(cluster_secret: &[u8]) -> ContextKey {
        ContextKey { id: 0, secret: blake3::derive_key("merganser 2026-11 context seal v1", cluster_secret) }
    }

    /// What it keys seals with, in the cluster of this name.
    fn seal_key(&self, cluster: &str) -> [u8; 32] {
        if self.id == 0 {
            return self.secret;
        }
        let material = [&self.secret[..], cluster.as_bytes()].concat();
        blake3::derive_key("merganser 2026-12 context seal v2", &material)
    }
}

impl Sealer {
    /// With these keys, the newest first; the oldest of them seals, until all members know the newest.
    ///
    /// Panics if there is none.
    pub fn new(keys: &[ContextKey], cluster: &str) -> Sealer {
        Sealer::with_keys(keys.iter().map(|key| (key.id, key.seal_key(cluster))).collect())
    }

    /// With the keys that a catalog says, or else with the one that follows from the cluster's secret.
    pub fn of(basics: Option<&Basics>, cluster: &str, cluster_secret: &[u8]) -> Sealer {
        match basics {
            Some(basics) => Sealer::new(&basics.context_keys, cluster),
            None => Sealer::new(&[ContextKey::of_secret(cluster_secret)], cluster),
        }
    }
}

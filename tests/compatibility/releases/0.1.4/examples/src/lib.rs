//! Example programs that use Merganser, and their shared helpers.
//!
//! `cargo run -p merganser-examples --bin quickstart` starts a cluster of its own. To use the one of
//! `merganser dev` instead, set these variables first:
//!
//! ```text
//! export MERGANSER_NODE=127.0.0.1:7401 MERGANSER_TLS=merganser-data/client
//! ```
//!
//! Read them in this order: [`quickstart`], [`siblings`] (resolving a conflict in the application),
//! [`shopping_cart`] (letting the store resolve it, with a built-in CRDT and with a plugin). Each is one
//! function, which a test also runs. [`local`] starts a cluster and injects faults; you do not need it to use
//! the store. [`application`] is the code of the manual's guide for application developers.

pub mod application;
pub mod local;
pub mod quickstart;
pub mod shopping_cart;
pub mod siblings;

use merganser_client::{Admin, Error, proto::KeyspaceSettings};
use std::time::{Duration, Instant};

/// Creates a keyspace unless it already exists with this policy.
pub async fn ensure_keyspace(admin: &Admin, name: &str, policy: &str) -> Result<(), Error> {
    let settings = KeyspaceSettings { policy: policy.into(), ..Default::default() };
    admin.ensure_keyspace(name, settings).await.map(drop)
}

/// Waits until every node has compiled the keyspace's plugin. A request that needs it earlier may fail as unresolved.
pub async fn wait_for_plugin(admin: &Admin, name: &str) -> anyhow::Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(120);
    const POLL: Duration = Duration::from_millis(100);
    let began = Instant::now();
    loop {
        let waiting = admin.keyspace(name).await?.prepared.unwrap_or_default().waiting;
        if waiting.is_empty() {
            return Ok(());
        }
        anyhow::ensure!(began.elapsed() < TIMEOUT, "the nodes {waiting:?} are not ready to serve {name}");
        tokio::time::sleep(POLL).await;
    }
}

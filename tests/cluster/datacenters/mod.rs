//! Tests clusters of several datacenters, and changes of a keyspace's copies.

mod copies;
mod errors;
mod losses;
mod partition;

use merganser_client::Admin;
use merganser_examples::{ensure_keyspace, wait_for_plugin};

/// Creates a keyspace, and waits until every node has compiled its plugin. Six nodes on a busy machine take
/// longer for that than a request may wait.
pub(crate) async fn create_ready(admin: &Admin, name: &str, policy: &str) {
    ensure_keyspace(admin, name, policy).await.unwrap();
    wait_for_plugin(admin, name).await.unwrap();
}

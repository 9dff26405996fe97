//! The cluster's secret is replaced while nodes run.
//!
//! ```text
//!   each node's file   old ─▶ new, old ─▶ new       in any order of nodes, one step after the other
//! ```
//!
//! In: the file that `cluster.secret_file` names. Out: what the next handshakes prove, and take for proof. Links that are up stay up.
//! Absent: keys of contexts, which are the catalog's.

use super::link::Shared;
use crate::config::{Config, read_secret};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often the file is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A file that cannot be used leaves the secret as it was.
pub(super) async fn follow(shared: Arc<Shared>, file: PathBuf, config: Arc<Mutex<Config>>) {
    let mut told = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let path = file.clone();
        let Ok(read) = tokio::task::spawn_blocking(move || read_secret(&path)).await else { return };
        match read {
            Ok(secret) => {
                told = None;
                if shared.credentials.change_secret(&secret) {
                    let has_former = secret.each().count() > 1;
                    tracing::info!(file = %file.display(), has_former, "secret_read");
                    config.lock().cluster.secret = secret;
                }
            }
            Err(error) => {
                let error = error.to_string();
                if told.as_ref() != Some(&error) {
                    tracing::error!(error, "secret_unusable");
                    told = Some(error);
                }
            }
        }
    }
}

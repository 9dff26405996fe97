//! Lets a plugin judge a configuration before a keyspace uses it.
//!
//! Plugins have no function for this, but report a bad configuration from `validate`. The node knows no valid
//! value, so it validates an empty one with and without the configuration, and compares the answers. A rejection
//! counts only if it mentions the configuration, because a correct one, such as a schema, may also cause one.

use crate::node::resolve::dry_run;
use crate::services::messages::problem;
use bytes::Bytes;
use merganser_core::base::id::PluginHash;
use merganser_core::model::catalog::Settings;
use merganser_core::model::plugin::{KeyInfo, PluginAnswer, PluginCall};
use merganser_plugin_host::{self as host, DryRun, Host, Priority};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Code, Status};

const KEY: &str = "config-check";
const RETRY_AFTER_MS: u32 = 200;
/// How long a check waits for a module that was just uploaded through another node.
const MODULE_WAIT: Duration = Duration::from_secs(10);
const MODULE_POLL: Duration = Duration::from_millis(50);
/// Each check in progress takes a thread.
static CHECKS: Semaphore = Semaphore::const_new(32);

/// Fails if the policy's plugin rejects the configuration of these settings.
pub(super) async fn check_settings(
    host: &Arc<Host>,
    keyspace: &str,
    settings: &Settings,
) -> Result<(), Status> {
    let Some(plugin) = settings.policy.plugin().filter(|_| !settings.plugin_config.is_empty()) else {
        return Ok(());
    };
    settings.check().map_err(|(field, reason)| problem::invalid(field, reason))?;
    let permit = CHECKS.try_acquire().map_err(|_| not_now("too many configurations are being checked"))?;
    let hash = plugin.hash;
    await_module(host, hash).await?;
    let (host, keyspace, settings) = (Arc::clone(host), keyspace.to_owned(), settings.clone());
    let checked = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        check(&code(&host, hash)?, &keyspace, &settings)
    });
    checked.await.map_err(|_| Status::internal("the thread of this call failed"))?
}

/// Waits until this node has compiled a module that was uploaded.
pub(super) async fn await_module(host: &Host, hash: PluginHash) -> Result<(), Status> {
    let until = Instant::now() + MODULE_WAIT;
    let is_built_in = host::find_embedded(host::PluginHash(hash.0)).is_some();
    while !is_built_in && !host.contains(&host::PluginHash(hash.0)) {
        if Instant::now() > until {
            return Err(not_now("this node is still compiling the plugin, which must check the change"));
        }
        tokio::time::sleep(MODULE_POLL).await;
    }
    Ok(())
}

/// Like [`check_settings`], for any plugin. Blocks while it runs.
pub(super) fn check(code: &DryRun, keyspace: &str, settings: &Settings) -> Result<(), Status> {
    if settings.plugin_config.is_empty() {
        return Ok(());
    }
    let validate = |config| {
        let key =
            KeyInfo { keyspace: keyspace.into(), key: KEY.into(), config, budget: settings.plugin_budget };
        dry_run::call_candidate(code, PluginCall::Validate { key, value: Bytes::new() }).map_err(not_now)
    };
    let (with, without) = (validate(settings.plugin_config.clone())?.answer, validate(Bytes::new())?.answer);
    match &with {
        PluginAnswer::Rejected { message, .. }
            if with != without && message.to_lowercase().contains("config") =>
        {
            Err(problem::invalid("plugin_config", message))
        }
        PluginAnswer::Broke(reason) if !matches!(without, PluginAnswer::Broke(_)) => {
            Err(problem::invalid("plugin_config", format!("makes the plugin fail: {reason}")))
        }
        PluginAnswer::Failed(reason) => {
            Err(not_now(format!("the configuration could not be checked: {reason}")))
        }
        _ => Ok(()),
    }
}

/// Returns the code of a plugin of the cluster. A built-in one is compiled if necessary.
pub(super) fn code(host: &Arc<Host>, hash: PluginHash) -> Result<DryRun, Status> {
    let hash = host::PluginHash(hash.0);
    if let Some(built_in) = host::find_embedded(hash).filter(|_| !host.contains(&hash)) {
        host.load_with(built_in.wasm, Priority::Caller).map_err(not_now)?;
    }
    host.dry_run(&hash).ok_or_else(|| {
        let message = "this node has not compiled the plugin yet; retry later, or on another node";
        problem::status(problem::new(Code::Unavailable, message.into(), None))
    })
}

/// Returns the status for a failure that is the node's and not the plugin's.
pub(super) fn not_now(error: impl std::fmt::Display) -> Status {
    problem::overloaded(&format!("{error}; retry later"), RETRY_AFTER_MS)
}

//! Waits for the nodes to compile a plugin that a keyspace has just been given.

use super::views::duration;
use crate::{args::Global, output::Output};
use merganser_client::{Admin, Error, proto::Keyspace};
use std::time::Duration;

/// How long a command waits without `--timeout`, after the cluster has replied. The largest modules take minutes on a
/// busy node.
const WAIT: Duration = Duration::from_secs(300);
const SPINNER_TICK: Duration = Duration::from_millis(200);

/// Makes a change, and returns the keyspace once the live members have compiled its plugin, or the time is up.
pub(super) async fn after(
    change: impl Future<Output = Result<Keyspace, Error>>,
    admin: &Admin,
    global: &Global,
    output: Output,
) -> Result<Keyspace, Error> {
    // The reply itself waits for the nodes, for up to half a minute.
    let spinner = output.bar(0, "{spinner} waiting for the nodes to be ready, {elapsed}");
    spinner.enable_steady_tick(SPINNER_TICK);
    let changed = change.await;
    spinner.finish_and_clear();
    let keyspace = changed?;

    // The change was made, so a failure to look does not fail the command.
    let nodes = admin.compiling_nodes(&keyspace).await.unwrap_or_default();
    if nodes.is_empty() {
        return Ok(keyspace);
    }
    let wait = global.timeout.unwrap_or(WAIT);
    let (names, limit) = (nodes.join(", "), duration(wait.as_millis() as u64));
    output.note(format!(
        "waiting up to {limit} for {names} to compile the plugin; the change is made even if you stop"
    ));
    let keyspace = admin.with_timeout(wait).wait_until_prepared(keyspace).await;
    let nodes = admin.compiling_nodes(&keyspace).await.unwrap_or(nodes);
    if !nodes.is_empty() {
        output.warn(format!(
            "warning: the plugin is not compiled yet on {}, where puts are neither validated nor merged; see \
             `merganser keyspace show {}`",
            nodes.join(", "),
            keyspace.name
        ));
    }
    Ok(keyspace)
}

//! Compiles the built-in plugins into the disk cache after a start, so that their first use only reads a file.

use merganser_plugin_host::{BuiltIn, Host, built_in};
use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The environment variable that names a directory through which the nodes of one machine share precompiled plugins.
const SHARED_PLUGIN_CACHE: &str = "MERGANSER_SHARED_PLUGIN_CACHE";
/// Lets the node begin the loads that its keyspaces need, which are then not compiled twice.
const START_DELAY: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// How often to look for the modules that other nodes are compiling. Such a node may be paused.
const POLLS_MAX: u32 = 600;

static PENDING: AtomicUsize = AtomicUsize::new(0);

/// Returns how many modules this process has yet to precompile.
pub(crate) fn pending() -> usize {
    PENDING.load(Ordering::Relaxed)
}

/// Returns the directory that [`SHARED_PLUGIN_CACHE`] names.
pub(super) fn shared_dir() -> Option<PathBuf> {
    std::env::var_os(SHARED_PLUGIN_CACHE).filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// Starts a thread that ends once each module has been tried. Only its child processes have a low priority.
pub(super) fn start(host: Arc<Host>) -> std::io::Result<()> {
    let shared_dir = shared_dir();
    // Tests start thousands of nodes, so a debug build precompiles only on request.
    if cfg!(debug_assertions) && shared_dir.is_none() {
        return Ok(());
    }
    let mut modules: Vec<_> = built_in().iter().collect();
    // The largest is first, because its first use would wait longest.
    modules.sort_by_key(|plugin| Reverse(plugin.wasm.len()));
    PENDING.store(modules.len(), Ordering::Relaxed);
    std::thread::Builder::new().name("plugin-cache".into()).spawn(move || {
        std::thread::sleep(START_DELAY);
        let mut polls = 0;
        while !modules.is_empty() {
            let dir = shared_dir.as_deref().filter(|_| polls < POLLS_MAX);
            modules.retain(|plugin| !settle(&host, plugin, dir));
            polls += 1;
            std::thread::sleep(POLL_PERIOD);
        }
    })?;
    Ok(())
}

/// Precompiles a module, or returns `false` if another node is doing so. A failure leaves it to its first use.
fn settle(host: &Host, plugin: &BuiltIn, shared_dir: Option<&Path>) -> bool {
    match host.precompile(plugin, shared_dir) {
        Ok(false) => return false,
        Ok(true) => {}
        Err(error) => tracing::warn!(plugin = plugin.name, %error, "plugin_not_precompiled"),
    }
    PENDING.fetch_sub(1, Ordering::Relaxed);
    true
}

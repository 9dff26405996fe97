//! Tests what users install: dependencies, packaged configurations, documentation and service manager
//! notifications. `packaging/check` tests the Debian package under systemd.

mod build;
mod chart;
mod dependencies;
mod image;
mod installed;
mod manual;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Returns the path of a file in the repository.
fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Retries `attempt` until it succeeds, with a timeout that is long enough for a loaded machine.
fn eventually<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(180);
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(error) if Instant::now() > deadline => panic!("{what}: {error:#}"),
            Err(_) => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}

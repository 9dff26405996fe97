//! What people install: what it is made of, the configurations that packages bring along, its pages, and what a service
//! manager hears of it. What the Debian package does below systemd is looked at by `packaging/check`.

mod advisories;
mod chart;
mod dependencies;
mod image;
mod installed;
mod manual;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A file of the repository.
fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Tries again until the attempt succeeds, within a limit that a loaded machine keeps.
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

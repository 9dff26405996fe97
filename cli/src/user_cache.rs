//! Finds the directory in which the program caches files for the user who runs it.

use std::path::PathBuf;

/// Returns the path of the cache `name`, or `None` if the user has no home directory. It holds native code, so
/// no other account may write there.
pub(crate) fn dir(name: &str) -> Option<PathBuf> {
    let directory =
        |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = directory("XDG_CACHE_HOME").or_else(|| Some(directory("HOME")?.join(".cache")))?;
    let own = caches.join("merganser");
    merganser_server::make_private_dir(&own).ok()?;
    Some(own.join(name))
}

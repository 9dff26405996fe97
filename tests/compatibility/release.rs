//! Finds the records in `releases/`.

use semver::Version;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Returns the path of the program under test.
pub(crate) fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_merganser"))
}

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(crate) fn releases_dir() -> PathBuf {
    repository().join("tests/compatibility/releases")
}

/// A recorded release.
pub(crate) struct Release {
    /// The version, such as `0.1.2`.
    pub(crate) name: String,
}

impl Release {
    /// Returns all releases, oldest first.
    pub(crate) fn all() -> Vec<Release> {
        let paths = fs::read_dir(releases_dir()).unwrap().map(|entry| entry.unwrap().path());
        let release = |dir: PathBuf| Release { name: dir.file_name().unwrap().to_str().unwrap().into() };
        let mut all: Vec<Release> = paths.filter(|path| path.is_dir()).map(release).collect();
        all.sort_by_key(Release::version);
        assert!(!all.is_empty(), "no release is recorded");
        all
    }

    fn version(&self) -> Version {
        self.name.parse().expect("a record is named after its version")
    }

    pub(crate) fn is_before(&self, version: &str) -> bool {
        self.version() < Version::parse(version).unwrap()
    }
}

//! What a three-way plugin says about the changes that overlapped in a merge.

use wasmtime::component::{ComponentType, Lift};

use crate::text::printable;

/// The most paths in each list of a report.
const PATHS_MAX: usize = 64;
/// The maximum length of a path. Longer ones are truncated.
const PATH_BYTES_MAX: usize = 256;

/// The places where both sides of a merge changed the value, in the plugin's notation. The empty path is the
/// whole value. Each list has at most 64 distinct paths of at most 256 printable bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default, ComponentType, Lift)]
#[component(record)]
pub struct Report {
    /// One side's change is not in the result.
    pub discarded: Vec<String>,
    /// Both sides made the same change, and the result has it once.
    pub coincided: Vec<String>,
}

impl Report {
    /// Adds the paths of another report, as far as the limits allow.
    pub fn extend(&mut self, other: Report) {
        add_paths(&mut self.discarded, &other.discarded);
        add_paths(&mut self.coincided, &other.coincided);
    }

    /// Applies the limits to a report that comes from a guest.
    pub(crate) fn bounded(self) -> Report {
        let mut bounded = Report::default();
        bounded.extend(self);
        bounded
    }
}

fn add_paths(paths: &mut Vec<String>, more: &[String]) {
    for path in more.iter().take(PATHS_MAX) {
        let path = printable(path, PATH_BYTES_MAX);
        if paths.len() < PATHS_MAX && !paths.contains(&path) {
            paths.push(path);
        }
    }
}

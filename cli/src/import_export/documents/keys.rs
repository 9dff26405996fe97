//! Finds out whether the documents of an export hold their keys, so that it adds those that would be lost.
//!
//! It has to be the same field in every document. A quantity that happens to equal its key tells a reader nothing.
//! If only some keys have a sort key, no field can tell which.

use super::{DocumentArgs, document::cell};
use crate::import_export::records::json::Object;
use merganser_client::key_parts;

/// The names under which the key and the sort key are added.
pub(in crate::import_export) const NAMES: [&str; 2] = ["_key", "_sort_key"];

/// The names that lead to a field. The whole value has none.
type Path = Vec<String>;

pub(super) struct KeyFields {
    /// Whether the options leave the key, and the sort key, to this decision.
    is_open: [bool; 2],
    /// The fields that have held the key, and the sort key, in all documents. `None` before the first.
    paths: [Option<Vec<Path>>; 2],
    /// Whether a key without a sort key has been seen.
    has_plain_key: bool,
}

impl KeyFields {
    pub(super) fn new(args: &DocumentArgs) -> KeyFields {
        let is_open = [&args.key_field, &args.sort_key_field].map(|name| name.is_none() && !args.no_keys);
        KeyFields { is_open, paths: [None, None], has_plain_key: false }
    }

    pub(super) fn observe(&mut self, key: &[u8], document: &str) {
        let (key, sort) = key_parts(key);
        self.has_plain_key |= sort.is_empty();
        for (index, (part, may_be_padded)) in [(key, false), (sort, true)].into_iter().enumerate() {
            if !self.is_open[index] || part.is_empty() || self.missing()[index].is_some() {
                continue;
            }
            let mut found = paths_of(document, part, may_be_padded);
            if let Some(earlier) = &self.paths[index] {
                found.retain(|path| earlier.contains(path));
            }
            self.paths[index] = Some(found);
        }
    }

    /// Returns the names for the key and the sort key, each if the documents so far need it.
    pub(super) fn missing(&self) -> [Option<&'static str>; 2] {
        let [key, sort] = &self.paths;
        [
            key.as_ref().is_some_and(Vec::is_empty).then_some(NAMES[0]),
            sort.as_ref().is_some_and(|paths| paths.is_empty() || self.has_plain_key).then_some(NAMES[1]),
        ]
    }
}

/// Returns the fields, at any depth, that are this key or sort key. `import --pad-sort-key` adds leading zeros.
fn paths_of(value: &str, part: &[u8], may_be_padded: bool) -> Vec<Path> {
    if value.starts_with('{') {
        let mut paths = Vec::new();
        for (name, value) in Object::parse(value).map(|object| object.fields).unwrap_or_default() {
            let within = paths_of(value, part, may_be_padded).into_iter();
            paths.extend(within.map(|path| [vec![name.to_string()], path].concat()));
        }
        return paths;
    }
    let text = cell(value).unwrap_or_default();
    let is_padding = |rest: &[u8]| rest.iter().all(|byte| may_be_padded && *byte == b'0');
    let holds = !text.is_empty() && part.strip_suffix(text.as_bytes()).is_some_and(is_padding);
    Vec::from_iter(holds.then(Path::new))
}

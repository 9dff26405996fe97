//! Applies patches to JSON documents, within limits on depth and work.

mod json_patch;
mod merge_patch;
mod recheck;
mod tree;

use crate::layout::replace_root;
use crate::{Budget, Error, parse_edit, parse_stored};
use merganser_json::Document;
use tree::Json;

/// The work of one patch. Each `copy` can double a document.
const WORK_MAX: usize = 64 << 20;

/// What a key holds now, which may be newer than the document that a patch edits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Current<'a> {
    /// Its value, or `None` if it has none.
    Known(Option<&'a [u8]>),
    /// The caller cannot tell.
    Unknown,
}

/// Returns whether a JSON Patch has a `test`. One that is malformed counts as such, and is refused when it is applied.
pub fn has_test(patch: &[u8]) -> bool {
    let Ok(patch) = merganser_json::parse(patch) else { return true };
    json_patch::parse(patch.root()).map_or(true, |all| all.iter().any(json_patch::Operation::is_test))
}

/// Applies a JSON Merge Patch, which creates a missing document.
pub fn merge_patch(document: Option<&[u8]>, patch: &[u8]) -> Result<Vec<u8>, Error> {
    let patch = parse_edit("the patch", patch)?;
    let stored = document.map(parse_stored).transpose()?;
    let root = stored.as_ref().map(Document::root);
    let patched = merge_patch::apply(root.map(Json::Text), patch.root(), &mut Budget(WORK_MAX))?;
    match document.zip(root) {
        Some((text, root)) => replace_root(text, root, |out| patched.write(out)),
        None => {
            let mut out = Vec::new();
            patched.write(&mut out).map(|()| out)
        }
    }
}

/// Applies a JSON Patch. Its tests must also hold for the current value.
pub fn json_patch(document: Option<&[u8]>, current: Current<'_>, patch: &[u8]) -> Result<Vec<u8>, Error> {
    let patch = parse_edit("the patch", patch)?;
    let operations = json_patch::parse(patch.root())?;
    let Some(text) = document else {
        return Err(Error::Conflict("the key has no document; create it with a put or a merge patch".into()));
    };
    let (stored, budget) = (parse_stored(text)?, &mut Budget(WORK_MAX));
    let mut patched = Json::Text(stored.root());
    for operation in &operations {
        operation.apply(&mut patched, budget)?;
    }
    if operations.iter().any(json_patch::Operation::is_test) && current != Current::Known(document) {
        recheck::tests(&operations, stored.root(), current)?;
    }
    replace_root(text, stored.root(), |out| patched.write(out))
}

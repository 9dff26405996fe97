//! C36, conflict listings: a key that all primaries hold unchanged throughout a page is listed exactly if it has
//! several different versions.

use super::{Check, violated};
use merganser_core::model::request::OpenConflict;
use merganser_core::model::version::Siblings;
use std::collections::BTreeSet;

/// Checks one such key, which lies in the page's range and has no expiring version.
pub fn on_page(key: &[u8], siblings: &Siblings, page: &[OpenConflict]) -> Check {
    let different: BTreeSet<_> = siblings.visible().map(|(_, version)| version.content.value()).collect();
    let listed: Vec<usize> = page.iter().filter(|it| it.key == key).map(|it| it.versions as usize).collect();
    if listed != Vec::from_iter(Some(different.len()).filter(|versions| *versions > 1)) {
        return violated(
            "C36",
            format!("a listing of conflicts has {page:?}, but {key:?} holds {siblings:?}"),
        );
    }
    Ok(())
}

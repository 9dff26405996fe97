//! JSON Merge Patch (RFC 7396).

use super::tree::{Json, Name};
use crate::{Budget, Error};
use merganser_json::{Kind, Value};
use std::mem;

/// Returns the patched value.
pub(super) fn apply<'a>(
    mut target: Option<Json<'a>>,
    patch: Value<'a>,
    budget: &mut Budget,
) -> Result<Json<'a>, Error> {
    if patch.kind() != Kind::Object {
        return Ok(Json::Text(patch));
    }
    if let Some(target) = &mut target {
        target.expand(budget)?;
    }
    let mut object = match target {
        Some(Json::Object(object)) => object,
        _ => Box::default(),
    };
    for change in patch.children() {
        if change.text() == b"null" {
            object.remove(&change.name());
        } else {
            let present =
                object.get_mut(&change.name()).map(|present| mem::replace(present, Json::Text(change)));
            object.set(Name::Merged(change), apply(present, change, budget)?);
        }
    }
    Ok(Json::Object(object))
}

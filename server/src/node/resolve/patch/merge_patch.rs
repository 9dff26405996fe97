//! JSON Merge Patch (RFC 7396).

use super::json::{Json, Object};
use super::{Budget, DEPTH_MAX, Error};

pub(super) fn apply(
    target: &mut Json,
    mut patch: Json,
    depth: usize,
    budget: &mut Budget,
) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(Error::TooDeep);
    }
    patch.expand(budget)?;
    let Json::Object(changes) = patch else {
        *target = patch;
        return Ok(());
    };
    let mut object = match target.expand(budget)? {
        Json::Object(object) => std::mem::take(object),
        _ => Object::default(),
    };
    for (name, change) in changes.into_members() {
        if change.is_null() {
            object.remove(&name);
        } else {
            apply(object.get_or_append(name), change, depth + 1, budget)?;
        }
    }
    *target = Json::Object(object);
    Ok(())
}

//! Checks that the tests of a JSON Patch also hold for the current value, if the patch edits an older one.
//!
//! A test sees the effects of the operations before it, so those run on the current value too. That alone is not
//! enough. If another client has claimed job 0 and a new job was then inserted before it, a test of `/jobs/0/owner`
//! holds for the new job, while the merge would apply the edit to the claimed one. So each array index must also still
//! name the element that the client read. In doubt the patch fails, and its client reads again.

use super::json_patch::Operation;
use super::tree::Json;
use super::{Current, WORK_MAX};
use crate::{Budget, Error, parse_stored};
use merganser_json::Value;

/// Fails unless the tests among these operations, which have succeeded on `base`, hold for the current value.
pub(super) fn tests(
    operations: &[Operation<'_>],
    base: Value<'_>,
    current: Current<'_>,
) -> Result<(), Error> {
    let Some(last_test) = operations.iter().rposition(Operation::is_test) else { return Ok(()) };
    let current = match current {
        Current::Known(Some(value)) => value,
        Current::Known(None) => {
            return Err(Error::Conflict(
                "the document has been deleted or has expired since it was read".into(),
            ));
        }
        Current::Unknown => return Err(Error::CurrentUnknown),
    };
    let current = parse_stored(current)?;
    // Whatever fails here, the remedy is to read again.
    apply_to_both(&operations[..=last_test], Json::Text(base), Json::Text(current.root()))
        .map_err(|error| Error::Conflict(format!("the document has changed since it was read: {error}")))
}

fn apply_to_both<'a>(
    operations: &'a [Operation<'a>],
    mut base: Json<'a>,
    mut current: Json<'a>,
) -> Result<(), Error> {
    let budget = &mut Budget(2 * WORK_MAX);
    for operation in operations {
        for path in operation.used_paths() {
            check_indexes(path, &mut base, &mut current, budget)?;
        }
        operation.apply(&mut base, budget)?;
        operation.apply(&mut current, budget)?;
    }
    Ok(())
}

/// Fails if an array index in the path may name different elements in the two documents. A path that does not exist
/// is left for its operation to report.
fn check_indexes(
    path: &[String],
    base: &mut Json<'_>,
    current: &mut Json<'_>,
    budget: &mut Budget,
) -> Result<(), Error> {
    let Some((token, rest)) = path.split_first() else { return Ok(()) };
    let children = match (base.expand(budget)?, current.expand(budget)?) {
        (Json::Object(base), Json::Object(current)) => {
            base.get_mut(token.as_bytes()).zip(current.get_mut(token.as_bytes()))
        }
        (Json::Array(_, base), Json::Array(_, current)) => match token.parse::<usize>() {
            Ok(index) if index < base.len().min(current.len()) => {
                if !is_same_element(index, base, current, budget)? {
                    return Err(Error::Conflict(format!("an array has another element at index {index}")));
                }
                Some((&mut base[index], &mut current[index]))
            }
            _ => None,
        },
        _ => None,
    };
    match children {
        Some((base, current)) => check_indexes(rest, base, current, budget),
        None => Ok(()),
    }
}

/// An object is recognized by its `id`. Any other element must be unchanged, and must not have taken the place of an
/// equal one.
fn is_same_element(
    index: usize,
    base: &mut [Json<'_>],
    current: &mut [Json<'_>],
    budget: &mut Budget,
) -> Result<bool, Error> {
    if let (Some(one), Some(other)) = (id(&mut base[index], budget)?, id(&mut current[index], budget)?) {
        return Ok(one == other);
    }
    let wanted = base[index].meaning(budget)?;
    Ok(wanted == current[index].meaning(budget)?
        && count_equal(base, &wanted, budget)? == count_equal(current, &wanted, budget)?)
}

/// Returns the meaning of an object's `id`.
fn id(element: &mut Json<'_>, budget: &mut Budget) -> Result<Option<Vec<u8>>, Error> {
    let Json::Object(object) = element.expand(budget)? else { return Ok(None) };
    let id = object.get_mut(b"id").filter(|id| !matches!(id, Json::Text(id) if id.text() == b"null"));
    id.map(|id| id.meaning(budget)).transpose()
}

fn count_equal(elements: &[Json<'_>], meaning: &[u8], budget: &mut Budget) -> Result<usize, Error> {
    elements.iter().map(|element| Ok(usize::from(element.meaning(budget)? == meaning))).sum()
}

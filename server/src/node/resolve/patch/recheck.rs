//! Checks that the tests of a JSON Patch also hold for the current value, if the patch edits an older one.
//!
//! A test sees the effects of the operations before it, so those run on the current value too. That alone is not
//! enough. If another client has claimed job 0 and a new job was then inserted before it, a test of `/jobs/0/owner`
//! holds for the new job, while the merge would apply the edit to the claimed one. So each array index must also still
//! name the element that the client read. In doubt the patch fails, and its client reads again.

use super::json::Json;
use super::json_patch::Operation;
use super::{Budget, Error, WORK_MAX};
use merganser_core::model::plugin::CurrentValue;

/// Fails unless the tests among these operations, which have succeeded on `base`, hold for the current value.
pub(super) fn tests(operations: &[Operation], base: Json, current: &CurrentValue) -> Result<(), Error> {
    let Some(last_test) = operations.iter().rposition(Operation::is_test) else { return Ok(()) };
    let current = match current {
        CurrentValue::Known(Some(value)) => value,
        CurrentValue::Known(None) => {
            return Err(Error::Conflict(
                "the document has been deleted or has expired since it was read".into(),
            ));
        }
        CurrentValue::Unknown => return Err(Error::CurrentUnknown),
    };
    let current = Json::parse(current)
        .map_err(|why| Error::Conflict(format!("the stored value is not JSON: {why}")))?;
    // Whatever fails here, the remedy is to read again.
    apply_to_both(&operations[..=last_test], base, current)
        .map_err(|error| Error::Conflict(format!("the document has changed since it was read: {error}")))
}

fn apply_to_both(operations: &[Operation], mut base: Json, mut current: Json) -> Result<(), Error> {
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
    base: &mut Json,
    current: &mut Json,
    budget: &mut Budget,
) -> Result<(), Error> {
    let Some((token, rest)) = path.split_first() else { return Ok(()) };
    let children = match (base.expand(budget)?, current.expand(budget)?) {
        (Json::Object(base), Json::Object(current)) => base.get_mut(token).zip(current.get_mut(token)),
        (Json::Array(base), Json::Array(current)) => match token.parse::<usize>() {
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
    base: &mut [Json],
    current: &mut [Json],
    budget: &mut Budget,
) -> Result<bool, Error> {
    if let (Some(one), Some(other)) = (id(&mut base[index], budget)?, id(&mut current[index], budget)?) {
        return one.equals(other, 0, budget);
    }
    if !base[index].equals(&mut current[index], 0, budget)? {
        return Ok(false);
    }
    Ok(count_equal(base, index, budget)? == count_equal(current, index, budget)?)
}

fn id<'a>(element: &'a mut Json, budget: &mut Budget) -> Result<Option<&'a mut Json>, Error> {
    match element.expand(budget)? {
        Json::Object(object) => Ok(object.get_mut("id").filter(|id| !id.is_null())),
        _ => Ok(None),
    }
}

/// Counts the elements that equal the one at `index`.
fn count_equal(elements: &mut [Json], index: usize, budget: &mut Budget) -> Result<usize, Error> {
    let (mut wanted, mut count) = (elements[index].clone(), 0);
    for element in elements {
        // Comparing values that are already parsed would otherwise be free.
        budget.spend(size_of::<Json>() + element.to_bytes().len())?;
        count += usize::from(wanted.equals(element, 0, budget)?);
    }
    Ok(count)
}

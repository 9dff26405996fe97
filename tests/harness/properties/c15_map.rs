//! C15 for `lww-map`: each field shows a write in the state that no other write to that field had seen.
//!
//! The type decides which of several concurrent writes wins. C6 checks that all replicas agree.

use super::{Check, violated};
use crate::models::{Held, Models, TypeOp, place_name};
use crate::sim::PLACES;

pub(super) fn on_reading(models: &Models, held: &Held, reading: &str) -> Check {
    for place in 0..PLACES {
        let name = place_name(place);
        let shown = value_of(reading, &name);
        let candidates = models.candidates(held, place);
        let fits = |write: &&TypeOp| match write {
            TypeOp::Set(_, value) => shown == Some(*value),
            _ => shown.is_none(),
        };
        let holds = if candidates.is_empty() { shown.is_none() } else { candidates.iter().any(fits) };
        if !holds {
            let text = format!("{name} should show one of {candidates:?}, but the map reads {reading}");
            return violated("C15", text);
        }
    }
    Ok(())
}

/// Returns the number that follows a field's name in `{"e0":1,"e1":2}`.
fn value_of(reading: &str, name: &str) -> Option<u64> {
    let (_, rest) = reading.split_once(&format!("\"{name}\":"))?;
    let end = rest.find([',', '}'])?;
    rest[..end].parse().ok()
}

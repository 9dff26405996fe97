//! C15 for `or-set`: an element is present if the state contains an addition of it that no removal had seen.
//!
//! Exemption: if an addition was applied at two coordinators and a removal saw only one of them, either result
//! is correct (api.md, "Retries": "Outside these cases the retry is applied again").

use super::{Check, violated};
use crate::models::{Held, Models, place_name};
use crate::sim::PLACES;

pub(super) fn on_reading(models: &Models, held: &Held, reading: &str) -> Check {
    let (must, may) = models.elements(held, PLACES);
    for place in 0..PLACES {
        let name = place_name(place);
        let is_there = reading.contains(&format!("\"{name}\""));
        if is_there && !may.contains(&place) {
            let text = format!("every addition of {name} was seen by a removal, but the set reads {reading}");
            return violated("C15", text);
        }
        if !is_there && must.contains(&place) {
            let text = format!("no removal saw an addition of {name}, but the set reads {reading}");
            return violated("C15", text);
        }
    }
    Ok(())
}

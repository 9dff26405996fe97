//! C15 for `or-set`: an element is present if the state contains an addition of it that no removal had seen.
//!
//! A removal that has seen one attempt of an addition has seen them all.

use super::{Check, violated};
use crate::exemptions::Exemption;
use crate::models::{Held, Membership, Models, place_name};
use crate::sim::PLACES;

pub(super) fn on_reading(models: &Models, held: &Held, reading: &str) -> Check {
    for place in 0..PLACES {
        let name = place_name(place);
        let is_there = reading.contains(&format!("\"{name}\""));
        let membership = models.membership(held, place);
        let is_removed = matches!(membership, Membership::Absent | Membership::AddedTwice);
        if is_there
            && is_removed
            && !Exemption::AdditionRetryUnmarked.applies_if(membership == Membership::AddedTwice)
        {
            let text = format!("every addition of {name} was seen by a removal, but the set reads {reading}");
            return violated("C15", text);
        }
        if !is_there && membership == Membership::Present {
            let text = format!("no removal saw an addition of {name}, but the set reads {reading}");
            return violated("C15", text);
        }
    }
    Ok(())
}

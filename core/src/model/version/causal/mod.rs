//! The state of a key in a `siblings` or `resolver` keyspace, and how it recognizes the attempts of one request.

mod creation;
pub(super) mod deletion;
pub(crate) mod done;
pub(super) mod fill;
pub(super) mod first_attempts;
mod part;
pub(super) mod siblings;

//! Layer 3: the inputs and outputs of a node.
//!
//! [`event`] is the interface between this crate and the server. [`message`] is what nodes send to each other,
//! and [`admin`] is what operators request. [`migrate`] converts the records of older data formats.

pub mod admin;
pub mod event;
pub mod message;
pub mod migrate;

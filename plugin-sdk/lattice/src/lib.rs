//! The optional interfaces of `wit-lattice/lattice.wit`.
//!
//! A replicated type that links this crate, also through `merganser-causal`, finds the current [`Attempt`] in `apply`.
//! A lattice or replicated type can offer a [`SizeCheck`].

mod attempt;
#[doc(hidden)]
pub mod size_check;

pub use attempt::Attempt;
pub use size_check::SizeCheck;

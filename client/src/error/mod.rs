//! The client's [`Error`] type, with one variant for each way in which a caller may want to react.
//!
//! Each error has structured fields (`types`), and a stable [`Error::code`] and an [`Error::hint`] with the
//! next step (`wording`). `decode` creates errors from what nodes send. The `retry` module decides which
//! errors are retried.

mod decode;
mod types;
mod wording;

pub use types::Error;
